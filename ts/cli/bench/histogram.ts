// A latency histogram in the style of HdrHistogram, with a relative error of at most 0.1%.

/** The number of buckets per power of two. */
const SUB_BUCKETS = 1024;
const SUB_BUCKET_BITS = 10;
/** The values are nanoseconds, so 42 bits cover more than an hour. */
const VALUE_BITS_MAX = 42;
const VALUE_MAX = 2 ** VALUE_BITS_MAX - 1;
const TWO_POW_32 = 2 ** 32;

/**
 * Each value below `2 * SUB_BUCKETS` has its own bucket. Above that, each power of two is divided into `SUB_BUCKETS`
 * buckets. A percentile is reported as the upper bound of its bucket, capped at the largest recorded value.
 */
export class Histogram {
  readonly #counts = new Float64Array((VALUE_BITS_MAX - SUB_BUCKET_BITS + 1) * SUB_BUCKETS);
  #count = 0;
  #sum = 0;
  #min = VALUE_MAX;
  #max = 0;

  /** @param value - Rounded to an integer and clamped to [0, 2^42). */
  record(value: number): void {
    const clamped = Math.min(VALUE_MAX, Math.max(0, Math.round(value)));
    const bucket = bucketIndex(clamped);
    this.#counts[bucket] = (this.#counts[bucket] ?? 0) + 1;
    this.#count += 1;
    this.#sum += clamped;
    if (clamped < this.#min) this.#min = clamped;
    if (clamped > this.#max) this.#max = clamped;
  }

  get count(): number {
    return this.#count;
  }

  /** `VALUE_MAX` if the histogram is empty. */
  get min(): number {
    return this.#min;
  }

  get max(): number {
    return this.#max;
  }

  get mean(): number {
    return this.#sum / this.#count;
  }

  /**
   * @param percent - In the range (0, 100].
   * @returns 0 if the histogram is empty.
   */
  percentile(percent: number): number {
    let remaining = Math.ceil((this.#count * percent) / 100);
    if (remaining === 0) return 0;
    let bucket = 0;
    while (remaining > 0) remaining -= this.#counts[bucket++] ?? remaining;
    return Math.min(this.#max, bucketUpperBound(bucket - 1));
  }
}

/**
 * Maps `value` to a bucket by its top `SUB_BUCKET_BITS + 1` significant bits. Values of 2^32 and above are divided
 * instead of shifted, because JavaScript's bit operations truncate to 32 bits.
 */
function bucketIndex(value: number): number {
  const bits = value < TWO_POW_32 ? 32 - Math.clz32(value) : 64 - Math.clz32(value / TWO_POW_32);
  const shift = Math.max(0, bits - SUB_BUCKET_BITS - 1);
  return shift * SUB_BUCKETS + (value < TWO_POW_32 ? value >>> shift : Math.floor(value / 2 ** shift));
}

function bucketUpperBound(bucket: number): number {
  const shift = Math.max(0, Math.floor(bucket / SUB_BUCKETS) - 1);
  return (bucket - shift * SUB_BUCKETS + 1) * 2 ** shift - 1;
}
