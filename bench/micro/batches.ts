// Input data for the microbenchmarks: puts of 256 bytes, encoded as a client would encode them. A write frame consists
// of a header and a CommandBatch, the FlatBuffers table with the commands.
import {
  allocateWriteFrame,
  COMMAND,
  CommandBuffer,
  createCommand,
  stampRequest,
  WRITE_FRAME_HEADERS_OFFSET,
  writeFrameDataOffset,
} from '../../ts/proto/command-batch.js';
import { FRAME, FRAME_HEADER_BYTES } from '../../ts/proto/frame.js';

export const VALUE = new Uint8Array(256).fill(0xa5);
const KEYS = 100_000;

/**
 * Returns `count` keys of 8 bytes from a fixed sequence that is scattered over the key space, starting at position
 * `offset`.
 */
export function sampleKeys(count: number, offset = 0): string[] {
  return Array.from({ length: count }, (_, i) => String(((offset + i) * 7_919) % KEYS).padStart(8, '0'));
}

/** Encodes puts into a write frame. `scratch` is reused between calls, as in the client. */
export function encodePuts(scratch: CommandBuffer, keys: readonly string[], value: Uint8Array): Buffer {
  scratch.clear();
  for (const key of keys) scratch.add(createCommand(COMMAND.put, key, value));
  return finishFrame(scratch);
}

export function encodeIncrements(keys: readonly string[]): Buffer {
  const scratch = new CommandBuffer();
  for (const key of keys) scratch.add(createCommand(COMMAND.increment, key, undefined, { by: 1 }));
  return finishFrame(scratch);
}

function finishFrame(scratch: CommandBuffer): Buffer {
  const { headerCount, dataBytes } = scratch;
  const frame = allocateWriteFrame(headerCount, dataBytes);
  scratch.copyHeaders(frame, WRITE_FRAME_HEADERS_OFFSET, 0, headerCount);
  scratch.copyData(frame, writeFrameDataOffset(headerCount), 0, dataBytes);
  stampRequest(frame, FRAME.write, 1, 5_000);
  return frame;
}

/** Returns the CommandBatch inside a write frame. */
export function batchOf(frame: Buffer): Uint8Array {
  return frame.subarray(FRAME_HEADER_BYTES);
}

const BATCH_COMMANDS_MAX = 4_096;

/** Encodes `count` puts as CommandBatches that respect the batch size limit. `offset` is passed to `sampleKeys`. */
export function putBatches(count: number, offset = 0): Uint8Array[] {
  const scratch = new CommandBuffer();
  const batches: Uint8Array[] = [];
  const keys = sampleKeys(count, offset);
  for (let start = 0; start < count; start += BATCH_COMMANDS_MAX) {
    batches.push(batchOf(encodePuts(scratch, keys.slice(start, start + BATCH_COMMANDS_MAX), VALUE)));
  }
  return batches;
}
