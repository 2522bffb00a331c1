// Reads the entries of a ReadResult or a ScanPage in one pass.

import type { OwnBytes } from '../base/bytes.js';
import { Copies } from './copies.js';
import { u32At } from './integers.js';
import { malformed, readU64, type Span, type TableReader } from './table.js';

const ENTRY_BYTES = 16;
const PRESENT = 0x8000_0000;
const LEFT_OUT = 0x4000_0000;
const KEY_LENGTH = 0x3fff_ffff;

/**
 * A cursor over entries, which the constructor validates. Call `next()` before reading the fields of an entry. Returned
 * keys and values are copies, and small ones share a buffer (see `SliceCopier`).
 */
export class EntryReader {
  readonly count: number;
  readonly #table: TableReader;
  readonly #entries: Span;
  readonly #copies: Copies;
  #next = 0;
  #word = 0;
  #valueBytes = 0;
  #keyAt: number;
  #dataAt: number;
  /** True if at least one value was omitted because the response would have been too large. */
  leavesOut = false;

  /**
   * @param slot - The table slot of the entry vector. The data vector is in the next slot.
   * @param hasKeys - True for a scan page, whose entries include their keys.
   * @throws ERAFT_BAD_REQUEST
   */
  constructor(table: TableReader, slot: number, keys: boolean) {
    this.#table = table;
    this.#entries = table.vector(slot, ENTRY_BYTES);
    this.count = this.#entries.count;
    const data = table.vector(slot + 1, 1);
    this.#dataAt = data.start;
    this.#keyAt = data.start;
    this.#check(data.count, keys);
    this.#copies = new Copies(table.bytes, data.start + data.count);
  }

  #check(dataBytes: number, keys: boolean): void {
    const body = this.#table.bytes;
    let bytes = 0;
    for (let i = 0; i < this.count; i++) {
      const at = this.#entries.start + i * ENTRY_BYTES;
      const valueBytes = u32At(body, at);
      const word = u32At(body, at + 4);
      const present = (word & PRESENT) !== 0;
      const keyBytes = word & KEY_LENGTH;
      if (!present && (word !== 0 || valueBytes !== 0)) throw malformed('an absent entry has flags or a nonzero length');
      if (keys ? !present || keyBytes === 0 || (word & LEFT_OUT) !== 0 : keyBytes !== 0) throw malformed('invalid entry header');
      if ((word & LEFT_OUT) === 0) bytes += valueBytes;
      else this.leavesOut = true;
      bytes += keyBytes;
      readU64(body, at + 8);
    }
    if (bytes !== dataBytes) throw malformed('the entry lengths do not match the data length');
  }

  /** Advances to the next entry. Returns false if there is none. */
  next(): boolean {
    if (this.#next === this.count) return false;
    const at = this.#entries.start + this.#next * ENTRY_BYTES;
    this.#word = u32At(this.#table.bytes, at + 4);
    this.#valueBytes = u32At(this.#table.bytes, at);
    this.#keyAt = this.#dataAt;
    this.#dataAt += this.keyBytes + (this.leftOut ? 0 : this.#valueBytes);
    this.#next++;
    return true;
  }

  /** The number of entries consumed so far, including the current one. */
  get position(): number {
    return this.#next;
  }

  skip(count: number): void {
    for (let i = 0; i < count; i++) this.next();
  }

  /**
   * Returns the total value size of the next `count` entries if any of their values was omitted, and zero otherwise.
   * Does not advance the cursor.
   */
  peekLeftOut(count: number): number {
    let bytes = 0;
    let missing = false;
    for (let i = this.#next; i < this.#next + count && i < this.count; i++) {
      const at = this.#entries.start + i * ENTRY_BYTES;
      bytes += u32At(this.#table.bytes, at);
      missing ||= (u32At(this.#table.bytes, at + 4) & LEFT_OUT) !== 0;
    }
    return missing ? Math.max(bytes, 1) : 0;
  }

  get present(): boolean {
    return (this.#word & PRESENT) !== 0;
  }

  /** True if the value was omitted because the response would have been too large. */
  get leftOut(): boolean {
    return (this.#word & LEFT_OUT) !== 0;
  }

  get keyBytes(): number {
    return this.#word & KEY_LENGTH;
  }

  get valueBytes(): number {
    return this.#valueBytes;
  }

  get revision(): number {
    return readU64(this.#table.bytes, this.#entries.start + (this.#next - 1) * ENTRY_BYTES + 8);
  }

  copyKey(): OwnBytes {
    return this.#copies.take(this.#keyAt, this.keyBytes);
  }

  copyValue(): OwnBytes {
    return this.#copies.take(this.#keyAt + this.keyBytes, this.leftOut ? 0 : this.#valueBytes);
  }
}
