// Completes the TTLs in a response from the storage engine. The engine knows only the time of the last applied entry,
// which is seconds old on an idle shard. In place of each TTL, it therefore writes the log time at which the key
// expires, and the node subtracts the current log time before it sends the response.

import { ChangeReader } from './change-frames.js';
import { ttlOffsetsOfEntries } from './entry-reader.js';
import { FRAME, frameBody } from './frame.js';
import { putU32 } from './integers.js';
import { readU64, TableReader } from './table-reader.js';

/**
 * Rewrites a read result, scan page or change page in place. A key that is overdue but still visible, as in a snapshot,
 * gets a TTL of 1 ms, so that every returned TTL is valid in a write.
 */
export function setRemainingTtls(frame: Uint8Array, logTime: number): void {
  const body = frameBody(frame);
  const offsets =
    frame[0] === FRAME.changes
      ? ttlOffsetsOfChanges(body)
      : ttlOffsetsOfEntries(new TableReader(body), /* slot */ frame[0] === FRAME.scanPage ? 3 : 1);
  for (const offset of offsets) {
    const ttlMs = Math.max(1, readU64(body, offset) - logTime);
    putU32(body, offset, ttlMs >>> 0);
    putU32(body, offset + 4, Math.floor(ttlMs / 2 ** 32));
  }
}

function ttlOffsetsOfChanges(body: Uint8Array): number[] {
  const offsets: number[] = [];
  for (const page = new ChangeReader(body); page.next(); ) if (page.ttlMs !== undefined) offsets.push(page.valueEnd);
  return offsets;
}
