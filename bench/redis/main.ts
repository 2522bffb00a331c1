// npm run bench:redis: compares eraft, with one node and with three, to a Redis server that syncs every write.
//
// All servers stay up for the whole run, and the systems are interleaved. Each receives load from its own tool over 50
// connections. Read systems.ts first (the workloads), then redis-system.ts (the Redis settings).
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
import { type LoadMetrics, type WarmupOptions, warmupOption } from '../lib/eraft-load.js';
import { renderMachine } from '../lib/machine.js';
import { waitUntilIdle } from '../lib/processes.js';
import { writeJson } from '../lib/report.js';
import { measureInterleaved } from '../lib/rounds.js';
import { findRedis } from './redis-programs.js';
import { startEraftResp, startRedis, toBenchSystem } from './redis-system.js';
import {
  CONNECTIONS,
  PIPELINES,
  type RedisBenchSystem,
  type Scenario,
  startEraft,
  VALUE_BYTES,
  WORKLOADS,
} from './systems.js';
import { buildRedisRow, type RedisRow, renderRows } from './table.js';

const KEYS_DEFAULT = 100_000;

interface RedisOptions extends CommonOptions, WarmupOptions {
  readonly keys: number;
}

export async function main(argv: readonly string[]): Promise<number> {
  const description = 'compare eraft (one node and three nodes) with Redis using appendfsync always';
  const command = benchCommand('redis', description, WORKLOADS, { rounds: 3, seconds: 5 })
    .addOption(warmupOption())
    .option(
      '--keys <number>',
      'number of distinct keys, all written before the measurement',
      integerParser(1),
      KEYS_DEFAULT,
    );
  return runBench<RedisOptions>(command, argv, bench);
}

async function bench(options: RedisOptions, context: BenchContext): Promise<number> {
  const { workspace, logProgress, report } = context;
  const workloads = selectNames(WORKLOADS, options.only);
  const scenarios = workloads.flatMap((workload) =>
    PIPELINES.map((pipeline) => ({ workload, pipeline, keys: options.keys })),
  );
  const programs = await findRedis(workspace, logProgress);
  const versions: Readonly<Record<string, string>> = { ...report.versions, redis: programs.version };
  const systems = [
    await startEraft(context, 'eraft', 1),
    await startEraft(context, 'eraft-3', 3),
    toBenchSystem('eraft-resp', await startEraftResp(workspace, programs, 'eraft-resp', 1), logProgress),
    toBenchSystem('eraft-3-resp', await startEraftResp(workspace, programs, 'eraft-3-resp', 3), logProgress),
    toBenchSystem('redis', await startRedis(workspace, programs), logProgress),
  ];
  for (const system of systems) {
    await system.fill(options.keys);
    for (const workload of workloads) await system.warmUp(workload, options.keys, options.warmupOps);
  }
  const measured: RedisRow[] = [];
  for (const scenario of scenarios) measured.push(await measureRow(scenario, systems, options, context));
  const { rounds, seconds, keys } = options;
  process.stdout.write(
    `\neraft ${versions.eraft} (one node; eraft-3: three nodes) vs redis ${versions.redis} (one server, appendfsync always, no AOF rewrite)\n` +
      `${renderMachine(report.machine)}\n${renderRows(measured)}` +
      `\nmedians of ${rounds} rounds of ${seconds} s; ${keys} keys chosen at random; values of ${VALUE_BYTES} B; load from redis-benchmark for redis and *-resp, otherwise from eraft bench\n`,
  );
  writeJson(options.json, { ...report, versions, rounds, seconds, rows: measured });
  return 0;
}

async function measureRow(
  scenario: Scenario,
  systems: readonly RedisBenchSystem[],
  { rounds, seconds }: RedisOptions,
  { logProgress }: BenchContext,
): Promise<RedisRow> {
  const pids = systems.flatMap((system) => system.pids);
  const measurables = systems.map((system) => ({
    name: system.name,
    measure: async (): Promise<LoadMetrics> => {
      await waitUntilIdle(pids);
      return system.load(scenario, seconds);
    },
  }));
  const label = `${scenario.workload}, ${CONNECTIONS} × ${scenario.pipeline} in flight`;
  const measured = await measureInterleaved(measurables, rounds, (system, round, metrics) =>
    logProgress(progressLine(label, system, round, rounds, metrics.opsPerSecond)),
  );
  return buildRedisRow(scenario, CONNECTIONS, measured);
}

await runIfMain(import.meta.url, main);
