// Latency sampling. It complements benchmark.js, which reports only the mean and so hides the tail.

/**
 * Calls are timed in runs of about this duration. Reading the clock costs about 50 ns, but longer runs would hide rare
 * slow calls.
 */
const RUN_NANOS = 10_000;
const CALIBRATION_NANOS = 5_000_000;
const SAMPLES_MAX = 1_000_000;

const nanos = (): number => Number(process.hrtime.bigint());

export interface Distribution {
  readonly mean: number;
  readonly p50: number;
  readonly p99: number;
}

/**
 * Returns the nearest-rank percentile, for a `quantile` from 0 to 1.
 *
 * @throws RangeError if `sorted` is empty.
 */
export function percentile(sorted: ArrayLike<number>, share: number): number {
  const found = sorted[Math.max(0, Math.ceil(share * sorted.length) - 1)];
  if (found === undefined) throw new RangeError('cannot compute a percentile of an empty list');
  return found;
}

export function distributionOf(values: readonly number[]): Distribution {
  const sorted = Float64Array.from(values).sort();
  const mean = sorted.reduce((sum, value) => sum + value, 0) / sorted.length;
  return { mean, p50: percentile(sorted, 0.5), p99: percentile(sorted, 0.99) };
}

/** Calls `call` repeatedly for `seconds`, and returns the mean nanoseconds per call of each run. */
export function sampleCalls(call: () => unknown, seconds: number): number[] {
  const run = runLength(call);
  const values: number[] = [];
  const end = nanos() + seconds * 1e9;
  for (let before = nanos(); before < end && values.length < SAMPLES_MAX; ) {
    for (let i = 0; i < run; i++) call();
    const after = nanos();
    values.push((after - before) / run);
    before = after;
  }
  return values;
}

/** Returns the number of calls that take about `RUN_NANOS`. */
function runLength(call: () => unknown): number {
  const started = nanos();
  let calls = 0;
  do {
    call();
    calls += 1;
  } while (nanos() - started < CALIBRATION_NANOS);
  return Math.max(1, Math.round((RUN_NANOS * calls) / (nanos() - started)));
}

/** Awaits `call` repeatedly for `seconds`, and returns the nanoseconds of each call. */
export async function sampleAwaited(call: () => Promise<unknown>, seconds: number): Promise<number[]> {
  const values: number[] = [];
  const end = nanos() + seconds * 1e9;
  for (let before = nanos(); before < end && values.length < SAMPLES_MAX; ) {
    await call();
    const after = nanos();
    values.push(after - before);
    before = after;
  }
  return values;
}
