// npm run bench:etcd: compares three eraft nodes with three etcd members, in interleaved rounds on one machine and one
// disk.
//
// Both clusters stay up for the whole run, so the report includes their idle CPU and memory usage. Read workloads.ts
// first (the workloads), then systems.ts (how they are run).
import { setTimeout as delay } from 'node:timers/promises';
import { Option } from 'commander';
import {
  type BenchContext,
  benchCommand,
  type CommonOptions,
  integerParser,
  progressLine,
  runBench,
  runIfMain,
  selectNames,
} from '../lib/command.js';
import { type WarmupOptions, warmupOption } from '../lib/eraft-load.js';
import { UsageError } from '../lib/errors.js';
import { renderMachine } from '../lib/machine.js';
import { privateBytesOf, trackCpuUsage, waitUntilIdle } from '../lib/processes.js';
import { writeJson } from '../lib/report.js';
import { measureInterleaved } from '../lib/rounds.js';
import { type EtcdSource, findEtcd } from './etcd-programs.js';
import { type HttpBackendName, type SystemUnderTest, startEraft, startEtcd } from './systems.js';
import { buildEtcdRow, type EtcdRow, type IdleUsage, renderIdle, renderRows } from './table.js';
import { buildScenarios, IN_FLIGHT_CHOICES, type Scenario, WORKLOADS } from './workloads.js';

interface EtcdOptions extends CommonOptions, WarmupOptions {
  readonly settleSeconds: number;
  readonly server: HttpBackendName;
  readonly inFlight?: readonly number[];
  readonly etcd: EtcdSource;
}

/** V8 occasionally compacts an idle heap. In a short period, one such collection would multiply the result. */
const IDLE_SECONDS = 45;

export async function main(argv: readonly string[]): Promise<number> {
  const description = 'compare three eraft nodes with three etcd members, with all writes synced';
  const command = benchCommand('etcd', description, WORKLOADS, { rounds: 3, seconds: 10 })
    .addOption(warmupOption())
    .option(
      '--settle-seconds <number>',
      'seconds to wait before the idle cost is measured',
      integerParser(0, 3_600),
      25,
    )
    .option(
      '--in-flight <numbers>',
      `numbers of concurrent callers (comma-separated): ${IN_FLIGHT_CHOICES.join(', ')}`,
      parseInFlight,
    )
    .addOption(
      new Option('--server <name>', 'HTTP backend of eraft; with ws, uWebSockets.js is also measured for comparison')
        .choices(['uws', 'ws'])
        .default('uws'),
    )
    .addOption(
      new Option('--etcd <source>', 'build etcd with Go, or use the Debian package')
        .choices(['auto', 'go', 'debian'])
        .default('auto'),
    );
  return runBench<EtcdOptions>(command, argv, bench);
}

function parseInFlight(text: string): number[] {
  const counts = text.split(',').map(Number);
  const unknown = counts.filter((count) => !IN_FLIGHT_CHOICES.includes(count));
  if (unknown.length > 0)
    throw new UsageError(`invalid --in-flight ${text}; expected one or more of ${IN_FLIGHT_CHOICES.join(', ')}`);
  return counts;
}

async function bench(options: EtcdOptions, context: BenchContext): Promise<number> {
  const { workspace, logProgress, report } = context;
  const scenarios = buildScenarios(selectNames(WORKLOADS, options.only), options.inFlight);
  const programs = await findEtcd(options.etcd, workspace, logProgress);
  const versions: Readonly<Record<string, string>> = { ...report.versions, etcd: programs.version };
  const systems = [
    await startEraft(context, 'eraft', options.server),
    ...(options.server === 'ws' ? [await startEraft(context, 'eraftOnUws', 'uws')] : []),
    await startEtcd(context, programs),
  ];
  const idle = await measureIdle(systems, options.settleSeconds);
  const measured: EtcdRow[] = [];
  for (const scenario of scenarios) measured.push(await measureRow(scenario, systems, options, context));
  const loadGenerator =
    programs.loadTool === undefined
      ? 'gRPC calls over node:http2 (random keys; slower than the etcd benchmark tool)'
      : 'the etcd benchmark tool (reads use one key)';
  process.stdout.write(
    `\neraft ${versions.eraft} (HTTP backend: ${options.server}) vs etcd ${versions.etcd}; load on etcd from ${loadGenerator}\n` +
      `${renderMachine(report.machine)}${renderIdle(idle)}\n${renderRows(measured, options.server)}` +
      `\nmedians of ${options.rounds} rounds of ${options.seconds} s; ratios are eraft / etcd. See docs/explanation/benchmarks.md for how to read them\n`,
  );
  const { rounds, seconds, server } = options;
  writeJson(options.json, {
    ...report,
    versions,
    rounds,
    seconds,
    server,
    etcdLoad: loadGenerator,
    idle,
    rows: measured,
  });
  return 0;
}

/** @param settleSeconds - The time for the startup work to end: a new process compiles code, and later shrinks its heap. */
async function measureIdle(
  systems: readonly SystemUnderTest[],
  settleSeconds: number,
): Promise<Record<string, IdleUsage>> {
  await delay(settleSeconds * 1_000);
  const tracked = systems.map(({ name, pids }) => ({ name, pids, cpuUsages: pids.map(trackCpuUsage) }));
  await delay(IDLE_SECONDS * 1_000);
  const entries = tracked.map(({ name, pids, cpuUsages }) => {
    const cpuCores = cpuUsages.reduce((sum, usage) => sum + usage(), 0);
    return [name, { privateBytes: pids.map(privateBytesOf), cpuCores }] as const;
  });
  return Object.fromEntries(entries);
}

async function measureRow(
  scenario: Scenario,
  systems: readonly SystemUnderTest[],
  { rounds, seconds, warmupOps }: EtcdOptions,
  { logProgress }: BenchContext,
): Promise<EtcdRow> {
  const pids = systems.flatMap((system) => system.pids);
  for (const system of systems) await system.fill(scenario.keys);
  for (const system of systems) await system.warmUp?.(scenario, warmupOps);
  const measurables = systems.map((system) => ({
    name: system.name,
    measure: async () => {
      await waitUntilIdle(pids);
      return system.load(scenario, seconds);
    },
  }));
  const label = `${scenario.workload}, ${scenario.inFlight} in flight`;
  const measured = await measureInterleaved(measurables, rounds, (system, round, metrics) =>
    logProgress(progressLine(label, system, round, rounds, metrics.opsPerSecond)),
  );
  return buildEtcdRow(scenario, measured);
}

await runIfMain(import.meta.url, main);
