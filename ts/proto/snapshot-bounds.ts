import { malformed } from './table.js';

const CONF_LENGTH_AT = 120;
const LENGTHS_AT = 124;
const TEXT_AT = 128;
const LENGTH_BITS = 15;

/** The keys from `start` on that are less than `end`; '': from the first of all, to the last. Each code unit is a byte. */
export interface Bounds {
  readonly start: string;
  readonly end: string;
}

/** Which keys a snapshot has. @param begin - of its bytes, the whole header at least: docs/snapshot-format.md. @throws ERAFT_BAD_REQUEST */
export function boundsOf(begin: Uint8Array): Bounds {
  if (begin.length < TEXT_AT) throw malformed('a snapshot without its header');
  const header = Buffer.from(begin.buffer, begin.byteOffset, begin.length);
  const lengths = header.readUInt32LE(LENGTHS_AT);
  const lengthMask = (1 << LENGTH_BITS) - 1;
  const startAt = TEXT_AT + header.readUInt32LE(CONF_LENGTH_AT);
  const endAt = startAt + (lengths & lengthMask);
  const behind = endAt + ((lengths >>> LENGTH_BITS) & lengthMask);
  if (behind > header.length) throw malformed('a snapshot without its bounds');
  return { start: header.toString('latin1', startAt, endAt), end: header.toString('latin1', endAt, behind) };
}

/** Has it the rows of the cluster, instead of keys? */
export function isOfCluster(begin: Uint8Array): boolean {
  return (begin[LENGTHS_AT + 3] ?? 0) >= 0x80;
}
