// Charges unread HTTP responses to a pool, which closes the connections of slow clients when it is full.
import type { EvictingPool } from '../../base/evicting-pool.js';
import type { ReadingClient } from '../../base/eviction-policies.js';
import type { BackendResponse } from '../backends/backend.js';
import { progressToKeep } from '../limits.js';

/** Counts `bytes` as unread until the returned function is called. The pool may abort the response. */
export function holdUnread(pool: EvictingPool<ReadingClient>, response: BackendResponse, bytes: number): () => void {
  const holding = pool.open({
    evict: () => response.destroy(),
    progress: () => response.deliveredBytes ?? 0,
    progressMin: progressToKeep,
    connection: response.connection,
    waitsForNode: () => response.waitsForNode === true,
  });
  pool.resize(holding, bytes);
  return () => pool.close(holding);
}

/**
 * Writes `parts` as one chunk of a stream. All of them stay in memory until the last is written, so their total size is
 * charged whenever the client is behind.
 *
 * A stream may show progress only by draining, and each wait starts a new period of the minimum rate. The chunk is
 * therefore written in *pieces* of the size that the client must read per period. A piece can span parts: with a wait
 * after each part, a client could keep a large chunk by reading one small part per period.
 */
export async function writeInPieces(
  pool: EvictingPool<ReadingClient>,
  response: BackendResponse,
  parts: readonly Uint8Array[],
): Promise<void> {
  const totalBytes = parts.reduce((sum, { length }) => sum + length, 0);
  const pieceBytes = progressToKeep(totalBytes);
  let writtenBytes = 0;
  for (let rest of parts) {
    while (rest.length > 0) {
      const slice = rest.subarray(0, pieceBytes - (writtenBytes % pieceBytes));
      rest = rest.subarray(slice.length);
      const canWriteMore = response.write(slice);
      writtenBytes += slice.length;
      const endsPiece = writtenBytes % pieceBytes === 0 || writtenBytes === totalBytes;
      if (canWriteMore || !endsPiece) continue;
      const release = holdUnread(pool, response, totalBytes);
      await response.drained();
      release();
    }
  }
}
