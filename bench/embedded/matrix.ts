// The scenarios to measure: every combination of workload, value size and concurrency.
import { InvalidArgumentError } from 'commander';
import { WORKLOADS, type Workload } from './load.js';

export interface Scenario {
  readonly workload: Workload;
  readonly valueBytes: number;
  /** The number of callers. Each has one operation in flight. */
  readonly inFlight: number;
}

export const VALUE_SIZES_DEFAULT = [16, 128, 1024];
export const IN_FLIGHT_DEFAULT = [1, 1000, 4096];

/** Returns a commander option parser for a comma-separated list of integers from 1 to `max`. */
export function integerListParser(max: number): (text: string) => number[] {
  return (text) => {
    const parts = text.split(',').map((part) => part.trim());
    const numbers = parts.map(Number);
    const isValid =
      parts.every((part) => /^\d+$/.test(part)) && numbers.every((number) => number >= 1 && number <= max);
    if (isValid) return numbers;
    throw new InvalidArgumentError(`Expected a comma-separated list of integers from 1 to ${max}.`);
  };
}

/** Returns all combinations. `hot-get` always has one caller, because it measures the latency of a single call. */
export function buildScenarios(
  workloads: readonly Workload[],
  valueSizes: readonly number[],
  inFlight: readonly number[],
): Scenario[] {
  return WORKLOADS.filter((workload) => workloads.includes(workload)).flatMap((workload) =>
    valueSizes.flatMap((valueBytes) =>
      (workload === 'hot-get' ? [1] : inFlight).map((count) => ({ workload, valueBytes, inFlight: count })),
    ),
  );
}
