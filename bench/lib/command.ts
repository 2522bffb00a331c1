// Command-line handling that all benchmarks share: common options, the report header and exit codes.
import { accessSync, constants, realpathSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { Command, CommanderError, InvalidArgumentError } from 'commander';
import { VERSION } from '../../ts/base/version.js';
import { BenchError, UsageError } from './errors.js';
import { describeMachine } from './machine.js';
import { ProcessFailed } from './processes.js';
import { figure, type Report } from './report.js';
import { Workplace } from './workplace.js';

/** Options that every benchmark accepts: the JSON output file, and the parent directory for temporary data. */
export interface PlaceOptions {
  readonly json?: string;
  readonly dir?: string;
}

export interface CommonOptions extends PlaceOptions {
  readonly rounds: number;
  readonly seconds: number;
  readonly only?: readonly string[];
}

/** Returns a commander option parser that accepts an integer from `min` to `max`. */
export function wholeNumber(least: number, most = 1_000_000_000): (given: string) => number {
  return (given) => {
    const value = /^\d+$/.test(given) ? Number(given) : Number.NaN;
    if (value >= least && value <= most) return value;
    throw new InvalidArgumentError(`Expected an integer from ${least} to ${most}.`);
  };
}

function list(given: string): string[] {
  return given
    .split(',')
    .map((part) => part.trim())
    .filter((part) => part !== '');
}

/**
 * Creates a command with the base options plus `--rounds` and `--seconds`.
 *
 * @param caseNames - The values that `--only` accepts.
 */
export function benchCommand(
  name: string,
  about: string,
  rows: readonly string[],
  defaults: { readonly rounds: number; readonly seconds: number },
): Command {
  return placedCommand(name, about, rows)
    .option('--rounds <number>', 'measurements per system; the median is reported', wholeNumber(1, 99), defaults.rounds)
    .option('--seconds <number>', 'duration of each measurement', wholeNumber(1, 3_600), defaults.seconds);
}

/**
 * Creates a command with the options that every benchmark has.
 *
 * @param caseNames - The values that `--only` accepts.
 */
export function placedCommand(name: string, about: string, rows: readonly string[]): Command {
  return new Command(`npm run bench:${name} --`)
    .description(about)
    .option('--only <names>', `run only these cases (comma-separated): ${rows.join(', ')}`, (given) => chosenOf(rows, list(given)))
    .option('--json <file>', 'also write the results to this file as JSON')
    .option('--dir <folder>', 'parent directory for temporary data (default: the user cache directory)')
    .helpOption('-h, --help', 'print this help')
    .allowExcessArguments(false);
}

/**
 * Returns the `names` that `only` selects, in their original order, or all of them if `only` is undefined.
 *
 * @throws UsageError if `only` is empty or contains an unknown name.
 */
export function chosenOf<T extends string>(names: readonly T[], only: readonly string[] | undefined): readonly T[] {
  if (only === undefined) return names;
  const unknown = only.filter((name) => !(names as readonly string[]).includes(name));
  if (unknown.length > 0) throw new UsageError(`--only: unknown name ${unknown.join(', ')}; expected one of ${names.join(', ')}`);
  if (only.length === 0) throw new UsageError(`--only is empty; expected one or more of ${names.join(', ')}`);
  return names.filter((name) => only.includes(name));
}

/** The environment that `runBench` passes to a benchmark. */
export interface BenchContext {
  readonly place: Workplace;
  /** The fields that every report has. */
  readonly report: Omit<Report<never>, 'rows'>;
  /** Writes a progress line to standard error. */
  note(text: string): void;
}

/**
 * Parses the command line, runs the benchmark in a new workspace, and then removes its data and child processes.
 *
 * @param run - The benchmark. It may return an exit code; undefined counts as 0.
 * @returns The exit code: 0 for success, 1 for a failure, 2 for a usage error.
 */
export async function runBench<O extends PlaceOptions>(
  command: Command,
  argv: readonly string[],
  work: (options: O, context: BenchContext) => Promise<number | undefined>,
): Promise<number> {
  let place: Workplace | undefined;
  try {
    command.exitOverride().parse([...argv], { from: 'user' });
    const options = command.opts<O>();
    chosenJsonFile(options.json);
    if (process.platform !== 'linux') throw new BenchError('the benchmarks require Linux because they read /proc');
    place = new Workplace(nameOf(command), options.dir === undefined ? undefined : resolve(options.dir));
    const report = {
      versions: { eraft: VERSION, node: process.version.slice(1) },
      machine: describeMachine(place.folder),
      date: new Date().toISOString(),
      command: [command.name(), ...argv].join(' '),
    };
    const note = (text: string): void => void process.stderr.write(`${text}\n`);
    return (await work(options, { place, report, note })) ?? 0;
  } catch (error) {
    return exitCodeOf(error);
  } finally {
    await place?.close();
  }
}

function nameOf(command: Command): string {
  return /bench:([\w-]+)/.exec(command.name())?.[1] ?? 'bench';
}

/** Checks that the output directory is writable, so that a long run does not fail at its very end. */
function chosenJsonFile(file: string | undefined): void {
  if (file === undefined) return;
  try {
    accessSync(dirname(resolve(file)), constants.W_OK);
  } catch {
    throw new UsageError(`--json ${file}: the directory does not exist or is not writable`);
  }
}

function exitCodeOf(error: unknown): number {
  if (error instanceof CommanderError) return error.exitCode === 0 ? 0 : 2;
  if (error instanceof UsageError) {
    process.stderr.write(`error: ${error.message}\n`);
    return 2;
  }
  const known = error instanceof BenchError || error instanceof ProcessFailed;
  process.stderr.write(
    `error: ${known || !(error instanceof Error) ? String((error as Error).message) : error.stack}\n`,
  );
  return 1;
}

/** Formats the progress line for one finished measurement. */
export function progressLine(what: string, system: string, round: number, rounds: number, perSecond: number): string {
  return `${what}, round ${round} of ${rounds}: ${system} ${figure(perSecond)}/s`;
}

/** Runs `main` if the module at `url` is the entry point of the process, and not if a test imports it. */
export async function startedAs(url: string, main: (argv: readonly string[]) => Promise<number>): Promise<void> {
  const started = process.argv[1];
  if (started === undefined || realpathSync(started) !== fileURLToPath(url)) return;
  process.exitCode = await main(process.argv.slice(2));
}
