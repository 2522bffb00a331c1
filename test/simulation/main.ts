// The simulator's command line. It runs one seed with detailed output, or many seeds in parallel.
import { closeSync, openSync, writeSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { Command, InvalidArgumentError } from 'commander';
import { runJobs } from './jobs.js';
import { describeOptions, drawOptions, override } from './options.js';
import { type Result, replayOf, runSeed } from './run-seed.js';
import { shrink } from './shrink.js';
import { Summary } from './summary.js';

interface MainOptions {
  readonly seed?: number;
  readonly from: number;
  readonly count: number;
  readonly minutes?: number;
  readonly jobs: number;
  readonly set: readonly string[];
  readonly log?: string;
  readonly history?: string;
  readonly shrink?: boolean;
}

const MINUTE = 60_000;

function integer(text: string): number {
  const value = Number(text);
  if (!Number.isSafeInteger(value) || value < 0) throw new InvalidArgumentError('must be a non-negative integer');
  return value;
}

function command(): Command {
  return new Command('simulate')
    .description('Runs seeded cluster simulations in virtual time, and checks invariants, liveness and linearizability.')
    .option('--seed <n>', 'run only this seed', integer)
    .option('--from <n>', 'the first seed to run', integer, 1)
    .option('--count <n>', 'the number of seeds to run', integer, 200)
    .option('--minutes <n>', 'run seeds for this long, instead of a fixed count', integer)
    .option('--jobs <n>', 'the number of worker processes', integer, availableParallelism())
    .option(
      '--set <name=value>',
      'override an option that the seed determines (repeatable)',
      (text, all: string[]) => [...all, text],
      [],
    )
    .option('--log <file>', 'with --seed: write a log with one line per event')
    .option('--history <file>', 'with --seed: write the client history as JSON lines')
    .option('--shrink', 'with --seed: search for simpler options that violate the same invariant');
}

/** Runs the simulator. Returns the exit code, which is 0 if all seeds passed. */
export async function main(argv: readonly string[]): Promise<number> {
  const program = command(); // exits the process on --help and on unknown options
  program.parse(argv, { from: 'user' });
  const options = program.opts<MainOptions>();
  return options.seed === undefined ? runMany(options) : runOne(options, options.seed);
}

function print(text: string): void {
  process.stdout.write(`${text}\n`);
}

async function runOne(o: MainOptions, seed: number): Promise<number> {
  const options = override(drawOptions(seed), o.set);
  print(describeOptions(options));
  const files: number[] = [];
  const sink = (path: string | undefined, end: string): ((line: string) => void) | null => {
    if (path === undefined) return null;
    const file = openSync(path, 'w');
    files.push(file);
    return (line) => writeSync(file, `${line}${end}`);
  };
  const result = await runSeed(options, { write: sink(o.log, '\n'), onHistory: sink(o.history, '') });
  for (const file of files) closeSync(file);
  const summary = new Summary();
  summary.add(result);
  print(summary.line);
  print(`trace ${result.hash}`);
  if (result.finding === null) return 0;
  printFailure(result);
  if (o.shrink === true) {
    const smaller = await shrink(options, (found, { finding }) => print(`  ${replayOf(found)}\n    ${finding}`));
    print(`smallest: ${replayOf(smaller)}`);
  }
  return 1;
}

function printFailure({ seed, finding, details, options, replay }: Result): void {
  print(`\nseed ${seed} failed: ${finding}\n${options}\n${details}\nreplay: ${replay}`);
}

async function runMany(o: MainOptions): Promise<number> {
  const until = o.minutes === undefined ? Number.POSITIVE_INFINITY : Date.now() + o.minutes * MINUTE;
  const end = o.minutes === undefined ? o.from + o.count : Number.POSITIVE_INFINITY;
  print(
    `seeds from ${o.from}${end === Number.POSITIVE_INFINITY ? ` for ${o.minutes} minutes` : ` to ${end - 1}`}, ${o.jobs} processes`,
  );
  let seed = o.from;
  let failures = 0;
  const summary = new Summary();
  await runJobs({
    jobs: o.jobs,
    settings: o.set,
    next: () => (seed < end && Date.now() < until ? seed++ : null),
    onResult: (result) => {
      summary.add(result);
      if (result.finding === null) return;
      failures++;
      printFailure(result);
    },
  });
  print(summary.line);
  print(`${summary.seeds - failures} seeds passed, ${failures} failed`);
  return failures === 0 && summary.seeds > 0 ? 0 : 1;
}
