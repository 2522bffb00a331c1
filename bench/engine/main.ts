// npm run bench:engine: compares eraft with dragonboat on proposals to a no-op state machine.
//
// Each measurement starts a new cluster of three processes, and the leader proposes from within its own process.
// node.ts and go/main.go run the same `Job`.
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { choosePorts } from '../../ts/cli/cluster/ports.js';
import {
  type BenchContext,
  benchCommand,
  type CommonOptions,
  progressLine,
  runBench,
  runIfMain,
  selectNames,
} from '../lib/command.js';
import { cachedBuild, findProgram, fingerprintOf } from '../lib/competitors.js';
import { BenchError } from '../lib/errors.js';
import { renderMachine } from '../lib/machine.js';
import { CpuMeter } from '../lib/processes.js';
import { formatNumber, formatRatio, ratio, renderTable, writeJson } from '../lib/report.js';
import { measureInterleaved } from '../lib/rounds.js';
import type { Workspace } from '../lib/workspace.js';
import type { Job, JobResult } from './job.js';

const GO_SOURCES = fileURLToPath(new URL('../../../bench/engine/go/', import.meta.url));
const NODE_SCRIPT = fileURLToPath(new URL('./node.js', import.meta.url));
/** The two cases: many proposals in flight, and one at a time. */
const LOADS = { many: { inFlight: 4_096, sampleEvery: 17 }, one: { inFlight: 1, sampleEvery: 1 } } as const;
const CASES = ['many', 'one'] as const;
const PROPOSAL_BYTES = 16;
const COLUMNS = ['opsPerSecond', 'p50Ms', 'p99Ms', 'cpuMicrosPerOp'] as const;

type EngineMetrics = Record<(typeof COLUMNS)[number], number>;

export async function main(argv: readonly string[]): Promise<number> {
  const description = 'compare eraft with dragonboat (pebble) on proposals to a no-op state machine on three nodes';
  return runBench(benchCommand('engine', description, CASES, { rounds: 3, seconds: 10 }), argv, bench);
}

async function bench({ rounds, seconds, only, json }: CommonOptions, context: BenchContext): Promise<number> {
  const { workspace, logProgress, report } = context;
  const programs = { eraft: [process.execPath, NODE_SCRIPT], dragonboat: [await buildDragonboat(context)] };
  const dragonboat = /dragonboat\/v4 (\S+)/.exec(readFileSync(join(GO_SOURCES, 'go.mod'), 'utf8'))?.[1];
  const rows = [];
  for (const caseName of selectNames(CASES, only)) {
    const load = { ...LOADS[caseName], bytes: PROPOSAL_BYTES, warmupSeconds: 5, seconds };
    const measurables = Object.entries(programs).map(([name, program]) => ({
      name,
      measure: () => measure(workspace, program, load),
    }));
    const systems = await measureInterleaved(measurables, rounds, (system, round, { opsPerSecond }) =>
      logProgress(progressLine(`${load.inFlight} in flight`, system, round, rounds, opsPerSecond)),
    );
    const ratios = COLUMNS.map(
      (name) => [name, ratio(systems.eraft?.median[name], systems.dragonboat?.median[name])] as const,
    );
    rows.push({ inFlight: load.inFlight, systems, ratios: Object.fromEntries(ratios) });
  }
  const lines = rows.flatMap(({ inFlight, systems, ratios }) => [
    ...Object.entries(systems).map(([name, { median }]) => [
      `${inFlight}`,
      name,
      ...COLUMNS.map((column) => formatNumber(median[column])),
    ]),
    ['', 'eraft / dragonboat', ...COLUMNS.map((column) => formatRatio(ratios[column]))],
  ]);
  process.stdout.write(
    `\neraft ${report.versions.eraft} vs dragonboat ${dragonboat} (pebble)\n${renderMachine(report.machine)}\n` +
      renderTable(['in flight', 'system', 'proposals/s', 'p50 ms', 'p99 ms', 'CPU µs/op'], lines) +
      `\nmedians of ${rounds} rounds of ${seconds} s; proposals of ${PROPOSAL_BYTES} B; CPU time is summed over all three processes\n`,
  );
  writeJson(json, { ...report, versions: { ...report.versions, dragonboat }, rounds, seconds, rows });
  return 0;
}

async function measure(
  workspace: Workspace,
  [program = '', ...args]: readonly string[],
  load: Omit<Job, 'id' | 'dir' | 'peers'>,
): Promise<EngineMetrics> {
  const clusterDir = mkdtempSync(join(workspace.dir, 'cluster-'));
  const peers = Object.fromEntries((await choosePorts(0, 3)).map((port, i) => [i + 1, `127.0.0.1:${port}`]));
  const start = (id: number) =>
    workspace.start(program, [...args, JSON.stringify({ ...load, id, peers, dir: join(clusterDir, `${id}`) })]);
  const leader = start(1);
  const nodes = [leader, start(2), start(3)];
  const cpu = CpuMeter.of(nodes.map(({ pid }) => pid));
  const resultLine = (): string => /^\{.*\}$/m.exec(leader.stdout)?.[0] ?? '';
  await leader.waitUntil(() => resultLine() !== '', (load.seconds + 120) * 1_000).finally(() => cpu.stop());
  await Promise.all(nodes.map((child) => child.stop()));
  rmSync(clusterDir, { recursive: true });
  const { count, p50Ms, p99Ms, startMs, endMs } = JSON.parse(resultLine()) as JobResult;
  return {
    opsPerSecond: count / load.seconds,
    p50Ms,
    p99Ms,
    cpuMicrosPerOp: cpu.microsBetween(startMs, endMs) / count,
  };
}

async function buildDragonboat({ workspace, logProgress }: BenchContext): Promise<string> {
  const go = findProgram('go', ['/usr/local/go/bin']);
  if (go === undefined) throw new BenchError('building dragonboat requires Go 1.24 or newer: https://go.dev/dl');
  const fingerprint = fingerprintOf(['go.mod', 'go.sum', 'main.go'].map((file) => join(GO_SOURCES, file)));
  const buildDir = await cachedBuild('dragonboat', fingerprint, async (outputDir) => {
    logProgress('building dragonboat (cached for later runs)');
    await workspace.run(go, ['build', '-mod=readonly', '-buildvcs=false', '-o', join(outputDir, 'replica')], {
      cwd: GO_SOURCES,
    });
  });
  return join(buildDir, 'replica');
}

await runIfMain(import.meta.url, main);
