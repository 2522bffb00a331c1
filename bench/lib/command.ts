// Command-line handling that all benchmarks share: common options, the report header and exit codes.
import { accessSync, constants, realpathSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { Command, CommanderError, InvalidArgumentError } from 'commander';
import { VERSION } from '../../ts/base/version.js';
import { BenchError, UsageError } from './errors.js';
import { describeMachine } from './machine.js';
import { ProcessError } from './processes.js';
import { formatNumber, type Report } from './report.js';
import { Workspace } from './workspace.js';

/** Options that every benchmark accepts: the JSON output file, and the parent directory for temporary data. */
export interface BaseOptions {
  readonly json?: string;
  readonly dir?: string;
}

export interface CommonOptions extends BaseOptions {
  readonly rounds: number;
  readonly seconds: number;
  readonly only?: readonly string[];
}

/** Returns a commander option parser that accepts an integer from `min` to `max`. */
export function integerParser(min: number, max = 1_000_000_000): (text: string) => number {
  return (text) => {
    const value = /^\d+$/.test(text) ? Number(text) : Number.NaN;
    if (value >= min && value <= max) return value;
    throw new InvalidArgumentError(`Expected an integer from ${min} to ${max}.`);
  };
}

function splitList(text: string): string[] {
  return text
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
  description: string,
  caseNames: readonly string[],
  defaults: { readonly rounds: number; readonly seconds: number },
): Command {
  return baseCommand(name, description, caseNames)
    .option(
      '--rounds <number>',
      'measurements per system; the median is reported',
      integerParser(1, 99),
      defaults.rounds,
    )
    .option('--seconds <number>', 'duration of each measurement', integerParser(1, 3_600), defaults.seconds);
}

/**
 * Creates a command with the options that every benchmark has.
 *
 * @param caseNames - The values that `--only` accepts.
 */
export function baseCommand(name: string, description: string, caseNames: readonly string[]): Command {
  return new Command(`npm run bench:${name} --`)
    .description(description)
    .option('--only <names>', `run only these cases (comma-separated): ${caseNames.join(', ')}`, (text) =>
      selectNames(caseNames, splitList(text)),
    )
    .option('--json <file>', 'also write the results to this file as JSON')
    .option('--dir <dir>', 'parent directory for temporary data (default: the user cache directory)')
    .helpOption('-h, --help', 'print this help')
    .allowExcessArguments(false);
}

/**
 * Returns the `names` that `only` selects, in their original order, or all of them if `only` is undefined.
 *
 * @throws UsageError if `only` is empty or contains an unknown name.
 */
export function selectNames<T extends string>(names: readonly T[], only: readonly string[] | undefined): readonly T[] {
  if (only === undefined) return names;
  const unknown = only.filter((name) => !(names as readonly string[]).includes(name));
  if (unknown.length > 0)
    throw new UsageError(`--only: unknown name ${unknown.join(', ')}; expected one of ${names.join(', ')}`);
  if (only.length === 0) throw new UsageError(`--only is empty; expected one or more of ${names.join(', ')}`);
  return names.filter((name) => only.includes(name));
}

/** The environment that `runBench` passes to a benchmark. */
export interface BenchContext {
  readonly workspace: Workspace;
  /** The fields that every report has. */
  readonly report: Omit<Report<never>, 'rows'>;
  /** Writes a progress line to standard error. */
  logProgress(text: string): void;
}

/**
 * Parses the command line, runs the benchmark in a new workspace, and then removes its data and child processes.
 *
 * @param run - The benchmark. It may return an exit code; undefined counts as 0.
 * @returns The exit code: 0 for success, 1 for a failure, 2 for a usage error.
 */
export async function runBench<O extends BaseOptions>(
  command: Command,
  argv: readonly string[],
  run: (options: O, context: BenchContext) => Promise<number | undefined>,
): Promise<number> {
  let workspace: Workspace | undefined;
  try {
    command.exitOverride().parse([...argv], { from: 'user' });
    const options = command.opts<O>();
    validateJsonPath(options.json);
    if (process.platform !== 'linux') throw new BenchError('the benchmarks require Linux because they read /proc');
    workspace = new Workspace(benchNameOf(command), options.dir === undefined ? undefined : resolve(options.dir));
    const report = {
      versions: { eraft: VERSION, node: process.version.slice(1) },
      machine: describeMachine(workspace.dir),
      date: new Date().toISOString(),
      command: [command.name(), ...argv].join(' '),
    };
    const logProgress = (text: string): void => void process.stderr.write(`${text}\n`);
    return (await run(options, { workspace, report, logProgress })) ?? 0;
  } catch (error) {
    return exitCodeOf(error);
  } finally {
    await workspace?.close();
  }
}

function benchNameOf(command: Command): string {
  return /bench:([\w-]+)/.exec(command.name())?.[1] ?? 'bench';
}

/** Checks that the output directory is writable, so that a long run does not fail at its very end. */
function validateJsonPath(file: string | undefined): void {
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
  const isExpected = error instanceof BenchError || error instanceof ProcessError;
  process.stderr.write(
    `error: ${isExpected || !(error instanceof Error) ? String((error as Error).message) : error.stack}\n`,
  );
  return 1;
}

/** Formats the progress line for one finished measurement. */
export function progressLine(label: string, system: string, round: number, rounds: number, perSecond: number): string {
  return `${label}, round ${round} of ${rounds}: ${system} ${formatNumber(perSecond)}/s`;
}

/** Runs `main` if the module at `url` is the entry point of the process, and not if a test imports it. */
export async function runIfMain(url: string, main: (argv: readonly string[]) => Promise<number>): Promise<void> {
  const entryPoint = process.argv[1];
  if (entryPoint === undefined || realpathSync(entryPoint) !== fileURLToPath(url)) return;
  process.exitCode = await main(process.argv.slice(2));
}
