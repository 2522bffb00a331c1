// Converts between the two forms of a snapshot: the variable-size pieces that the state machine produces, and the
// fixed-size chunks that are stored. Each piece is prefixed with its length (u32, little-endian), so that its
// boundaries are preserved.
import { type Bytes, demandBytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';

const LENGTH_BYTES = 4;

/**
 * Packs pieces into chunks. Each piece is copied before the next is requested, so the producer may reuse its buffer.
 */
export async function* chunksOf(
  pieces: Iterable<Bytes> | AsyncIterable<Bytes>,
  chunkBytes: number,
): AsyncGenerator<Uint8Array> {
  const length = Buffer.alloc(LENGTH_BYTES);
  let chunk = new Uint8Array(chunkBytes);
  let filled = 0;
  for await (const piece of pieces) {
    demandBytes(piece, 'a snapshot piece');
    const bytes = typeof piece === 'string' ? Buffer.from(piece) : piece;
    length.writeUInt32LE(bytes.length);
    for (let rest of [length, bytes]) {
      while (filled + rest.length >= chunkBytes) {
        chunk.set(rest.subarray(0, chunkBytes - filled), filled);
        rest = rest.subarray(chunkBytes - filled);
        yield chunk;
        chunk = new Uint8Array(chunkBytes);
        filled = 0;
      }
      chunk.set(rest, filled);
      filled += rest.length;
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
export async function* piecesOf(chunks: AsyncIterable<Uint8Array>, bytes: number): AsyncGenerator<Uint8Array> {
  const length = Buffer.alloc(LENGTH_BYTES);
  let left = bytes;
  let target: Uint8Array = length;
  let filled = 0;
  for await (let rest of chunks) {
    while (filled + rest.length >= target.length) {
      target.set(rest.subarray(0, target.length - filled), filled);
      rest = rest.subarray(target.length - filled);
      filled = 0;
      left -= target.length;
      if (target === length) {
        if (length.readUInt32LE() > left) throw cutOff();
        target = new Uint8Array(length.readUInt32LE());
      } else {
        yield target;
        target = length;
      }
    }
    target.set(rest, filled);
    filled += rest.length;
  }
  if (left !== 0) throw cutOff();
}

function cutOff(): EraftError {
  return new EraftError('ERAFT_DATA_DAMAGED', 'the state machine snapshot is truncated. Restore the data from a backup');
}
