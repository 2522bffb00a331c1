// Reads and writes little-endian integers without a DataView, which costs more to create than a small frame costs to
// decode. The caller must check bounds.

export function u16At(bytes: Uint8Array, offset: number): number {
  return (bytes[offset] ?? 0) | ((bytes[offset + 1] ?? 0) << 8);
}

export function i32At(bytes: Uint8Array, offset: number): number {
  return (
    (bytes[offset] ?? 0) |
    ((bytes[offset + 1] ?? 0) << 8) |
    ((bytes[offset + 2] ?? 0) << 16) |
    ((bytes[offset + 3] ?? 0) << 24)
  );
}

export function u32At(bytes: Uint8Array, offset: number): number {
  return i32At(bytes, offset) >>> 0;
}

export function putU32(bytes: Uint8Array, offset: number, value: number): void {
  bytes[offset] = value;
  bytes[offset + 1] = value >>> 8;
  bytes[offset + 2] = value >>> 16;
  bytes[offset + 3] = value >>> 24;
}

/** `value` must be a safe integer that is not negative. */
export function putU64(bytes: Uint8Array, offset: number, value: number): void {
  putU32(bytes, offset, value >>> 0);
  putU32(bytes, offset + 4, Math.floor(value / 2 ** 32));
}
