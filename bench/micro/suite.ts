// The types that describe microbenchmarks.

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

/** Creates a suite that has no resources to open or close. */
export function statelessSuite(name: string, cases: () => readonly BenchCase[]): Suite {
  return { name, open: async () => ({ cases: cases(), close: async () => undefined }) };
}
