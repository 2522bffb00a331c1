// A bounds-checked reader for FlatBuffers tables. It is needed because the generated TypeScript has no verifier.
//
// A buffer starts with the u32 offset of its root table. A table starts with an i32 offset back to its vtable. The
// vtable holds u16 values: its own size, the table's size, and each field's offset in the table (0 if the field is
// absent). A vector or string field is a u32 forward offset to a u32 count, which the elements follow.

import type { OwnBytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import { i32At, u16At, u32At } from './integers.js';

const TWO_32 = 0x1_0000_0000;
const STRICT_TEXT = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Returns the error for a frame that violates docs/protocol.md. */
export function malformed(what: string): EraftError {
  return new EraftError('ERAFT_BAD_REQUEST', `malformed frame: ${what}`);
}

/** The location of a vector's elements: the byte offset of the first one, and their number. */
export interface Span {
  readonly start: number;
  readonly count: number;
}

const NOTHING: Span = { start: 0, count: 0 };

/**
 * Reads the fields of one table by slot number. Every access is checked against the bounds of the table and the buffer.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export class TableReader {
  readonly bytes: Uint8Array;
  readonly #table: number;
  readonly #tableBytes: number;
  readonly #vtable: number;
  readonly #vtableBytes: number;

  /**
   * @param referenceOffset - The position of the u32 offset that points to the table: zero for the root table, or the
   *   position of a vector element.
   */
  constructor(bytes: Uint8Array, from = 0) {
    this.bytes = bytes;
    const end = bytes.length;
    if (end < 8) throw malformed('too short for a FlatBuffers table');
    const table = from + u32At(this.bytes, from);
    if (table < from + 4 || table > end - 4) throw malformed('the table offset is out of bounds');
    const vtable = table - i32At(this.bytes, table);
    if (vtable < 0 || vtable > end - 4) throw malformed('the vtable offset is out of bounds');
    this.#vtableBytes = u16At(this.bytes, vtable);
    this.#tableBytes = u16At(this.bytes, vtable + 2);
    if (this.#vtableBytes < 4 || this.#vtableBytes % 2 !== 0 || vtable + this.#vtableBytes > end) {
      throw malformed('invalid vtable size');
    }
    if (this.#tableBytes < 4 || table + this.#tableBytes > end) throw malformed('invalid table size');
    this.#table = table;
    this.#vtable = vtable;
  }

  /** Returns the position of field `slot` in the buffer, or zero if the field is absent. Slots count from 0. */
  #field(slot: number, size: number): number {
    const entry = 4 + 2 * slot;
    if (entry + 2 > this.#vtableBytes) return 0;
    const offset = u16At(this.bytes, this.#vtable + entry);
    if (offset === 0) return 0;
    if (offset < 4 || offset + size > this.#tableBytes) throw malformed('a field extends past the end of its table');
    return this.#table + offset;
  }

  /** @param defaultValue - The field's default in the schema. */
  u8(slot: number, absent = 0): number {
    const at = this.#field(slot, 1);
    return at === 0 ? absent : (this.bytes[at] ?? 0);
  }

  bool(slot: number): boolean {
    return this.u8(slot) !== 0;
  }

  u16(slot: number): number {
    const at = this.#field(slot, 2);
    return at === 0 ? 0 : u16At(this.bytes, at);
  }

  u32(slot: number, absent = 0): number {
    const at = this.#field(slot, 4);
    return at === 0 ? absent : u32At(this.bytes, at);
  }

  u64(slot: number): number {
    const at = this.#field(slot, 8);
    return at === 0 ? 0 : readU64(this.bytes, at);
  }

  /** Reads a 64-bit field as two 32-bit halves, for bit sets that may exceed the safe integers. */
  u64Halves(slot: number): readonly [low: number, high: number] {
    const at = this.#field(slot, 8);
    return at === 0 ? [0, 0] : [u32At(this.bytes, at), u32At(this.bytes, at + 4)];
  }

  /** Reads a 64-bit id as 16 hex digits. */
  hex(slot: number): string {
    const [low, high] = this.u64Halves(slot);
    return (BigInt(high) * BigInt(TWO_32) + BigInt(low)).toString(16).padStart(16, '0');
  }

  /** Locates a vector whose elements have `size` bytes each, and checks that it lies within the buffer. */
  vector(slot: number, size: number): Span {
    const at = this.#field(slot, 4);
    if (at === 0) return NOTHING;
    const place = at + u32At(this.bytes, at);
    if (place <= at || place > this.bytes.length - 4) throw malformed('the vector offset is out of bounds');
    const count = u32At(this.bytes, place);
    if (count * size > this.bytes.length - place - 4) throw malformed('a vector extends past the end of the frame');
    return { start: place + 4, count };
  }

  /** Reads a UTF-8 string, and rejects it if it is longer than `bytesMax`. */
  string(slot: number, bytesMax: number): string {
    const { start, count } = this.vector(slot, 1);
    if (count > bytesMax) throw malformed(`a string has ${count} bytes; the limit is ${bytesMax}`);
    try {
      return STRICT_TEXT.decode(this.bytes.subarray(start, start + count));
    } catch {
      throw malformed('a string is not valid UTF-8');
    }
  }
}

/** @throws ERAFT_BAD_REQUEST if the value is 2^53 or more, which no eraft counter reaches. */
export function readU64(bytes: Uint8Array, at: number): number {
  const value = u32At(bytes, at) + u32At(bytes, at + 4) * TWO_32;
  if (value > Number.MAX_SAFE_INTEGER) throw malformed('an integer exceeds the safe range of 2^53 - 1');
  return value;
}

/** @throws ERAFT_BAD_REQUEST if the value is not a safe integer. */
export function readI64(bytes: Uint8Array, at: number): number {
  const value = u32At(bytes, at) + i32At(bytes, at + 4) * TWO_32;
  if (!Number.isSafeInteger(value)) throw malformed('an integer exceeds the safe range of 2^53 - 1');
  return value;
}

/** Writes a safe integer, which may be negative, as 64-bit two's complement. */
export function writeI64(view: DataView, at: number, value: number): void {
  const high = Math.floor(value / TWO_32);
  view.setUint32(at, value - high * TWO_32, true);
  view.setInt32(at + 4, high, true);
}

/** Copies `length` bytes into a plain Uint8Array that owns its memory, even if `bytes` is a Buffer. */
export function copyOf(bytes: Uint8Array, start: number, length: number): OwnBytes {
  const copy = new Uint8Array(length);
  if (length > 0) copy.set(new Uint8Array(bytes.buffer, bytes.byteOffset + start, length));
  return copy;
}
