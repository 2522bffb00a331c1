// A bounds-checked reader for FlatBuffers tables. It is needed because the generated TypeScript has no verifier.
//
// A buffer starts with the u32 offset of its root table. A table starts with an i32 offset back to its vtable. The
// vtable holds u16 values: its own size, the table's size, and each field's offset in the table (0 if the field is
// absent). A vector or string field is a u32 forward offset to a u32 count, which the elements follow.

import type { OwnedBytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import { i32At, putU64, u16At, u32At } from './integers.js';

const STRICT_UTF8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Returns the error for a frame that violates docs/internals/protocol.md. */
export function malformed(reason: string): EraftError {
  return new EraftError('ERAFT_BAD_REQUEST', `malformed frame: ${reason}`);
}

/** The location of a vector's elements: the byte offset of the first one, and their number. */
export interface Span {
  readonly start: number;
  readonly count: number;
}

const EMPTY_SPAN: Span = { start: 0, count: 0 };

/**
 * Reads the fields of one table by their slots, which the generated `slots.ts` of each schema names.
 * Every access is checked against the bounds of the table and the buffer.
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
  constructor(bytes: Uint8Array, referenceOffset = 0) {
    this.bytes = bytes;
    const end = bytes.length;
    if (end < 8) throw malformed('too short for a FlatBuffers table');
    const table = referenceOffset + u32At(this.bytes, referenceOffset);
    if (table < referenceOffset + 4 || table > end - 4) throw malformed('the table offset is out of bounds');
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
  #fieldOffset(slot: number, size: number): number {
    const entry = 4 + 2 * slot;
    if (entry + 2 > this.#vtableBytes) return 0;
    const offset = u16At(this.bytes, this.#vtable + entry);
    if (offset === 0) return 0;
    if (offset < 4 || offset + size > this.#tableBytes) throw malformed('a field extends past the end of its table');
    return this.#table + offset;
  }

  has(slot: number): boolean {
    return this.#fieldOffset(slot, 1) !== 0;
  }

  /** Reads a field that may be absent, with one of the methods below. */
  optional<M extends 'u32' | 'u64' | 'hex'>(method: M, slot: number): ReturnType<TableReader[M]> | undefined {
    return this.has(slot) ? (this[method](slot) as ReturnType<TableReader[M]>) : undefined;
  }

  optionalString(slot: number, bytesMax: number): string | undefined {
    return this.has(slot) ? this.string(slot, bytesMax) : undefined;
  }

  /** Returns a reader for a nested table, or undefined if it is absent. */
  table(slot: number): TableReader | undefined {
    const position = this.#fieldOffset(slot, 4);
    return position === 0 ? undefined : new TableReader(this.bytes, position);
  }

  /** @param defaultValue - The field's default in the schema. */
  u8(slot: number, defaultValue = 0): number {
    const position = this.#fieldOffset(slot, 1);
    return position === 0 ? defaultValue : (this.bytes[position] ?? 0);
  }

  bool(slot: number): boolean {
    return this.u8(slot) !== 0;
  }

  u16(slot: number): number {
    const position = this.#fieldOffset(slot, 2);
    return position === 0 ? 0 : u16At(this.bytes, position);
  }

  u32(slot: number, defaultValue = 0): number {
    const position = this.#fieldOffset(slot, 4);
    return position === 0 ? defaultValue : u32At(this.bytes, position);
  }

  /** Overwrites a field, which must be present. */
  setU64(slot: number, value: number): void {
    const position = this.#fieldOffset(slot, 8);
    if (position === 0) throw malformed(`field ${slot} is absent`);
    putU64(this.bytes, position, value);
  }

  u64(slot: number): number {
    const position = this.#fieldOffset(slot, 8);
    return position === 0 ? 0 : readU64(this.bytes, position);
  }

  /** Reads a 64-bit field as two 32-bit halves, for bit sets that may exceed the safe integers. */
  u64Halves(slot: number): readonly [low: number, high: number] {
    const position = this.#fieldOffset(slot, 8);
    return position === 0 ? [0, 0] : [u32At(this.bytes, position), u32At(this.bytes, position + 4)];
  }

  /** Reads a 64-bit id as 16 hex digits. */
  hex(slot: number): string {
    const [low, high] = this.u64Halves(slot);
    return (BigInt(high) * BigInt(2 ** 32) + BigInt(low)).toString(16).padStart(16, '0');
  }

  /** Locates a vector whose elements have `size` bytes each, and checks that it lies within the buffer. */
  vector(slot: number, size: number): Span {
    const position = this.#fieldOffset(slot, 4);
    if (position === 0) return EMPTY_SPAN;
    const vectorOffset = position + u32At(this.bytes, position);
    if (vectorOffset <= position || vectorOffset > this.bytes.length - 4)
      throw malformed('the vector offset is out of bounds');
    const count = u32At(this.bytes, vectorOffset);
    if (count * size > this.bytes.length - vectorOffset - 4)
      throw malformed('a vector extends past the end of the frame');
    return { start: vectorOffset + 4, count };
  }

  /** Returns a vector of bytes without copying it. */
  byteVector(slot: number): Uint8Array {
    const { start, count } = this.vector(slot, 1);
    return this.bytes.subarray(start, start + count);
  }

  /** Reads a UTF-8 string, and rejects it if it is longer than `bytesMax`. */
  string(slot: number, bytesMax: number): string {
    const { start, count } = this.vector(slot, 1);
    if (count > bytesMax) throw malformed(`a string has ${count} bytes; the limit is ${bytesMax}`);
    try {
      return STRICT_UTF8.decode(this.bytes.subarray(start, start + count));
    } catch {
      throw malformed('a string is not valid UTF-8');
    }
  }
}

/** @throws ERAFT_BAD_REQUEST if the value is 2^53 or more, which no eraft counter reaches. */
export function readU64(bytes: Uint8Array, position: number): number {
  const value = u32At(bytes, position) + u32At(bytes, position + 4) * 2 ** 32;
  if (value > Number.MAX_SAFE_INTEGER) throw malformed('an integer exceeds the safe range of 2^53 - 1');
  return value;
}

/** @throws ERAFT_BAD_REQUEST if the value is not a safe integer. */
export function readI64(bytes: Uint8Array, position: number): number {
  const value = u32At(bytes, position) + i32At(bytes, position + 4) * 2 ** 32;
  if (!Number.isSafeInteger(value)) throw malformed('an integer exceeds the safe range of 2^53 - 1');
  return value;
}

/** Writes a safe integer, which may be negative, as 64-bit two's complement. */
export function writeI64(view: DataView, position: number, value: number): void {
  const high = Math.floor(value / 2 ** 32);
  view.setUint32(position, value - high * 2 ** 32, true);
  view.setInt32(position + 4, high, true);
}

/** Copies `length` bytes into a plain Uint8Array that owns its memory, even if `bytes` is a Buffer. */
export function copySlice(bytes: Uint8Array, start: number, length: number): OwnedBytes {
  if (length === 0) return new Uint8Array(0);
  // The copying constructor does not zero the new buffer first.
  return new Uint8Array(new Uint8Array(bytes.buffer, bytes.byteOffset + start, length));
}
