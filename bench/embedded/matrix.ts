// The scenarios to measure: every combination of workload, value size and concurrency.
import { InvalidArgumentError } from 'commander';
import { WORKS, type Work } from './load.js';

export interface Row {
  readonly work: Work;
  readonly valueBytes: number;
  /** The number of callers. Each has one operation in flight. */
  readonly inFlight: number;
}

export const VALUES_DEFAULT = [16, 128, 1024];
export const IN_FLIGHT_DEFAULT = [1, 1000, 4096];

/** Returns a commander option parser for a comma-separated list of integers from 1 to `max`. */
export function wholeNumbers(most: number): (given: string) => number[] {
  return (given) => {
    const parts = given.split(',').map((part) => part.trim());
    const numbers = parts.map(Number);
    const good = parts.every((part) => /^\d+$/.test(part)) && numbers.every((number) => number >= 1 && number <= most);
    if (good) return numbers;
    throw new InvalidArgumentError(`Expected a comma-separated list of integers from 1 to ${most}.`);
  };
}

/** Returns all combinations. `hot-get` always has one caller, because it measures the latency of a single call. */
export function rowsOf(works: readonly Work[], values: readonly number[], inFlight: readonly number[]): Row[] {
  return WORKS.filter((work) => works.includes(work)).flatMap((work) =>
    values.flatMap((valueBytes) =>
      (work === 'hot-get' ? [1] : inFlight).map((count) => ({ work, valueBytes, inFlight: count })),
    ),
  );
}
