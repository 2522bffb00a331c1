// The simulator's command line. It runs one seed with detailed output, or many seeds in parallel.
import { closeSync, openSync, writeSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { Command, InvalidArgumentError } from 'commander';
import { runJobs } from './jobs.js';
import { applySettings, describeOptions, drawOptions } from './options.js';
import { describePairs } from './overlaps/coverage.js';
import { type RunResult, replayCommand, runSeed } from './run-seed.js';
import { shrink } from './shrink.js';
import { Summary } from './summary.js';

/** The command-line flags. `createCommand` describes them. */
interface Flags {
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

function parseNonNegativeInteger(text: string): number {
  const value = Number(text);
  if (!Number.isSafeInteger(value) || value < 0) throw new InvalidArgumentError('must be a non-negative integer');
  return value;
}

function createCommand(): Command {
  return new Command('simulate')
    .description(
      'Runs seeded cluster simulations in virtual time, and checks invariants, liveness and linearizability.',
    )
    .option('--seed <n>', 'run only this seed', parseNonNegativeInteger)
    .option('--from <n>', 'the first seed to run', parseNonNegativeInteger, 1)
    .option('--count <n>', 'the number of seeds to run', parseNonNegativeInteger, 200)
    .option('--minutes <n>', 'run seeds for this long, instead of a fixed count', parseNonNegativeInteger)
    .option('--jobs <n>', 'the number of worker processes', parseNonNegativeInteger, availableParallelism())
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
  const program = createCommand(); // exits the process on --help and on unknown options
  program.parse(argv, { from: 'user' });
  const flags = program.opts<Flags>();
  return flags.seed === undefined ? runMany(flags) : runOne(flags, flags.seed);
}

function print(text: string): void {
  process.stdout.write(`${text}\n`);
}

async function runOne(flags: Flags, seed: number): Promise<number> {
  // The seed determines the simulation's options, and `--set` overrides some of them.
  const options = applySettings(drawOptions(seed), flags.set);
  print(describeOptions(options));
  const fileDescriptors: number[] = [];
  const openLineWriter = (path: string | undefined, terminator: string): ((line: string) => void) | null => {
    if (path === undefined) return null;
    const file = openSync(path, 'w');
    fileDescriptors.push(file);
    return (line) => writeSync(file, `${line}${terminator}`);
  };
  const result = await runSeed(options, {
    write: openLineWriter(flags.log, '\n'),
    onHistory: openLineWriter(flags.history, ''), // history lines already end with a newline
  });
  for (const file of fileDescriptors) closeSync(file);
  const summary = new Summary();
  summary.add(result);
  print(describePairs(summary.pairs));
  print(summary.line);
  print(`trace ${result.hash}`); // a hash of all events, so equal for identical runs
  if (result.violation === null) return 0;
  printFailure(result);
  if (flags.shrink === true) {
    const smaller = await shrink(options, (candidate, { violation }) =>
      print(`  ${replayCommand(candidate)}\n    ${violation}`),
    );
    print(`smallest: ${replayCommand(smaller)}`);
  }
  return 1;
}

/** Prints the violation, the run's options as text, and the command that replays the run. */
function printFailure({ seed, violation, details, options, replay }: RunResult): void {
  print(`\nseed ${seed} failed: ${violation}\n${options}\n${details}\nreplay: ${replay}`);
}

async function runMany(flags: Flags): Promise<number> {
  const deadline = flags.minutes === undefined ? Number.POSITIVE_INFINITY : Date.now() + flags.minutes * MINUTE;
  const endSeed = flags.minutes === undefined ? flags.from + flags.count : Number.POSITIVE_INFINITY;
  print(
    `seeds from ${flags.from}${endSeed === Number.POSITIVE_INFINITY ? ` for ${flags.minutes} minutes` : ` to ${endSeed - 1}`}, ${flags.jobs} processes`,
  );
  let seed = flags.from;
  let failures = 0;
  const summary = new Summary();
  await runJobs({
    jobs: flags.jobs,
    settings: flags.set,
    next: () => (seed < endSeed && Date.now() < deadline ? seed++ : null),
    onResult: (result) => {
      summary.add(result);
      if (result.violation === null) return;
      failures++;
      printFailure(result);
    },
  });
  print(describePairs(summary.pairs));
  print(summary.line);
  print(`${summary.seeds - failures} seeds passed, ${failures} failed`);
  return failures === 0 && summary.seeds > 0 ? 0 : 1;
}
