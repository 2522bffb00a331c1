// The types that describe microbenchmarks and their results.

/** A small operation that is measured by repeating it. */
export type BenchCase = {
  readonly name: string;
  /** The unit in which results are reported, such as 'call', 'command' or 'entry'. */
  readonly unit: string;
  /** The number of units that one call processes. */
  readonly unitsPerCall: number;
} & (
  | { readonly call: () => unknown }
  | { readonly asyncCall: () => Promise<unknown> }
  /** For a case that times itself, because it needs untimed setup. Returns the nanoseconds of each call. */
  | { readonly sample: (seconds: number) => Promise<readonly number[]> }
);

/** A group of cases that share their setup. */
export interface Suite {
  readonly name: string;
  /** @param dir - An existing directory on a real disk, for the suite's data. */
  open(dir: string): Promise<{ readonly cases: readonly BenchCase[]; close(): Promise<void> }>;
}

/** The results of a case, per unit. */
export interface CaseMetrics {
  /** The rate that benchmark.js measured. Undefined for a case that times itself. */
  readonly perSecond: number | undefined;
  /** The margin of error of `perSecond`, in percent. */
  readonly marginPercent: number | undefined;
  /**
   * This and the percentiles come from our own sampling. For synchronous cases, each sample is the mean of a short run
   * of calls.
   */
  readonly meanNanos: number;
  readonly p50Nanos: number;
  readonly p99Nanos: number;
}

/** Creates a suite that has no resources to open or close. */
export function statelessSuite(name: string, cases: () => readonly BenchCase[]): Suite {
  return { name, open: async () => ({ cases: cases(), close: async () => undefined }) };
}
