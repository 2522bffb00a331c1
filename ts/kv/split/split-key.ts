import type { KeyRange } from '../../base/key-range.js';
import type { InternalClient } from '../internal-client.js';
import { haveSameHashTag } from './hash-tag.js';

/** Keys are Latin-1 strings. */
export type ShardRange = KeyRange<string> & { readonly group: number };

/** Finds *indivisible prefixes*: those whose keys are used together, so that a split must not separate them. */
export interface SplitRule {
  /** What the keys of such a prefix are called in messages. */
  readonly subject: string;
  /** Returns false if `key` has no indivisible prefix, whatever its shard contains. */
  mayApplyTo(key: string): boolean;
  /**
   * Returns the shortest indivisible prefix of `key`, if any. It must not end with the byte 0xff.
   *
   * @throws EraftError if a read fails.
   */
  findIndivisiblePrefix(client: InternalClient, shard: ShardRange, key: string): Promise<string | undefined>;
}

/** `SplitRule.findIndivisiblePrefix` for one shard. */
export type PrefixLookup = (key: string) => Promise<string | undefined>;

/** A key, and the amount of data or load after the previous key, up to and including this one. */
export interface WeightedKey {
  readonly key: string;
  readonly weight: number;
}

export function totalWeight(keys: readonly WeightedKey[]): number {
  return keys.reduce((sum, { weight }) => sum + weight, 0);
}

/** The decision for a shard that exceeds a limit: a split key, or the reason why it cannot be split. */
export type SplitDecision = { readonly key: string } | { readonly reason: string };

/** The preferred and the maximum distance of a split key from the median, as fractions of the total weight. */
const PREFERRED_DEVIATION = 0.1;
export const MAX_DEVIATION = 0.25;

/**
 * Returns the shortest split key near the weighted median that has keys on both sides. Returns undefined if a single
 * key or hash tag has too much of the weight.
 *
 * The result is the common prefix of two adjacent keys plus one byte. A short key is preferred for two reasons. All
 * users can see split keys, and a short one reveals little. It also tends to keep keys with a common prefix in the same
 * shard.
 *
 * @param keys - Non-empty keys in ascending order.
 */
export function findSplitKey(keys: readonly WeightedKey[]): string | undefined {
  const total = totalWeight(keys);
  let weightSoFar = 0;
  const candidates = keys.flatMap(({ key, weight }, i) => {
    weightSoFar += weight;
    const next = keys[i + 1]?.key ?? key;
    return next === key || haveSameHashTag(key, next)
      ? []
      : { key: shortestSeparator(key, next), deviation: Math.abs(weightSoFar / total - 0.5) };
  });
  candidates.sort((a, b) => a.key.length - b.key.length || a.deviation - b.deviation);
  return (
    candidates.find(({ deviation }) => deviation <= PREFERRED_DEVIATION) ??
    candidates.find(({ deviation }) => deviation <= MAX_DEVIATION)
  )?.key;
}

/** Returns the shortest prefix of `upper` that sorts after `lower`. */
function shortestSeparator(lower: string, upper: string): string {
  let commonLength = 0;
  while (lower[commonLength] === upper[commonLength]) commonLength++;
  return upper.slice(0, commonLength + 1);
}
