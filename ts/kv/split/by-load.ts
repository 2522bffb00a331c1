import type { LoadMeter, SampledOperation } from './load-meter.js';
import { findSplitKey, MAX_DEVIATION, type PrefixLookup, type SplitDecision } from './split-key.js';

/**
 * The number of consecutive measurement periods for which a shard's load must exceed the limit before it is split: one
 * to detect the load, one to choose a split key, and one to verify that key.
 */
export const LOAD_PERIODS = 3;
/** The fewest sampled operations on which a decision is based. */
const SAMPLE_SIZE_MIN = 16;
/**
 * The largest fraction of operations that may span the split key. A cross-shard transaction costs as much as several
 * single-shard ones.
 */
const CROSS_SHARD_FRACTION_MAX = 0.1;

/**
 * Measures one shard's load in consecutive periods, and decides whether and where to split it. While the load exceeds
 * the limit, it samples the keys of operations to find a key that divides the load evenly.
 */
export class LoadSplitCheck {
  readonly #meter: LoadMeter;
  readonly #containsKey: (key: string) => boolean;
  #periodStart: number;
  #operationsAtPeriodStart: number;
  #previousSample: readonly SampledOperation[] = [];

  /** @param containsKey - Returns whether a key belongs to the shard. */
  constructor(meter: LoadMeter, containsKey: (key: string) => boolean, now: number) {
    this.#meter = meter;
    this.#containsKey = containsKey;
    this.#periodStart = now;
    this.#operationsAtPeriodStart = meter.operations;
    // The meter outlives this object, so discard any sample that an earlier `LoadSplitCheck` has started.
    meter.finishSample();
  }

  get periodStart(): number {
    return this.#periodStart;
  }

  /**
   * Ends the current period. Returns a split key, or the reason why a split would not help. Returns undefined if the
   * load is within `limit` operations per second, or has not exceeded it for long enough.
   */
  async endPeriod(now: number, limit: number, prefixOf: PrefixLookup): Promise<SplitDecision | undefined> {
    const count = this.#meter.operations - this.#operationsAtPeriodStart;
    const isOverLimit = 1_000 * count > limit * (now - this.#periodStart);
    const previousSample = this.#previousSample;
    const currentSample = this.#meter.finishSample().flatMap((operation) => {
      // A transaction may include keys of other shards, so keep its lowest and highest key only if they are in this
      // shard. If just one is, it serves as both.
      const [minKey, maxKey = minKey] = [operation.minKey, operation.maxKey].filter(this.#containsKey);
      return minKey === undefined || maxKey === undefined ? [] : { minKey, maxKey };
    });
    this.#periodStart = now;
    this.#operationsAtPeriodStart += count;
    this.#previousSample = isOverLimit ? currentSample : [];
    if (!isOverLimit) return undefined;
    // Spread the next sample over as many operations as this period had.
    this.#meter.startSample(count);
    return Math.min(previousSample.length, currentSample.length) < SAMPLE_SIZE_MIN
      ? undefined
      : verifySplitKey(await chooseSplitKey(previousSample, prefixOf), currentSample);
  }
}

/**
 * Returns a key near the median outside indivisible prefixes, or undefined if one key or prefix dominates the sample.
 */
async function chooseSplitKey(
  sample: readonly SampledOperation[],
  prefixOf: PrefixLookup,
): Promise<string | undefined> {
  let keys = sample.flatMap(({ minKey, maxKey }) => [minKey, maxKey]).sort();
  for (;;) {
    const splitKey = findSplitKey(keys.map((key) => ({ key, weight: 1 })));
    const prefix = splitKey && (await prefixOf(splitKey));
    if (prefix === undefined || prefix === splitKey) return splitKey;
    // Count the prefix as one key. This shortens at least one of the keys, so the loop ends.
    keys = keys.map((key) => (key.startsWith(prefix) ? prefix : key));
  }
}

/**
 * Verifies that a key that was chosen from one sample also divides the next sample evenly. One sample is not enough:
 * its median divides it evenly even if the hot range keeps moving.
 */
function verifySplitKey(key: string | undefined, currentSample: readonly SampledOperation[]): SplitDecision {
  if (key === undefined)
    return {
      reason:
        'most of the load is on one key, hash tag, job queue or scanned range. Spread it over several keys, or use stale reads if it is mostly reads',
    };
  const fractionBelow = currentSample.filter(({ maxKey }) => maxKey < key).length / currentSample.length;
  const fractionAbove = currentSample.filter(({ minKey }) => minKey >= key).length / currentSample.length;
  if (1 - fractionBelow - fractionAbove > CROSS_SHARD_FRACTION_MAX)
    return { reason: 'many transactions would span both halves. Give keys that change together a common prefix' };
  // The key may be off the median by the fraction `MAX_DEVIATION` of the operations, which makes the two sides differ
  // by twice that.
  if (Math.abs(fractionBelow - fractionAbove) > 2 * MAX_DEVIATION)
    return {
      reason:
        'the hot range moves through the key space, so one half would receive all of the load. Do not start keys with a timestamp or a counter',
    };
  return { key };
}
