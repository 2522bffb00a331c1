// Generates the values of a benchmark.
import { scramble } from './keys.js';

/** This many leading bytes identify a value. */
const IDENTITY_BYTES = 8;

export interface ValueOptions {
  readonly bytes: number;
  /** The fraction of each value that compression can remove: at least 0, and less than 1. */
  readonly compressibility: number;
  /** A 32-bit integer. */
  readonly seed: number;
}

/**
 * Returns a generator of values that consist of new random bytes followed by zeros. Values of at least 8 bytes differ
 * from each other, also across seeds. The returned buffer is valid until the next call.
 */
export function valueGenerator({ bytes, compressibility, seed }: ValueOptions): () => Uint8Array {
  const randomBytes = Math.max(IDENTITY_BYTES, Math.round(bytes * (1 - compressibility)));
  const randomWords = Math.ceil(randomBytes / 4);
  const words = new Int32Array(Math.max(randomWords, Math.ceil(bytes / 4)));
  const value = new Uint8Array(words.buffer, 0, bytes);
  const seedHash = scramble(seed);
  // The state of Marsaglia's xorshift128. A generator with 32 bits of state would repeat itself after 16 GiB.
  const state = Int32Array.from([1, 2, 3, 4], (i) => scramble(seedHash + i));
  let count = 0;
  return () => {
    // The seed and the count can be recovered from these two words, so no other value starts with them.
    const first = (scramble(count++) + seedHash) | 0;
    words[0] = first;
    words[1] = scramble(first) ^ seedHash;
    let x = state[0] as number;
    let y = state[1] as number;
    let z = state[2] as number;
    let w = state[3] as number;
    for (let i = IDENTITY_BYTES / 4; i < randomWords; i++) {
      const mixed = x ^ (x << 11);
      x = y;
      y = z;
      z = w;
      w ^= (w >>> 19) ^ mixed ^ (mixed >>> 8);
      words[i] = w;
    }
    state[0] = x;
    state[1] = y;
    state[2] = z;
    state[3] = w;
    return value;
  };
}
