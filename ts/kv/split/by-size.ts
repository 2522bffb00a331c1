import { fromLatin1, toLatin1 } from '../../base/bytes.js';
import { type Clock, sleep } from '../../base/clock.js';
import { prefixRange } from '../../base/key-range.js';
import { MiB } from '../../base/limits.js';
import { type MeasureSpanDeps, measureSpan } from '../measure-span.js';
import { hashTagPrefix, haveSameHashTag } from './hash-tag.js';
import type { LoadMeter } from './load-meter.js';
import { findSplitKey, type PrefixLookup, type SplitDecision, totalWeight, type WeightedKey } from './split-key.js';

/**
 * The amount of data that may be in memtables, which RocksDB's size estimate does not include. A shard counts as small
 * only if the estimate plus this slack is below the size limit.
 */
const MEMTABLE_SLACK_BYTES = 64 * MiB;
/**
 * To measure a shard, its keys are scanned in *spans*, runs of consecutive keys. Each span holds this fraction of the
 * shard size limit, and its last key is a candidate split key.
 */
const SPAN_FRACTION = 1 / 64;
/** A scan stops after this multiple of the size limit. A much larger shard is split repeatedly, one piece at a time. */
const SCAN_FACTOR_MAX = 1.5;
/**
 * A collection or an indivisible prefix counts as at most this fraction of the size limit when the split
 * key is chosen, so that the scan goes past it and the keys around it can still be split off.
 */
const INDIVISIBLE_FRACTION_MAX = 0.7;
const INDIVISIBLE_REASON = 'most of it is a single value, collection, hash tag or job queue. Raise the limit';
/** A shard is scanned again only after it has grown by at least this fraction of the size limit. */
const RESCAN_GROWTH_FRACTION = 1 / 4;
/** After each span of keys, the scan sleeps for this multiple of the time that the span took. */
const THROTTLE_FACTOR = 3;
const THROTTLE_MS_MAX = 100;

/** Two cheap signs of growth, in bytes: RocksDB's size estimate, and the total size of the writes to the shard. */
interface SizeIndicators {
  readonly estimate: number;
  readonly written: number;
}

export interface SizeSplitCheckDeps extends MeasureSpanDeps {
  readonly clock: Clock;
}

/**
 * Measures one shard's size, and decides whether and where to split it.
 *
 * SAFETY: shards are never merged, and the size estimate includes dead data until RocksDB compacts it.
 * Claim:   a shard is never split because of data that was already deleted, overwritten or expired when it was
 *          measured.
 * Why:     the estimate only triggers a scan. The scan counts the live keys and values, and only that count decides.
 * Tested:  test/sim/scenarios/shards/auto-split.test.ts
 */
export class SizeSplitCheck {
  readonly #deps: SizeSplitCheckDeps;
  readonly #group: number;
  /** Counts the bytes that are written to the shard. */
  readonly #meter: LoadMeter;
  readonly #sizeLimitBytes: number;
  /**
   * The indicators at the last two calls of `checkEstimate`, oldest first. Writes that were counted between the two
   * calls may not be applied yet, so a scan may miss them. `#rescanThreshold` is therefore based on the older
   * `written`.
   */
  #recentIndicators: readonly [SizeIndicators, SizeIndicators];
  /** A new scan is due when the current `estimate` or `written` reaches the field of the same name here. */
  #rescanThreshold: SizeIndicators = { estimate: 0, written: 0 };

  constructor(deps: SizeSplitCheckDeps, group: number, meter: LoadMeter, sizeLimitBytes: number) {
    this.#deps = deps;
    this.#group = group;
    this.#meter = meter;
    this.#sizeLimitBytes = sizeLimitBytes;
    const zero = { estimate: 0, written: 0 };
    this.#recentIndicators = [zero, zero];
  }

  /**
   * Takes RocksDB's current size estimate for the shard. Returns `small` if the shard is clearly within the limit,
   * `unchanged` if it has changed too little since the last scan, and `scanDue` if it needs a scan.
   */
  checkEstimate(estimate: number): 'small' | 'unchanged' | 'scanDue' {
    const written = this.#meter.writtenBytes;
    this.#recentIndicators = [this.#recentIndicators[1], { estimate, written }];
    if (estimate + MEMTABLE_SLACK_BYTES < this.#sizeLimitBytes) return 'small';
    return written >= this.#rescanThreshold.written || estimate >= this.#rescanThreshold.estimate
      ? 'scanDue'
      : 'unchanged';
  }

  /**
   * Scans the shard from its first key `start`, in the background and with throttling. Returns the key at which to
   * split, or the reason why there is none. Returns undefined if the shard is within the limit, or if `isWanted`
   * returns false, which cancels the scan.
   */
  async measure(start: string, prefixOf: PrefixLookup, isWanted: () => boolean): Promise<SplitDecision | undefined> {
    const [{ written }, { estimate }] = this.#recentIndicators;
    const spans = await this.#scan(start, prefixOf, isWanted);
    if (!isWanted()) return undefined;
    const bytes = totalWeight(spans);
    const isOverLimit = bytes > this.#sizeLimitBytes;
    const key = isOverLimit ? findSplitKey(this.#limitWeights(spans)) : undefined;
    if (key !== undefined) return { key };
    const growth = Math.max(this.#sizeLimitBytes - bytes, RESCAN_GROWTH_FRACTION * this.#sizeLimitBytes);
    this.#rescanThreshold = { written: written + growth, estimate: estimate + growth + MEMTABLE_SLACK_BYTES };
    return isOverLimit ? { reason: INDIVISIBLE_REASON } : undefined;
  }

  /** Returns the first spans with their sizes in bytes. An indivisible prefix is one span, keyed by the prefix. */
  async #scan(start: string, prefixOf: PrefixLookup, isWanted: () => boolean): Promise<WeightedKey[]> {
    const spanBytes = Math.ceil(SPAN_FRACTION * this.#sizeLimitBytes);
    const spans: WeightedKey[] = [];
    let first = start;
    let rulePrefix: string | undefined;
    while (isWanted() && totalWeight(this.#limitWeights(spans)) < SCAN_FACTOR_MAX * this.#sizeLimitBytes) {
      const span = await this.#measureThrottled(first, spanBytes);
      if (span === null) break;
      if (rulePrefix === undefined || !span.key.startsWith(rulePrefix)) rulePrefix = await prefixOf(span.key);
      const prefix = hashTagPrefix(rulePrefix ?? span.key) ?? rulePrefix;
      const key = prefix ?? span.key;
      // Absorb the previous span if it has the same prefix or tag, or was cut short before it reached `spanBytes`.
      const isAbsorbed = (last: WeightedKey) =>
        last.key >= key || haveSameHashTag(last.key, key) || last.weight < spanBytes;
      let { weight } = span;
      for (let last = spans.at(-1); last && isAbsorbed(last); last = spans.at(-1)) {
        weight += last.weight;
        spans.pop();
      }
      spans.push({ key, weight });
      // The exact size of a prefix above the limit does not matter.
      const skipsPrefix = prefix !== undefined && weight > this.#sizeLimitBytes;
      first = skipsPrefix ? toLatin1(prefixRange(fromLatin1(key)).end) : `${span.key}\0`;
    }
    return spans;
  }

  #limitWeights(spans: readonly WeightedKey[]): WeightedKey[] {
    const weightMax = INDIVISIBLE_FRACTION_MAX * this.#sizeLimitBytes;
    return spans.map(({ key, weight }) => ({ key, weight: Math.min(weight, weightMax) }));
  }

  /** Measures one span, and then sleeps. Returns the span's last key and size, or null if no key is left. */
  async #measureThrottled(first: string, bytes: number): Promise<WeightedKey | null> {
    const { clock } = this.#deps;
    const startedAt = clock.now();
    const span = await measureSpan(this.#deps, this.#group, first, bytes);
    const pauseMs = Math.min(THROTTLE_FACTOR * (clock.now() - startedAt), THROTTLE_MS_MAX);
    await sleep(clock, pauseMs);
    return span === undefined ? null : { key: span.lastKey, weight: span.bytes };
  }
}
