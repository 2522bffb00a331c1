// The simulator's command line. It runs one seed with detailed output, or many seeds in parallel.
import { randomInt } from 'node:crypto';
import { closeSync, openSync, writeSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { Command, InvalidArgumentError, Option } from 'commander';
import { errorMessage } from '../../ts/base/errors.js';
import { runJobs } from './jobs.js';
import { applySettings, describeOptions, drawOptions } from './options.js';
import { describePairs } from './overlaps/coverage.js';
import { ProfileMix } from './profile-mix.js';
import { DEFAULT_PROFILE, PROFILES, type Profile, type ProfileSeed } from './run-options.js';
import { type RunResult, replayCommand, runSeed } from './run-seed.js';
import { shrink } from './shrink.js';
import { Summary } from './summary.js';

/** The command-line flags. `createCommand` describes them. */
interface Flags {
  readonly seed?: number;
  readonly profile?: Profile;
  readonly from?: number;
  readonly count: number;
  readonly minutes?: number;
  readonly jobs: number;
  readonly set: readonly string[];
  readonly log?: string;
  readonly history?: string;
  readonly shrink?: boolean;
}

const MINUTE = 60_000;
const PROGRESS_INTERVAL_MS = 5 * MINUTE;
/** The range of the first seed of a series that is limited by time. It lies above the default seeds of the tests. */
const FRESH_SEEDS = [1_000_000, 2 ** 30] as const;

function parseNonNegativeInteger(text: string): number {
  const value = Number(text);
  if (!Number.isSafeInteger(value) || value < 0) throw new InvalidArgumentError('must be a non-negative integer');
  return value;
}

function parsePositive(text: string): number {
  const value = Number(text);
  if (!(value > 0 && Number.isFinite(value))) throw new InvalidArgumentError('must be a positive number');
  return value;
}

function parsePositiveInteger(text: string): number {
  parsePositive(text);
  return parseNonNegativeInteger(text);
}

function addSetting(setting: string, settings: readonly string[]): string[] {
  try {
    applySettings(drawOptions(1), [setting]);
  } catch (error) {
    throw new InvalidArgumentError(errorMessage(error));
  }
  return [...settings, setting];
}

function createCommand(): Command {
  return new Command('simulate')
    .description(
      'Runs seeded cluster simulations in virtual time, and checks invariants, liveness and linearizability.',
    )
    .addOption(
      new Option('--seed <n>', 'run only this seed')
        .argParser(parseNonNegativeInteger)
        .conflicts(['from', 'count', 'minutes']),
    )
    .addOption(
      new Option('--profile <name>', `the kind of seeds (default: ${DEFAULT_PROFILE}; with --minutes, both)`).choices(
        PROFILES,
      ),
    )
    .option('--from <n>', 'the first seed to run (default: 1; with --minutes, a random one)', parseNonNegativeInteger)
    .option('--count <n>', 'the number of seeds to run', parsePositiveInteger, 200)
    .addOption(new Option('--minutes <n>', 'run seeds for this long').argParser(parsePositive).conflicts('count'))
    .option('--jobs <n>', 'the number of worker processes', parsePositiveInteger, availableParallelism())
    .option('--set <name=value>', 'override an option that the seed determines (repeatable)', addSetting, [])
    .option('--log <file>', 'with --seed: write a log with one line per event')
    .option('--history <file>', 'with --seed: write the client history as JSON lines')
    .option('--shrink', 'with --seed: search for simpler options that violate the same invariant');
}

/** Runs the simulator. Returns the exit code, which is 0 if all seeds passed. */
export async function main(argv: readonly string[]): Promise<number> {
  const program = createCommand(); // exits the process on --help and on unknown options
  program.parse(argv, { from: 'user' });
  const flags = program.opts<Flags>();
  if (flags.seed !== undefined) return runOne(flags, flags.seed);
  if ((flags.log ?? flags.history ?? flags.shrink) !== undefined)
    program.error('error: --log, --history and --shrink need --seed');
  return runMany(flags);
}

function print(text: string): void {
  process.stdout.write(`${text}\n`);
}

async function runOne(flags: Flags, seed: number): Promise<number> {
  // The seed determines the simulation's options, and `--set` overrides some of them.
  const options = applySettings(drawOptions(seed, flags.profile), flags.set);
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
  if (result.violation === null) {
    print(`seed ${seed} passed`);
    return 0;
  }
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

/** A series of seeds. Each profile counts up from `from`. */
class Series {
  readonly from: number;
  readonly summaries = new Map<Profile, Summary>();
  readonly #flags: Flags;
  readonly #startedAt = Date.now();
  readonly #mix = new ProfileMix();
  readonly #started = new Map<Profile, number>();
  #isInterrupted = false;

  constructor(flags: Flags) {
    this.#flags = flags;
    this.from = flags.from ?? (flags.minutes === undefined ? 1 : randomInt(...FRESH_SEEDS));
  }

  interrupt(): void {
    this.#isInterrupted = true;
  }

  /** Returns null once the count or the time is used up. */
  next(): ProfileSeed | null {
    if (this.#isInterrupted) return null;
    const { minutes, count } = this.#flags;
    const profile = this.#flags.profile ?? (minutes === undefined ? DEFAULT_PROFILE : this.#mix.next);
    const started = this.#started.get(profile) ?? 0;
    if (minutes === undefined ? started >= count : Date.now() >= this.#startedAt + minutes * MINUTE) return null;
    this.#started.set(profile, started + 1);
    return { profile, seed: this.from + started };
  }

  add(result: RunResult): void {
    const summary = this.summaries.get(result.profile) ?? new Summary();
    this.summaries.set(result.profile, summary);
    summary.add(result);
    this.#mix.add(result);
  }
}

function printCounts({ summaries }: Series): void {
  for (const [profile, { seeds, failures, excusedSeeds }] of summaries) {
    if (excusedSeeds.length > 0) print(`${profile}: no recovery is promised in seeds ${excusedSeeds.join(', ')}`);
    print(`${profile}: ${seeds - failures} seeds passed, ${failures} failed`);
  }
}

async function runMany(flags: Flags): Promise<number> {
  const series = new Series(flags);
  const length = flags.minutes === undefined ? `to ${series.from + flags.count - 1}` : `for ${flags.minutes} minutes`;
  print(`seeds from ${series.from} ${length}, ${flags.jobs} processes`);
  const progress = setInterval(() => printCounts(series), PROGRESS_INTERVAL_MS);
  // The first Ctrl-C lets the current seeds finish, so that the totals are printed.
  process.once('SIGINT', () => series.interrupt());
  await runJobs({
    jobs: flags.jobs,
    settings: flags.set,
    next: () => series.next(),
    onResult: (result) => {
      series.add(result);
      if (result.violation !== null) printFailure(result);
    },
  });
  clearInterval(progress);
  for (const [profile, { pairs, line }] of series.summaries) print(`\n${profile}\n${describePairs(pairs)}\n${line}\n`);
  printCounts(series);
  const summaries = [...series.summaries.values()];
  if (summaries.some(({ hasTooManyExcusedStalls }) => hasTooManyExcusedStalls)) {
    print('failed: too many seeds have a stall from which no recovery is promised');
    return 1;
  }
  return summaries.length > 0 && summaries.every(({ failures }) => failures === 0) ? 0 : 1;
}
