// What a file in bench/scenarios defines, and what it receives from the runner.
import type { Build } from '../lib/builds.js';
import type { Workspace } from '../lib/workspace.js';

/** Measured values by their column heading, which includes the unit. */
export type Figures = Readonly<Record<string, number>>;

/** Successful operations per second. It is the only figure for which higher is better. */
export const RATE = 'Per second';
/** The CPU time that the system under test used per operation, in all of its processes. */
export const CPU = 'CPU, µs';
export const CLIENT_CPU = 'Client CPU, µs';
/** The sum of `CPU` and `CLIENT_CPU`, which `--against` adds to the figures. */
export const TOTAL_CPU = 'Total CPU, µs';
/** The share of operations that failed, in the scenarios that do not end at the first failure. */
export const FAILED = 'Failed, %';
export const P50 = 'p50, ms';
export const P99 = 'p99, ms';

/** The state of a long run at one time, and the part of the run that it belongs to. */
export interface TimelinePoint {
  readonly seconds: number;
  readonly step: string;
  readonly figures: Figures;
}

/** The result of one measurement. */
export interface Sample {
  readonly figures: Figures;
  /** The CPU time per operation in microseconds, by kind of thread. */
  readonly threads?: Figures;
  /** Further rows by their label, such as the stages of a long run. */
  readonly details?: Readonly<Record<string, Figures>>;
  readonly timeline?: readonly TimelinePoint[];
}

export interface Context<OptionName extends string = never> {
  /** The runner closes it after the round, or, if a `Measure` received it, after the measurement. */
  readonly workspace: Workspace;
  /** The build of eraft to measure. Servers, clients and embedded stores must all come from it. */
  readonly build: Build;
  readonly options: Readonly<Record<OptionName, number>>;
  /** The duration of the measurement. */
  readonly seconds: number;
  /** The number of operations that V8 gets to optimize the code of new processes. */
  readonly warmup: number;
  /** Further flags for every `eraft serve`. */
  readonly serveFlags: readonly string[];
  /** A competitor adds its version here, and eraft that of uWebSockets.js. */
  readonly versions: Record<string, string>;
  log(text: string): void;
}

export type Measure<Case, OptionName extends string = never> = (
  testCase: Case,
  context: Context<OptionName>,
) => Promise<Sample>;

/** Starts a system for one round, and returns the function that measures a case on it. */
export type StartSystem<Case, OptionName extends string = never> = (
  context: Context<OptionName>,
) => Promise<Measure<Case, OptionName>>;

/** A positive number, such as `1000` or `4GiB`. */
export interface ScenarioOption {
  readonly description: string;
  readonly default: string;
  /** The value with `--smoke`. */
  readonly smoke: string;
}

/** Each round starts every system in new processes, and measures every case on each of them in turn. */
export interface Scenario<Case = unknown, OptionName extends string = string> {
  readonly summary: string;
  readonly rounds: number;
  /** The default of `Context.seconds`, if the scenario uses it. */
  readonly seconds?: number;
  /** True if a case is a steady load that can be measured in many short parts, which `--against` then does. */
  readonly isDivisible?: boolean | ((testCase: Case) => boolean);
  /**
   * The figures that decide the exit code of `--against`. Default: `DEFAULT_GATES`. A scenario without
   * any cannot be run against another build.
   */
  readonly gates?: readonly string[];
  readonly options: Readonly<Record<OptionName, ScenarioOption>>;
  readonly cases: Readonly<Record<string, Case>>;
  /** Configurations of eraft. */
  readonly systems: Readonly<Record<string, StartSystem<Case, NoInfer<OptionName>>>>;
  readonly competitors?: Readonly<Record<string, StartSystem<Case, NoInfer<OptionName>>>>;
}

/** Infers the types of a scenario's cases and options. */
export function defineScenario<Case, OptionName extends string = never>(
  scenario: Scenario<Case, OptionName>,
): Scenario<Case, OptionName> {
  return scenario;
}

export const DEFAULT_GATES = [RATE, CPU, CLIENT_CPU, FAILED];

export const gatesOf = (scenario: Pick<Scenario, 'gates'>): readonly string[] => scenario.gates ?? DEFAULT_GATES;

export const isDivisible = (scenario: Scenario, testCase: unknown): boolean =>
  typeof scenario.isDivisible === 'function' ? scenario.isDivisible(testCase) : scenario.isDivisible === true;

/** Returns the option for the number of keys. */
export const keysOption = (keys: number): ScenarioOption => ({
  description: 'number of keys',
  default: String(keys),
  smoke: '1000',
});
