import type { Tally } from './fuzzer.js';

/** Of a long run of one target. */
export interface Outcome extends Tally {
  /** Of processor time. */
  readonly seconds: number;
  /** Each says what went wrong, and with which input. */
  readonly findings: readonly string[];
}

export interface Run {
  readonly target: string;
  readonly seed: number;
  readonly executions: number;
}
