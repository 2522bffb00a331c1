// Converts between the two forms of a snapshot: the variable-size pieces that the state machine produces, and the
// fixed-size chunks that are stored. Each piece is prefixed with its length (u32, little-endian), so that its
// boundaries are preserved.
import { assertBytes, type Bytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';

const LENGTH_BYTES = 4;

/**
 * Packs pieces into chunks. Each piece is copied before the next is requested, so the producer may reuse its buffer.
 */
export async function* packChunks(
  pieces: Iterable<Bytes> | AsyncIterable<Bytes>,
  chunkBytes: number,
): AsyncGenerator<Uint8Array> {
  const lengthPrefix = Buffer.alloc(LENGTH_BYTES);
  let chunk = new Uint8Array(chunkBytes);
  let filled = 0;
  for await (const piece of pieces) {
    assertBytes(piece, 'a snapshot piece');
    const bytes = typeof piece === 'string' ? Buffer.from(piece) : piece;
    lengthPrefix.writeUInt32LE(bytes.length);
    for (let remaining of [lengthPrefix, bytes]) {
      while (filled + remaining.length >= chunkBytes) {
        chunk.set(remaining.subarray(0, chunkBytes - filled), filled);
        remaining = remaining.subarray(chunkBytes - filled);
        yield chunk;
        chunk = new Uint8Array(chunkBytes);
        filled = 0;
      }
      chunk.set(remaining, filled);
      filled += remaining.length;
    }
  }
  if (filled > 0) yield chunk.subarray(0, filled);
}

/**
 * Recovers the original pieces from chunks. Each piece owns its memory.
 *
 * @param totalBytes - The total size of all chunks.
 * @throws ERAFT_DATA_DAMAGED if the chunks end in the middle of a piece.
 */
export async function* unpackPieces(chunks: AsyncIterable<Uint8Array>, totalBytes: number): AsyncGenerator<Uint8Array> {
  const lengthPrefix = Buffer.alloc(LENGTH_BYTES);
  let bytesLeft = totalBytes;
  let target: Uint8Array = lengthPrefix;
  let filled = 0;
  for await (let remaining of chunks) {
    while (filled + remaining.length >= target.length) {
      target.set(remaining.subarray(0, target.length - filled), filled);
      remaining = remaining.subarray(target.length - filled);
      filled = 0;
      bytesLeft -= target.length;
      if (target === lengthPrefix) {
        if (lengthPrefix.readUInt32LE() > bytesLeft) throw truncatedSnapshotError();
        target = new Uint8Array(lengthPrefix.readUInt32LE());
      } else {
        yield target;
        target = lengthPrefix;
      }
    }
    target.set(remaining, filled);
    filled += remaining.length;
  }
  if (bytesLeft !== 0) throw truncatedSnapshotError();
}

function truncatedSnapshotError(): EraftError {
  return new EraftError(
    'ERAFT_DATA_DAMAGED',
    'the state machine snapshot is truncated. Restore the data from a backup',
  );
}
