// Converts optional values to the arguments with which the generated FlatBuffers builders omit a field.
import type { Builder, Offset } from 'flatbuffers';

/** Returns the offset of the string, vector or table that `create` builds from `value`. */
export function optionalOffset<T>(value: T | undefined, create: (value: T) => Offset): Offset {
  return value === undefined ? 0 : create(value);
}

export function optionalString(builder: Builder, text: string | undefined): Offset {
  return optionalOffset(text, (value) => builder.createString(value));
}

/** Converts a number, or an id in hex digits, for a `ulong = null` field. */
export function optionalU64(value: number | string | null | undefined): bigint | null {
  if (value === undefined || value === null) return null;
  return BigInt(typeof value === 'string' ? `0x${value}` : value);
}
