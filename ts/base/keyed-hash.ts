// Hashing for tables whose keys a client can choose.
//
// V8 seeds the hash of most strings, so a `Map` with such keys is safe. It does not seed the hash of a number, of a
// string that spells an integer, or of a string with more than 16,383 characters. A client can compute such keys that
// share a bucket, and so make each lookup walk all of them.

/** The secret initial value of a hash. It is not injected, because it affects only speed. */
export const HASH_SEED = Math.floor(Math.random() * 2 ** 30);
const MULTIPLIER = Math.floor(Math.random() * 2 ** 32) | 0x4000_0001;

/** Adds one byte to a hash. The result has 30 bits, so V8 stores it without an allocation. */
export function extendHash(hash: number, byte: number): number {
  const mixed = Math.imul(hash + byte + 1, MULTIPLIER);
  return (mixed ^ (mixed >>> 15)) & 0x3fff_ffff;
}

/** A `Map` that stays fast whichever keys of up to 16,000 characters, or numbers, a client chooses. */
export class KeyedMap<K extends string | number, V> {
  /** The prefix makes V8 use its seeded hash. */
  readonly #entries = new Map<`:${string}`, readonly [K, V]>();

  get size(): number {
    return this.#entries.size;
  }

  has(key: K): boolean {
    return this.#entries.has(`:${key}`);
  }

  get(key: K): V | undefined {
    return this.#entries.get(`:${key}`)?.[1];
  }

  set(key: K, value: V): void {
    this.#entries.set(`:${key}`, [key, value]);
  }

  delete(key: K): boolean {
    return this.#entries.delete(`:${key}`);
  }

  clear(): void {
    this.#entries.clear();
  }

  /** Returns a copy of the keys, in insertion order. */
  keys(): K[] {
    return [...this.#entries.values()].map(([key]) => key);
  }

  [Symbol.iterator](): IterableIterator<readonly [K, V]> {
    return this.#entries.values();
  }
}
