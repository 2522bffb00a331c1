// The CRC-32 of zlib, for a range of a buffer.
import { crc32 } from 'node:zlib';

/** Up to this size, a loop is faster than creating a view and calling into the runtime. */
const SHORT_RANGE_BYTES = 64;
/** With the least significant bit first. */
const POLYNOMIAL = 0xedb8_8320;

const REMAINDER_BY_BYTE = Int32Array.from({ length: 256 }, (_, byte) => {
  let remainder = byte;
  for (let bit = 0; bit < 8; bit++) remainder = (remainder >>> 1) ^ (remainder & 1 ? POLYNOMIAL : 0);
  return remainder;
});

/** Returns the checksum of the bytes in [start, end). The caller must check bounds. */
export function crc32OfRange(bytes: Uint8Array, start: number, end: number): number {
  if (end - start > SHORT_RANGE_BYTES) return crc32(end - start === bytes.length ? bytes : bytes.subarray(start, end));
  let remainder = -1;
  for (let i = start; i < end; i++)
    remainder = (remainder >>> 8) ^ (REMAINDER_BY_BYTE[(remainder ^ (bytes[i] ?? 0)) & 0xff] ?? 0);
  return ~remainder >>> 0;
}
