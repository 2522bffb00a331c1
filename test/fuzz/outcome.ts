import type { Tally } from './fuzzer.js';

/** The result of a long run of one target. */
export interface Outcome extends Tally {
  /** CPU time used, in seconds. */
  readonly seconds: number;
  /** One description per failure, with the input that caused it. */
  readonly findings: readonly string[];
}

export interface Run {
  readonly target: string;
  readonly seed: number;
  readonly executions: number;
}
