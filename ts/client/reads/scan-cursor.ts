// The cursors of paginated scans. A cursor holds the last key of a page and no state of a node, so it never expires.
//
// ```text
// base64url( checksum, 6 bytes | the key without its namespace )
// ```
//
// Applications pass cursors to their own untrusted clients. The checksum only detects mistakes. A forged cursor is
// harmless, because a cursor can only narrow the range of a scan.
import { createHash } from 'node:crypto';
import { type Bytes, byteLength } from '../../base/bytes.js';
import { contains, type KeyRange, rangeAfterKey } from '../../base/key-range.js';
import { LIMITS } from '../../base/limits.js';

const CHECKSUM_BYTES = 6;
/** Bounds the work of decoding an untrusted cursor. Valid cursors are shorter, because base64 adds only a third. */
const CURSOR_LENGTH_MAX = 2 * LIMITS.keyBytesMax;

export function encodeScanCursor(lastKey: Uint8Array, namespace: Bytes, reverse: boolean): string {
  const hash = createHash('sha256').update(reverse ? '<' : '>');
  const checksum = hash.update(lastKey).digest().subarray(0, CHECKSUM_BYTES);
  return Buffer.concat([checksum, lastKey.subarray(byteLength(namespace))]).toString('base64url');
}

/**
 * Returns the part of `range` that follows the cursor.
 *
 * @throws TypeError if the cursor is invalid, or RangeError if it lies outside the range.
 */
export function rangeAfterCursor(range: KeyRange, cursor: unknown, namespace: Bytes, reverse: boolean): KeyRange {
  const text = typeof cursor === 'string' ? cursor.slice(0, CURSOR_LENGTH_MAX) : '';
  const suffix = Buffer.from(text, 'base64url').subarray(CHECKSUM_BYTES);
  const key = Buffer.concat([Buffer.from(namespace), suffix]);
  if (suffix.length === 0 || key.length > LIMITS.keyBytesMax || encodeScanCursor(key, namespace, reverse) !== cursor)
    throw new TypeError('invalid cursor: pass the unmodified cursor of a page, with the same namespace and direction');
  if (!contains(range, key))
    throw new RangeError('the cursor belongs to a scan of different keys: pass the same prefix or range');
  return rangeAfterKey(range, key, reverse);
}
