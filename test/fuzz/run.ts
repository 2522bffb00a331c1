import type { FuzzCounts } from './fuzzer.js';

/** The result of a long run of one target. */
export interface FuzzResult extends FuzzCounts {
  /** CPU time used, in seconds. */
  readonly seconds: number;
  /** One description per failure, with the input that caused it. */
  readonly findings: readonly string[];
}

/** The parameters of a fuzzing run. A target is a named set of decoders, and `executions` is the number of inputs. */
export interface FuzzRun {
  readonly target: string;
  readonly seed: number;
  readonly executions: number;
}
