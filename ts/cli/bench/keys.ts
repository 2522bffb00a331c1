// Generates the keys and values of a benchmark. The same seed produces the same sequence.
import type { BenchPlan, Distribution } from './plan.js';

const ASCII_ZERO = 0x30;
const ZIPF_THETA = 0.99;

/**
 * Returns a generator of Zipf-distributed ranks in [0, count), where rank 0 is the most frequent. This is YCSB's
 * algorithm, and the variables are named as in its source: Gray et al., Quickly Generating Billion-Record Synthetic
 * Databases, SIGMOD 1994.
 */
function zipf(count: number, random: () => number): () => number {
  let zeta = 0;
  for (let rank = 1; rank <= count; rank++) zeta += 1 / rank ** ZIPF_THETA;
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

/** Returns a generator of key indexes in [0, count). */
export function keyIndexGenerator(distribution: Distribution, count: number, random: () => number): () => number {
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
 * With `spread`, keys cycle through these first characters. A store that is split into key ranges (shards) by the first
 * character then receives equal load on each range.
 */
const SPREAD_PREFIXES = '0123456789abcdefghijklmnopqrstuvwxyz';

/**
 * Returns the index as a zero-padded decimal key of exactly `keyLength` bytes, so keys sort in index order. With
 * `spread`, the first character is replaced by one of `SPREAD_PREFIXES`.
 */
export function keyAt(index: number, keyLength: number, spread = false): string {
  const key = String(index).padStart(keyLength, '0');
  return spread ? `${SPREAD_PREFIXES[index % SPREAD_PREFIXES.length]}${key.slice(1)}` : key;
}

/**
 * Encodes the same keys as `keyAt` into one reused buffer. This is safe because the client copies a key before its call
 * returns.
 */
export class KeyBuffer {
  readonly #bytes: Uint8Array;
  readonly #spread: boolean;
  /** The number of digits of the previous index. All bytes before those digits are padding. */
  #digits = 0;

  constructor(keyLength: number, spread = false) {
    this.#bytes = new Uint8Array(keyLength).fill(ASCII_ZERO);
    this.#spread = spread;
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
    if (this.#spread) bytes[0] = SPREAD_PREFIXES.charCodeAt(index % SPREAD_PREFIXES.length);
    return bytes;
  }
}

/**
 * Returns an incompressible value. Callers create it once, so that generating values does not affect the measurement.
 */
export function randomValue(plan: BenchPlan, random: () => number): Uint8Array {
  return Uint8Array.from({ length: plan.valueBytes }, () => Math.floor(random() * 256));
}
