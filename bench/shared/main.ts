// npm run bench:shared: measures how long the other processes wait when the owner of a shared directory is killed.
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import {
  type BenchContext,
  benchCommand,
  type CommonOptions,
  chosenOf,
  runBench,
  startedAs,
  wholeNumber,
} from '../lib/command.js';
import { BenchError } from '../lib/errors.js';
import { renderMachine } from '../lib/machine.js';
import { figure, table, writeJson } from '../lib/report.js';
import { median } from '../lib/rounds.js';
import type { Order, Tally } from './sharer.js';

const SHARER = fileURLToPath(new URL('./sharer.js', import.meta.url));
const HEAVY = 256;
/** The time to wait after the kill. The new owner's recovery delays the calls that start within this window. */
const AFTER_MS = 500;

/** Puts in flight per process, in the seconds before the kill and during the takeover. */
const TRIALS = {
  light: { title: 'light writes', before: 0, during: 0 },
  after: { title: 'after heavy writes', before: HEAVY, during: 0 },
  under: { title: 'during heavy writes', before: HEAVY, during: HEAVY },
} as const;
type Trial = keyof typeof TRIALS;
const NAMES = Object.keys(TRIALS) as Trial[];

interface SharedOptions extends CommonOptions {
  readonly processes: number;
  readonly storage: string;
}

/** The results of one trial. Each array has one element per kill. */
export interface SharedRow {
  readonly trial: Trial;
  /** The longest call of any surviving process. `baselineMs` is the longest call of any process before the kill. */
  readonly waitsMs: number[];
  readonly usualMs: number[];
  readonly putsPerSecond: number[];
}

async function measure(trial: Trial, options: SharedOptions, { place, note }: BenchContext): Promise<SharedRow> {
  const { title, before, during } = TRIALS[trial];
  const start = () => place.start(process.execPath, [SHARER, join(place.folder, trial), options.storage]);
  const sharers = Array.from({ length: options.processes - 1 }, start);
  const tell = (order: Order): Promise<Tally[]> =>
    Promise.all(sharers.map(async (sharer) => JSON.parse(await sharer.ask(JSON.stringify(order)))));
  const worst = (tallies: Tally[]): number => Math.max(...tallies.map(({ worstMs }) => worstMs));
  const row: SharedRow = { trial, waitsMs: [], usualMs: [], putsPerSecond: [] };
  for (let round = 0; round < options.rounds; round++) {
    sharers.push(start());
    await tell({ inFlight: 0 });
    const began = performance.now();
    await tell({ inFlight: before });
    await delay(1_000 * options.seconds);
    const seconds = (performance.now() - began) / 1_000;
    const tallies = await tell({ inFlight: during });
    const holder = tallies.findIndex(({ holds }) => holds);
    if (holder < 0) throw new BenchError('no process owns the shared directory');
    sharers.splice(holder, 1)[0]?.kill();
    await delay(AFTER_MS);
    row.waitsMs.push(worst(await tell({ inFlight: 0 })));
    row.usualMs.push(worst(tallies));
    row.putsPerSecond.push(tallies.reduce((sum, { puts }) => sum + puts, 0) / seconds);
  }
  note(`${title}: ${row.waitsMs.map(figure).join(', ')} ms`);
  await Promise.all(sharers.map((sharer) => sharer.stop()));
  return row;
}

async function bench(options: SharedOptions, context: BenchContext): Promise<number> {
  const rows: SharedRow[] = [];
  for (const trial of chosenOf(NAMES, options.only)) rows.push(await measure(trial, options, context));
  const lines = rows.map(({ trial, waitsMs, usualMs, putsPerSecond }) => [
    TRIALS[trial].title,
    ...[median(waitsMs), Math.max(...waitsMs), median(usualMs), median(putsPerSecond)].map(figure),
  ]);
  const header = ['longest call when the owner is killed', 'median ms', 'worst ms', 'baseline ms', 'puts/s before'];
  process.stdout.write(`\n${renderMachine(context.report.machine)}\n${table(header, lines)}`);
  writeJson(options.json, { ...context.report, rows });
  return 0;
}

export function main(argv: readonly string[]): Promise<number> {
  const about = 'measure how long the other processes wait when the owner of a shared directory is killed';
  const command = benchCommand('shared', about, NAMES, { rounds: 10, seconds: 2 })
    .option('--processes <number>', 'number of processes that share the directory', wholeNumber(2, 64), 3)
    .option('--storage <json>', 'storage options, for example {"flushLogBytes":134217728}', '{}');
  return runBench<SharedOptions>(command, argv, bench);
}

await startedAs(import.meta.url, main);
