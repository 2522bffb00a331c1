// A hash map for short-lived, per-request entries that avoids the garbage-collection cost of `Map`.
//
// V8's Map reallocates its table every few deletions, and the discarded table still references its values. A long-lived
// Map allocates these tables in the old generation, so every request that was in one survives, with its promises and
// buffers, until the next full collection. In a busy client, that affected a quarter of all allocations and caused
// pauses of 10 ms.
import { randomInt } from 'node:crypto';

const SLOTS_MIN = 8;
/** A table of up to this size never shrinks, because load comes in bursts. */
const SHRINK_ABOVE_SLOTS = 1024;
/** Clients choose their request ids, so the hash is salted to prevent deliberate collisions. It affects only speed. */
const SALT = randomInt(2 ** 32) | 0;

/**
 * A map with integer keys that remembers insertion order. It uses linear probing, and allocates only when it resizes.
 */
export class NumberMap<V extends NonNullable<unknown>> {
  /** Two numbers per slot: the key, and its insertion order. */
  #keysAndOrder: number[] = [];
  #values: (V | undefined)[] = [];
  #size = 0;
  #insertCount = 0;

  constructor() {
    this.clear();
  }

  get size(): number {
    return this.#size;
  }

  get(key: number): V | undefined {
    return this.#values[this.#slotOf(key)];
  }

  has(key: number): boolean {
    return this.get(key) !== undefined;
  }

  /** Sets the value of `key`. Unlike `Map.set`, replacing a value moves the key to the end of the insertion order. */
  add(key: number, value: V): void {
    if (2 * this.#size >= this.#values.length) this.#resize(2 * this.#values.length);
    const slot = this.#slotOf(key);
    if (this.#values[slot] === undefined) this.#size++;
    this.#writeSlot(slot, key, this.#insertCount++, value);
  }

  /** Removes `key`, and returns its value or undefined if it was absent. */
  remove(key: number): V | undefined {
    const slot = this.#slotOf(key);
    const value = this.#values[slot];
    if (value === undefined) return undefined;
    this.#deleteSlot(slot);
    this.#size--;
    if (this.#values.length > SHRINK_ABOVE_SLOTS && 8 * this.#size < this.#values.length)
      this.#resize(this.#values.length / 2);
    return value;
  }

  /** Returns the keys whose values satisfy `predicate`, in no particular order. */
  keysWhere(predicate: (value: V) => boolean): number[] {
    const keys: number[] = [];
    this.#values.forEach((value, slot) => {
      if (value !== undefined && predicate(value)) keys.push(this.#keyAt(slot));
    });
    return keys;
  }

  /** Returns a copy of the entries in insertion order. This sorts, so avoid it on hot paths. */
  entries(): [key: number, value: V][] {
    const slots = [...this.#values.keys()].filter((slot) => this.#values[slot] !== undefined);
    slots.sort((a, b) => this.#orderAt(a) - this.#orderAt(b));
    return slots.map((slot) => [this.#keyAt(slot), this.#values[slot] as V]);
  }

  clear(): void {
    this.#size = 0;
    this.#values = [];
    this.#resize(SLOTS_MIN);
  }

  /** Returns the slot that holds `key`, or the free slot in which it belongs. The table is at most half full. */
  #slotOf(key: number): number {
    const mask = this.#values.length - 1;
    let slot = hashSlot(key, mask);
    while (this.#values[slot] !== undefined && this.#keyAt(slot) !== key) slot = (slot + 1) & mask;
    return slot;
  }

  /** Frees a slot with backward-shift deletion: later entries move into the gap if their probe sequence crosses it. */
  #deleteSlot(slot: number): void {
    const mask = this.#values.length - 1;
    let gap = slot;
    for (let probe = (gap + 1) & mask; this.#values[probe] !== undefined; probe = (probe + 1) & mask) {
      const key = this.#keyAt(probe);
      if (((probe - hashSlot(key, mask)) & mask) < ((probe - gap) & mask)) continue;
      this.#writeSlot(gap, key, this.#orderAt(probe), this.#values[probe]);
      gap = probe;
    }
    this.#values[gap] = undefined;
  }

  #resize(slots: number): void {
    const keysAndOrder = this.#keysAndOrder;
    const values = this.#values;
    this.#keysAndOrder = new Array<number>(2 * slots).fill(0);
    this.#values = new Array<V | undefined>(slots).fill(undefined);
    values.forEach((value, slot) => {
      const key = keysAndOrder[2 * slot] as number;
      if (value !== undefined) this.#writeSlot(this.#slotOf(key), key, keysAndOrder[2 * slot + 1] as number, value);
    });
  }

  #writeSlot(slot: number, key: number, order: number, value: V | undefined): void {
    this.#keysAndOrder[2 * slot] = key;
    this.#keysAndOrder[2 * slot + 1] = order;
    this.#values[slot] = value;
  }

  #keyAt(slot: number): number {
    return this.#keysAndOrder[2 * slot] as number;
  }

  #orderAt(slot: number): number {
    return this.#keysAndOrder[2 * slot + 1] as number;
  }
}

/** Returns the first slot to probe for `key`. The constants are from MurmurHash3's finalizer. */
function hashSlot(key: number, mask: number): number {
  const salted = key ^ SALT;
  const mixed = Math.imul(salted ^ (salted >>> 16), 0x85eb_ca6b);
  return Math.imul(mixed ^ (mixed >>> 13), 0xc2b2_ae35) >>> Math.clz32(mask);
}
