// Generates the keys of a benchmark. The same seed produces the same sequence.
import { type Distribution, isYcsb, type WorkloadName } from './plan.js';

const ASCII_ZERO = 0x30;
/** The skew of the Zipf distribution, as in YCSB. */
const ZIPF_THETA = 0.99;
/** YCSB draws a rank from this many items and hashes it to a key, so the skew does not depend on the key count. */
const SCRAMBLED_ZIPF_ITEMS = 1e10;
const ZETA_EXACT_TERMS = 16;

/** Sums 1 / rank ** theta up to `count`. An integral replaces the later terms, with an error below 0.01%. */
function zetaOf(count: number): number {
  const exactTerms = Math.min(count, ZETA_EXACT_TERMS);
  const integralTo = (rank: number): number => (rank + 0.5) ** (1 - ZIPF_THETA) / (1 - ZIPF_THETA);
  let sum = integralTo(count) - integralTo(exactTerms);
  for (let rank = 1; rank <= exactTerms; rank++) sum += 1 / rank ** ZIPF_THETA;
  return sum;
}

/** The finalizer of MurmurHash3. It permutes the 32-bit integers, so distinct indexes never share a key. */
export function scramble(index: number): number {
  let hash = index + 1; // zero would map to itself
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}

/**
 * Returns a generator of Zipf-distributed ranks in [0, count), where rank 0 is the most frequent. This is YCSB's
 * algorithm, and the variables are named as in its source: Gray et al., Quickly Generating Billion-Record Synthetic
 * Databases, SIGMOD 1994.
 */
function zipf(count: number, random: () => number): () => number {
  const zeta = zetaOf(count);
  const zetaOfTwo = 1 + 0.5 ** ZIPF_THETA;
  const alpha = 1 / (1 - ZIPF_THETA);
  const eta = (1 - (2 / count) ** (1 - ZIPF_THETA)) / (1 - zetaOfTwo / zeta);
  return () => {
    const u = random();
    if (u * zeta < 1) return 0;
    if (u * zeta < zetaOfTwo) return Math.min(1, count - 1);
    return Math.min(count - 1, Math.floor(count * (eta * u - eta + 1) ** alpha));
  };
}

/** Like `zipf`, but the newest key is the most frequent, and the number of keys may grow. */
function latest(currentCount: () => number, random: () => number): () => number {
  let count = currentCount();
  let nextRank = zipf(count, random);
  return () => {
    if (count !== currentCount()) {
      count = currentCount();
      nextRank = zipf(count, random);
    }
    return count - 1 - nextRank();
  };
}

/** Like `zipf`, but the frequent keys are scattered. */
function scrambledZipf(count: number, random: () => number): () => number {
  const nextRank = zipf(SCRAMBLED_ZIPF_ITEMS, random);
  return () => scramble(nextRank()) % count;
}

/** Returns a generator of key indexes in [0, count). Only `latest` also draws inserted keys, up to `currentCount`. */
export function keyIndexGenerator(
  distribution: Distribution,
  count: number,
  random: () => number,
  currentCount = () => count,
): () => number {
  if (distribution === 'latest') return latest(currentCount, random);
  if (distribution === 'scrambled-zipf') return scrambledZipf(count, random);
  if (distribution === 'zipf') return zipf(count, random);
  if (distribution === 'uniform') return () => Math.floor(random() * count);
  let next = 0;
  return () => {
    const index = next;
    next = (next + 1) % count;
    return index;
  };
}

/**
 * Returns the function that maps an index to the number in its key. YCSB hashes the index, so that inserts land all
 * over the key space instead of at its end.
 */
export function keyNumbering(workload: WorkloadName): (index: number) => number {
  return isYcsb(workload) ? scramble : (index) => index;
}

/** Returns the index as a zero-padded decimal key of exactly `keyLength` bytes, so keys sort in index order. */
export const keyAt = (index: number, keyLength: number): string => String(index).padStart(keyLength, '0');

/**
 * Encodes the same keys as `keyAt` into one reused buffer. This is safe because the client copies a key before its call
 * returns.
 */
export class KeyBuffer {
  readonly #bytes: Uint8Array;
  /** The number of digits of the previous index. All bytes before those digits are padding. */
  #digits = 0;

  /** @param prefix - Precedes the `keyLength` bytes of each key. */
  constructor(keyLength: number, prefix: Uint8Array = new Uint8Array(0)) {
    this.#bytes = new Uint8Array(prefix.length + keyLength).fill(ASCII_ZERO);
    this.#bytes.set(prefix);
  }

  /** The returned buffer is valid until the next call. */
  encode(index: number): Uint8Array {
    const bytes = this.#bytes;
    let offset = bytes.length;
    for (let remaining = index; remaining > 0; remaining = Math.floor(remaining / 10))
      bytes[--offset] = ASCII_ZERO + (remaining % 10);
    const digits = bytes.length - offset;
    if (digits < this.#digits) bytes.fill(ASCII_ZERO, bytes.length - this.#digits, offset);
    this.#digits = digits;
    return bytes;
  }
}
