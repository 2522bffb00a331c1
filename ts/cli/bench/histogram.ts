// A latency histogram with logarithmic buckets, as in DDSketch (Masson et al., VLDB 2019). Unlike the histograms of
// Node.js, it is small and plain data, so threads can send one every second. Merging loses nothing.

/** A bucket is 0.2% wide, so its middle is within 0.1% of each of its values. */
const BUCKETS_PER_E_FOLD = 512;
const LATENCY_US_MIN = 0.001;

export const PERCENTILES = [50, 90, 95, 99, 99.9, 99.99] as const;

export interface LatencyHistogram {
  readonly buckets: Map<number, number>;
  count: number;
  sumUs: number;
  minUs: number;
  maxUs: number;
}

export interface LatencySummary {
  readonly minUs: number;
  readonly meanUs: number;
  readonly maxUs: number;
  /** `p50`, `p99`, `p99.9`, … in microseconds. */
  readonly percentilesUs: Readonly<Record<string, number>>;
}

export const emptyHistogram = (): LatencyHistogram => ({
  buckets: new Map(),
  count: 0,
  sumUs: 0,
  minUs: Infinity,
  maxUs: 0,
});

export function addCount<Key>(counts: Map<Key, number>, key: Key, count = 1): void {
  counts.set(key, (counts.get(key) ?? 0) + count);
}

export function recordLatency(histogram: LatencyHistogram, latencyUs: number): void {
  const us = Math.max(LATENCY_US_MIN, latencyUs);
  addCount(histogram.buckets, Math.round(Math.log(us) * BUCKETS_PER_E_FOLD));
  histogram.count += 1;
  histogram.sumUs += us;
  if (us < histogram.minUs) histogram.minUs = us;
  if (us > histogram.maxUs) histogram.maxUs = us;
}

export function mergeHistogram(into: LatencyHistogram, from: LatencyHistogram): void {
  for (const [bucket, count] of from.buckets) addCount(into.buckets, bucket, count);
  into.count += from.count;
  into.sumUs += from.sumUs;
  into.minUs = Math.min(into.minUs, from.minUs);
  into.maxUs = Math.max(into.maxUs, from.maxUs);
}

const round = (us: number): number => Math.round(us * 100) / 100;

/**
 * Returns `PERCENTILES` by name, using the nearest rank.
 *
 * @param slowerCount - Further operations, which rank above all recorded ones. A percentile among them is absent.
 */
export function percentilesOf(
  { buckets, count, minUs, maxUs }: LatencyHistogram,
  slowerCount = 0,
): Record<string, number> {
  const percentilesUs: Record<string, number> = {};
  let rank = 0;
  for (const bucket of Int32Array.from(buckets.keys()).sort()) {
    rank += buckets.get(bucket) ?? 0;
    for (const percent of PERCENTILES) {
      if (rank / (count + slowerCount) < percent / 100 - Number.EPSILON) break;
      percentilesUs[`p${percent}`] ??= round(Math.min(maxUs, Math.max(minUs, Math.exp(bucket / BUCKETS_PER_E_FOLD))));
    }
  }
  return percentilesUs;
}

export function summarizeLatency(histogram: LatencyHistogram): LatencySummary | null {
  const { count, sumUs, minUs, maxUs } = histogram;
  if (count === 0) return null;
  const percentilesUs = percentilesOf(histogram);
  return { minUs: round(minUs), meanUs: round(sumUs / count), maxUs: round(maxUs), percentilesUs };
}
