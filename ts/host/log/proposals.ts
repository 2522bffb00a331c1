import { LIMITS } from '../../base/limits.js';
import { putU32 } from '../../proto/integers.js';
import { RECORD_HEADER_BYTES } from '../../storage/index.js';
import { type Buffers, recordBytes, Slab } from './stage.js';

const BATCH_PREFIX_BYTES = 8; // u32 length, u32 zero

/** A record under construction: space for the header, followed by client batches, with one waiter per batch. */
export interface Gathered<W> {
  readonly slab: Slab;
  readonly start: number;
  end: number;
  commands: number;
  readonly waiters: W[];
}

/**
 * Accumulates the batches of all clients into as few records as `entryBytesMax` allows. Each batch is copied once, into
 * a buffer that leaves space for the record header, so the record is submitted to the WAL without another copy.
 *
 * ```text
 * record payload: { u32 length | u32 zero | CommandBatch | zero padding to 8 } …
 * ```
 */
export class Proposals<W> {
  readonly #lone: Slab;
  #gathering: Slab;
  #drained: Slab; // holds the records that `drain` returned in this turn
  #records: Gathered<W>[] = [];

  constructor(buffers: Buffers) {
    this.#lone = new Slab(buffers);
    this.#gathering = new Slab(buffers);
    this.#drained = new Slab(buffers);
  }

  get isEmpty(): boolean {
    return this.#records.length === 0;
  }

  /** The size of the records accumulated so far. */
  get bytes(): number {
    return this.#gathering.fill;
  }

  /** Adds the verified batch `bytes[start, end)`. */
  add(bytes: Uint8Array, start: number, end: number, commands: number, waiter: W): void {
    const length = end - start;
    const padded = BATCH_PREFIX_BYTES + Math.ceil(length / 8) * 8;
    let record = this.#records.at(-1);
    if (record === undefined || record.end - record.start + padded > LIMITS.entryBytesMax) {
      const at = this.#gathering.take(RECORD_HEADER_BYTES);
      record = { slab: this.#gathering, start: at, end: at + RECORD_HEADER_BYTES, commands: 0, waiters: [] };
      this.#records.push(record);
    }
    const at = this.#gathering.take(padded);
    const slab = this.#gathering.bytes;
    putU32(slab, at, length);
    putU32(slab, at + 4, 0);
    slab.set(bytes.subarray(start, end), at + BATCH_PREFIX_BYTES);
    for (let i = at + BATCH_PREFIX_BYTES + length; i < at + padded; i++) slab[i] = 0;
    record.end = at + padded;
    record.commands += commands;
    record.waiters.push(waiter);
  }

  /** Returns a record that has no client batches, for a no-op entry, a configuration or a split. */
  lone(payload: Uint8Array): Gathered<W> {
    const { length } = payload;
    const start = this.#lone.take(recordBytes(length));
    this.#lone.bytes.set(payload, start + RECORD_HEADER_BYTES);
    return { slab: this.#lone, start, end: start + RECORD_HEADER_BYTES + length, commands: 0, waiters: [] };
  }

  /** Removes and returns the accumulated records, in order. May return records only once per turn. */
  drain(): Gathered<W>[] {
    const records = this.#records;
    if (records.length === 0) return records;
    if (this.#drained.fill > 0) throw new Error('proposals were already drained in this turn');
    [this.#gathering, this.#drained] = [this.#drained, this.#gathering];
    this.#records = [];
    return records;
  }

  /** Removes and returns the accumulated records, which will never be proposed. */
  abandon(): Gathered<W>[] {
    const records = this.#records;
    this.#records = [];
    return records;
  }

  /** Releases the buffers of drained and internal records. */
  clear(): void {
    this.#drained.clear();
    this.#lone.clear();
  }
}
