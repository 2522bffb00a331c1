// A log-linear latency histogram. Recording takes a few nanoseconds, and costs the same for every store.

/** Buckets per power of two, so a bucket's width is at most 1/128 of its value. */
const SUB_BUCKETS = 128;
const SUB_BUCKET_BITS = 7;
const NANOS_MAX = 2 ** 32 - 1;

function bucketOf(nanos: number): number {
  const shift = Math.max(0, 31 - SUB_BUCKET_BITS - Math.clz32(nanos));
  return shift * SUB_BUCKETS + (nanos >>> shift);
}

function midpointNanos(bucket: number): number {
  const shift = Math.max(0, Math.floor(bucket / SUB_BUCKETS) - 1);
  return (bucket - shift * SUB_BUCKETS + (shift === 0 ? 0 : 0.5)) * 2 ** shift;
}

export class LatencyHistogram {
  readonly #counts = new Uint32Array(bucketOf(NANOS_MAX) + 1);
  #total = 0;

  get total(): number {
    return this.#total;
  }

  /** Records a latency. Values are capped at about 4.3 seconds. */
  record(ms: number): void {
    const nanos = Math.min(NANOS_MAX, Math.max(0, Math.round(ms * 1e6)));
    const bucket = bucketOf(nanos);
    this.#counts[bucket] = (this.#counts[bucket] ?? 0) + 1;
    this.#total += 1;
  }

  clear(): void {
    this.#counts.fill(0);
    this.#total = 0;
  }

  /**
   * @param quantile - From 0 to 1; 0.5 is the median.
   * @returns The latency in milliseconds, or NaN if the histogram is empty.
   */
  percentileMs(quantile: number): number {
    const rank = Math.max(1, Math.ceil(this.#total * quantile));
    let cumulative = 0;
    for (const [bucket, count] of this.#counts.entries()) {
      cumulative += count;
      if (cumulative >= rank) return midpointNanos(bucket) / 1e6;
    }
    return Number.NaN;
  }
}
