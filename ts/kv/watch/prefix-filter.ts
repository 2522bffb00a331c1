// A filter that quickly detects, in one pass over a changed key, that no watched range contains it. Each range is
// represented by a hash of the prefix that all its keys share. For a watch on a prefix or a single key, that is the
// prefix or the key itself. The cost of a lookup does not depend on the number of ranges.

import type { KeyRange } from '../../base/key-range.js';
import { extendHash, HASH_SEED } from '../../base/keyed-hash.js';

/** Longer prefixes are truncated. */
const PREFIX_BYTES_MAX = 128;

export class PrefixFilter {
  /** The number of ranges for each prefix hash. */
  readonly #countByHash = new Map<number, number>();
  /** The number of ranges for each prefix length, indexed by that length. */
  readonly #countByLength: number[] = [];

  add(range: KeyRange<string>): void {
    this.#adjustCounts(range, 1);
  }

  delete(range: KeyRange<string>): void {
    this.#adjustCounts(range, -1);
  }

  /** Returns false if no range contains the key in `bytes[start, end)`. May return false positives. */
  mayContain(bytes: Uint8Array, start: number, end: number): boolean {
    const longest = Math.min(end - start, this.#countByLength.length - 1);
    // In each iteration, `hash` is the hash of the key's first `length` bytes.
    for (let length = 0, hash = HASH_SEED; length <= longest; length++) {
      if (this.#countByLength[length] !== 0 && this.#countByHash.has(hash)) return true;
      hash = extendHash(hash, bytes[start + length] ?? 0);
    }
    return false;
  }

  #adjustCounts(range: KeyRange<string>, delta: number): void {
    const length = Math.min(commonPrefixLength(range), PREFIX_BYTES_MAX);
    let hash = HASH_SEED;
    for (let i = 0; i < length; i++) hash = extendHash(hash, range.first.charCodeAt(i));
    const count = (this.#countByHash.get(hash) ?? 0) + delta;
    if (count === 0) this.#countByHash.delete(hash);
    else this.#countByHash.set(hash, count);
    while (this.#countByLength.length <= length) this.#countByLength.push(0);
    this.#countByLength[length] = (this.#countByLength[length] ?? 0) + delta;
  }
}

/**
 * Returns the length of the prefix that all keys of the range `[first, end)` share. The bounds are strings with one
 * character per byte. The result is the length of their common prefix, plus one if `end` has just one more byte and
 * that byte is one higher than in `first`: all keys in [`ab`, `ac`) start with `ab`.
 */
function commonPrefixLength({ first, end }: KeyRange<string>): number {
  let commonLength = 0;
  while (commonLength < first.length && first[commonLength] === end[commonLength]) commonLength++;
  const endIsSuccessor =
    end.length === commonLength + 1 && end.charCodeAt(commonLength) === first.charCodeAt(commonLength) + 1;
  return endIsSuccessor ? commonLength + 1 : commonLength;
}
