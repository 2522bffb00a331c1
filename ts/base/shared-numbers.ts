// Numbers in shared memory, for the counts and limits that cover all threads of a node.

/** Converts between a number and its bits, because `Atomics` accepts only integers. */
const FLOAT = new Float64Array(1);
const BITS = new BigInt64Array(FLOAT.buffer);

/** A number that any thread can read and change, without a lock. It starts at zero. */
export class SharedNumber {
  readonly #cell: BigInt64Array;

  constructor(memory = new SharedArrayBuffer(BITS.BYTES_PER_ELEMENT), index = 0) {
    this.#cell = new BigInt64Array(memory, index * BITS.BYTES_PER_ELEMENT, 1);
  }

  get value(): number {
    BITS[0] = Atomics.load(this.#cell, 0);
    return FLOAT[0] as number;
  }

  /** Replaces the value atomically, and returns the new one. `change` is called again if another thread was faster. */
  update(change: (value: number) => number): number {
    for (;;) {
      const bits = Atomics.load(this.#cell, 0);
      BITS[0] = bits;
      const value = change(FLOAT[0] as number);
      FLOAT[0] = value;
      if (Atomics.compareExchange(this.#cell, 0, bits, BITS[0]) === bits) return value;
    }
  }

  /** Returns the new value. */
  add(delta: number): number {
    return this.update((value) => value + delta);
  }
}

/** Another thread gets the same numbers by passing `memory` to `sharedNumbers`. */
export type SharedNumbers<Name extends string> = Readonly<Record<Name, SharedNumber> & { memory: SharedArrayBuffer }>;

export function sharedNumbers<Name extends string>(
  names: readonly Name[],
  memory = new SharedArrayBuffer(names.length * BITS.BYTES_PER_ELEMENT),
): SharedNumbers<Name> {
  const numbers = Object.fromEntries(names.map((name, i) => [name, new SharedNumber(memory, i)]));
  return { ...(numbers as Record<Name, SharedNumber>), memory };
}
