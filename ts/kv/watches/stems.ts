// A filter that rules out, in one pass over a key, that any of a set of ranges contains it. Each range is represented
// by a hash of the prefix that all its keys share. For a watch on a prefix or a single key, that is the prefix or the
// key itself. The cost of a lookup does not depend on the number of ranges.
import type { Ranged } from './range-index.js';

/** Longer prefixes are truncated. */
const STEM_BYTES_MAX = 128;

export class Stems {
  /** The number of ranges for each prefix hash, and below for each prefix length. */
  readonly #byHash = new Map<number, number>();
  readonly #byLength: number[] = [];

  add(range: Ranged): void {
    this.#count(range, 1);
  }

  delete(range: Ranged): void {
    this.#count(range, -1);
  }

  /** Returns false if no range contains the key in `bytes[start, end)`. May return false positives. */
  mayHave(bytes: Uint8Array, start: number, end: number): boolean {
    const longest = Math.min(end - start, this.#byLength.length - 1);
    for (let length = 0, hash = 0; length <= longest; hash = hashed(hash, bytes[start + length++] ?? 0)) {
      if (this.#byLength[length] !== 0 && this.#byHash.has(hash)) return true;
    }
    return false;
  }

  #count(range: Ranged, step: number): void {
    const length = Math.min(stemLength(range), STEM_BYTES_MAX);
    let hash = 0;
    for (let i = 0; i < length; i++) hash = hashed(hash, range.first.charCodeAt(i));
    const count = (this.#byHash.get(hash) ?? 0) + step;
    if (count === 0) this.#byHash.delete(hash);
    else this.#byHash.set(hash, count);
    while (this.#byLength.length <= length) this.#byLength.push(0);
    this.#byLength[length] = (this.#byLength[length] ?? 0) + step;
  }
}

/**
 * Returns the length of the prefix that all keys of the range share. That is the common prefix of the bounds, plus one
 * byte if the range is like [`ab`, `ac`).
 */
function stemLength({ first, end }: Ranged): number {
  let same = 0;
  while (same < first.length && first[same] === end[same]) same++;
  const endsBehind = end.length === same + 1 && end.charCodeAt(same) === first.charCodeAt(same) + 1;
  return endsBehind ? same + 1 : same;
}

/** Adds one byte to a rolling hash. The result has 30 bits, so V8 stores it without an allocation. */
function hashed(hash: number, byte: number): number {
  return Math.imul(hash + byte + 1, 0x2c1b_3c6d) & 0x3fff_ffff;
}
