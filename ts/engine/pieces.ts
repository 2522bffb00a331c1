// The pieces of a snapshot, each behind its length (u32, little-endian), cut into chunks of one size.
import { type Bytes, demandBytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';

const LENGTH_BYTES = 4;

/** A piece is copied before the next one is asked for. */
export async function* chunksOf(
  pieces: Iterable<Bytes> | AsyncIterable<Bytes>,
  chunkBytes: number,
): AsyncGenerator<Uint8Array> {
  const length = Buffer.alloc(LENGTH_BYTES);
  let chunk = new Uint8Array(chunkBytes);
  let filled = 0;
  for await (const piece of pieces) {
    demandBytes(piece, 'a piece of a snapshot');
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

/** Each piece has memory of its own. @param bytes - of all chunks. @throws EraftError ERAFT_DATA_DAMAGED */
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
  return new EraftError('ERAFT_DATA_DAMAGED', 'the snapshot of the state machine is cut off: restore a backup');
}
