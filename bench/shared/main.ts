// npm run bench:shared: several local processes can share one data directory. One of them, the *owner*, runs the node,
// and the others call it over IPC. This measures how long their calls wait when the owner is killed and another process
// takes over.
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import {
  type BenchContext,
  benchCommand,
  type CommonOptions,
  integerParser,
  runBench,
  runIfMain,
  selectNames,
} from '../lib/command.js';
import { BenchError } from '../lib/errors.js';
import { renderMachine } from '../lib/machine.js';
import { formatNumber, renderTable, writeJson } from '../lib/report.js';
import { median } from '../lib/rounds.js';
import type { WorkerCommand, WorkerStats } from './worker.js';

const WORKER_SCRIPT = fileURLToPath(new URL('./worker.js', import.meta.url));
const HEAVY_IN_FLIGHT = 256;
/** The time to wait after the kill. The new owner's recovery delays the calls that start within this window. */
const TAKEOVER_WINDOW_MS = 500;

/** Puts in flight per process, in the seconds before the kill and during the takeover. */
const TRIALS = {
  light: { title: 'light writes', before: 0, during: 0 },
  after: { title: 'after heavy writes', before: HEAVY_IN_FLIGHT, during: 0 },
  under: { title: 'during heavy writes', before: HEAVY_IN_FLIGHT, during: HEAVY_IN_FLIGHT },
} as const;
type Trial = keyof typeof TRIALS;
const TRIAL_NAMES = Object.keys(TRIALS) as Trial[];

interface SharedOptions extends CommonOptions {
  readonly processes: number;
  readonly storage: string;
}

/** The results of one trial. Each array has one element per kill. */
export interface SharedRow {
  readonly trial: Trial;
  /** The longest call of any surviving process. `baselineMs` is the longest call of any process before the kill. */
  readonly waitsMs: number[];
  readonly baselineMs: number[];
  readonly putsPerSecond: number[];
}

async function measure(
  trial: Trial,
  options: SharedOptions,
  { workspace, logProgress }: BenchContext,
): Promise<SharedRow> {
  const { title, before, during } = TRIALS[trial];
  const start = () => workspace.start(process.execPath, [WORKER_SCRIPT, join(workspace.dir, trial), options.storage]);
  const workers = Array.from({ length: options.processes - 1 }, start);
  const broadcast = (command: WorkerCommand): Promise<WorkerStats[]> =>
    Promise.all(workers.map(async (worker) => JSON.parse(await worker.request(JSON.stringify(command)))));
  const longestWait = (stats: WorkerStats[]): number => Math.max(...stats.map(({ worstMs }) => worstMs));
  const row: SharedRow = { trial, waitsMs: [], baselineMs: [], putsPerSecond: [] };
  for (let round = 0; round < options.rounds; round++) {
    workers.push(start());
    await broadcast({ inFlight: 0 });
    const startedAt = performance.now();
    await broadcast({ inFlight: before });
    await delay(1_000 * options.seconds);
    const seconds = (performance.now() - startedAt) / 1_000;
    const stats = await broadcast({ inFlight: during });
    const ownerIndex = stats.findIndex(({ isOwner }) => isOwner);
    if (ownerIndex < 0) throw new BenchError('no process owns the shared directory');
    workers.splice(ownerIndex, 1)[0]?.kill();
    await delay(TAKEOVER_WINDOW_MS);
    row.waitsMs.push(longestWait(await broadcast({ inFlight: 0 })));
    row.baselineMs.push(longestWait(stats));
    row.putsPerSecond.push(stats.reduce((sum, { puts }) => sum + puts, 0) / seconds);
  }
  logProgress(`${title}: ${row.waitsMs.map(formatNumber).join(', ')} ms`);
  await Promise.all(workers.map((worker) => worker.stop()));
  return row;
}

async function bench(options: SharedOptions, context: BenchContext): Promise<number> {
  const rows: SharedRow[] = [];
  for (const trial of selectNames(TRIAL_NAMES, options.only)) rows.push(await measure(trial, options, context));
  const lines = rows.map(({ trial, waitsMs, baselineMs, putsPerSecond }) => [
    TRIALS[trial].title,
    ...[median(waitsMs), Math.max(...waitsMs), median(baselineMs), median(putsPerSecond)].map(formatNumber),
  ]);
  const header = ['longest call when the owner is killed', 'median ms', 'worst ms', 'baseline ms', 'puts/s before'];
  process.stdout.write(`\n${renderMachine(context.report.machine)}\n${renderTable(header, lines)}`);
  writeJson(options.json, { ...context.report, rows });
  return 0;
}

export function main(argv: readonly string[]): Promise<number> {
  const description = 'measure how long the other processes wait when the owner of a shared directory is killed';
  const command = benchCommand('shared', description, TRIAL_NAMES, { rounds: 10, seconds: 2 })
    .option('--processes <number>', 'number of processes that share the directory', integerParser(2, 64), 3)
    .option('--storage <json>', 'storage options, for example {"flushLogBytes":134217728}', '{}');
  return runBench<SharedOptions>(command, argv, bench);
}

await runIfMain(import.meta.url, main);
