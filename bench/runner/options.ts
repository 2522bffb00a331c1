// The command line of a scenario: the options that all scenarios share, and its own.
import { accessSync, constants } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { Command, InvalidArgumentError, Option } from 'commander';
import { bytes } from '../../ts/cli/config/option-types.js';
import { UsageError } from '../lib/errors.js';
import type { Scenario } from './scenario.js';

export const AMOUNT = bytes(1);
const SMOKE = { rounds: 1, seconds: 0.2, warmup: 100 };
const WARMUP_OPERATIONS = 300_000;

export interface RunOptions {
  /** Undefined if the user has not chosen a number. */
  readonly rounds: number | undefined;
  readonly seconds: number;
  readonly warmup: number;
  readonly timeoutMinutes: number;
  readonly only?: readonly string[];
  readonly system?: readonly string[];
  readonly competitors: boolean;
  readonly against?: string;
  readonly serveFlags: readonly string[];
  readonly json?: string;
  readonly publish?: boolean;
  readonly dir?: string;
  readonly scenarioOptions: Readonly<Record<string, number>>;
}

function parseAmount(text: string): number {
  try {
    return AMOUNT.parse(text) as number;
  } catch {
    throw new InvalidArgumentError('Expected a positive integer, such as 1000 or 64MiB.');
  }
}

function parseSeconds(text: string): number {
  if (Number(text) > 0 && Number(text) <= 86_400) return Number(text);
  throw new InvalidArgumentError('Expected a positive number of seconds, up to 86400.');
}

/** Checks the directory now, so that a long run does not fail at its end. */
function parseOutputPath(path: string): string {
  try {
    accessSync(dirname(resolve(path)), constants.W_OK);
    return path;
  } catch {
    throw new InvalidArgumentError('Its directory does not exist or is not writable.');
  }
}

const collect = (text: string, earlier: readonly string[] = []): string[] => [...earlier, text];
export const flagOf = (name: string): string =>
  `--${name.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
const listOf = (title: string, names: object): string => `\n${title}:\n  ${Object.keys(names).join('\n  ')}`;

function commandOf(name: string, scenario: Scenario): Command {
  const command = new Command(`npm run bench -- ${name}`).description(scenario.summary);
  for (const [option, { description, default: text }] of Object.entries(scenario.options)) {
    const parsed = new Option(`${flagOf(option)} <number>`, description).argParser(parseAmount);
    command.addOption(parsed.default(parseAmount(text), text));
  }
  if (scenario.seconds !== undefined)
    command.option('--seconds <number>', 'duration of each measurement in a round', parseSeconds, scenario.seconds);
  const publish = new Option('--publish', 'save the results in bench/results, and update the documentation');
  return command
    .option('--only <text>', 'measure only the cases whose name contains this; can be repeated', collect)
    .option('--system <text>', 'measure only the systems whose name contains this; can be repeated', collect)
    .option('--no-competitors', 'measure only eraft')
    .option('--against <commit>', 'compare with this commit, or with a built clone whose path starts with . or /')
    .option('--rounds <number>', `default: ${scenario.rounds}; with --against, as many as needed`, parseAmount)
    .option('--warmup <number>', 'operations that warm up new processes', parseAmount, WARMUP_OPERATIONS)
    .option('--timeout-minutes <number>', 'limit on starting one system, and on one measurement', parseAmount, 60)
    .option('--serve-flags <flags>', 'further flags for every `eraft serve`', (text) => text.match(/\S+/g) ?? [], [])
    .option('--smoke', 'use tiny sizes and durations, only to check that the scenario works')
    .option('--json <file>', 'also write the results to this file', parseOutputPath)
    .addOption(publish.conflicts(['smoke', 'against', 'only', 'system', 'competitors', 'serveFlags']))
    .option('--dir <dir>', 'parent directory for temporary data (default: the user cache directory)')
    .addHelpText('after', listOf('Cases', scenario.cases))
    .addHelpText('after', listOf('Systems', { ...scenario.systems, ...scenario.competitors }))
    .allowExcessArguments(false)
    .exitOverride();
}

/** @throws CommanderError after it has printed the help or an error. */
export function parseOptions(name: string, scenario: Scenario, argv: readonly string[]): RunOptions {
  const command = commandOf(name, scenario).parse(argv, { from: 'user' });
  if (command.opts().smoke === true) {
    const sizes = Object.entries(scenario.options).map(([option, { smoke }]) => [option, parseAmount(smoke)] as const);
    const rounds = command.opts().against === undefined ? SMOKE.rounds : 2;
    for (const [option, value] of [...sizes, ...Object.entries({ ...SMOKE, rounds })])
      if (command.getOptionValueSource(option) !== 'cli') command.setOptionValue(option, value);
  }
  const values = command.opts();
  const scenarioOptions = Object.fromEntries(Object.keys(scenario.options).map((option) => [option, values[option]]));
  return { seconds: 0, ...values, scenarioOptions } as RunOptions;
}

/**
 * Returns the entries whose name contains one of the texts, or all of them if there are no texts. A text that is a
 * whole name selects only that entry.
 *
 * @throws UsageError if a text matches nothing.
 */
export function select<T>(all: Readonly<Record<string, T>>, texts: readonly string[] = ['']): Record<string, T> {
  const names = Object.keys(all);
  const unmatched = texts.find((text) => !names.some((name) => name.includes(text)));
  if (unmatched !== undefined) throw new UsageError(`'${unmatched}' is not part of any of: ${names.join('; ')}`);
  const matches = (name: string, text: string): boolean => (names.includes(text) ? name === text : name.includes(text));
  return Object.fromEntries(Object.entries(all).filter(([name]) => texts.some((text) => matches(name, text))));
}
