import { invariant } from './invariant.js';

/** The minimum ring size, which suffices for an idle group. V8 stores larger typed arrays outside the heap. */
const SLOTS_MIN = 8;

/**
 * The encoded sizes of the entries in the log, stored as prefix sums in a ring buffer, so that the size of any range is
 * a single subtraction.
 *
 * Invariant: for each i in [compacted, last], slot (i % length) holds the total bytes of all entries up to i.
 */
export class EntrySizes {
  #totals = new Float64Array(SLOTS_MIN);
  #compacted: number;
  #last: number;

  constructor(compacted: number) {
    this.#compacted = compacted;
    this.#last = compacted;
  }

  /** Appends the size of the next entry. */
  push(bytes: number): void {
    invariant(
      Number.isSafeInteger(bytes) && bytes > 0,
      'an entry size must be a positive integer: index, bytes',
      this.#last + 1,
      bytes,
    );
    const total = this.#totalAt(this.#last) + bytes;
    // The ring needs a slot for each entry, one for the compacted index, and one for the new entry.
    if (this.#last - this.#compacted + 2 > this.#totals.length) this.#resize(this.#totals.length * 2);
    this.#last += 1;
    this.#totals[this.#last % this.#totals.length] = total;
  }

  truncateAfter(index: number): void {
    this.#last = index;
  }

  compactTo(index: number): void {
    this.#compacted = index;
    const used = this.#last - index + 1;
    // Shrink a ring that is at most 1/8 full, such as one that grew while a follower was unreachable. A quarter of the
    // size leaves it at most half full, which avoids repeated resizing.
    if (this.#totals.length > SLOTS_MIN && used * 8 <= this.#totals.length) this.#resize(this.#totals.length / 4);
  }

  bytesOf(index: number): number {
    return this.between(index - 1, index);
  }

  /** Returns the total size of the entries in (from, to]. */
  between(from: number, to: number): number {
    return this.#totalAt(to) - this.#totalAt(from);
  }

  /**
   * Returns the highest index <= `to` such that the entries in (from, index] fit in `bytesMax`. The range always
   * includes at least one entry, even if that entry is larger.
   */
  lastIndexWithin(from: number, to: number, bytesMax: number): number {
    const limit = this.#totalAt(from) + bytesMax;
    if (this.#totalAt(to) <= limit) return to;
    let low = from + 1;
    let high = to;
    while (low < high) {
      const middle = Math.ceil((low + high) / 2);
      if (this.#totalAt(middle) <= limit) low = middle;
      else high = middle - 1;
    }
    return low;
  }

  /** Returns the lowest index such that the entries after it total at most `bytesMax`. */
  suffixStart(bytesMax: number): number {
    const minTotal = this.#totalAt(this.#last) - bytesMax;
    let low = this.#compacted;
    let high = this.#last;
    while (low < high) {
      const middle = Math.floor((low + high) / 2);
      if (this.#totalAt(middle) >= minTotal) high = middle;
      else low = middle + 1;
    }
    return low;
  }

  #totalAt(index: number): number {
    invariant(
      index >= this.#compacted && index <= this.#last,
      'the index must be in the log: index, compacted, last',
      index,
      this.#compacted,
      this.#last,
    );
    return this.#totals[index % this.#totals.length] as number;
  }

  #resize(length: number): void {
    const totals = new Float64Array(Math.max(length, SLOTS_MIN));
    for (let i = this.#compacted; i <= this.#last; i++) totals[i % totals.length] = this.#totalAt(i);
    this.#totals = totals;
  }
}
