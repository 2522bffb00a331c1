// Codec for a batch: the commands that one node proposed in one event-loop iteration, stored as one item of the journal
// (journal-store.ts). Numbers are little-endian.
//
// ```text
// 0                 8              14          16
// | proposer id f64 | sequence u48 | flags u16 | length u32 | command … | length u32 | command … |
// ```
//
// The proposer id is chosen at random when a node is opened, and `sequence` counts that proposer's batches. When a node
// applies a batch, they identify the local callers that await its results. Only the leader reads the flags, before it
// proposes the batch.
import type { Bytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import { LIMITS } from '../base/limits.js';

const SEQUENCE_OFFSET = 8;
const SEQUENCE_BYTES = 6;
const FLAGS_OFFSET = 14;
const USE_RESERVE_FLAG = 1;
const HEADER_BYTES = 16;
const LENGTH_BYTES = 4;
const LITTLE_ENDIAN = true;
export const COMMAND_BYTES_MAX = LIMITS.valueBytesMax - HEADER_BYTES - LENGTH_BYTES;

export interface JournalBatch {
  readonly proposerId: number;
  readonly sequence: number;
  readonly commands: readonly Uint8Array[];
}

/** Encodes batches one after another into a reused buffer. */
export class BatchWriter {
  readonly #buffer = Buffer.allocUnsafeSlow(LIMITS.valueBytesMax);
  #end = HEADER_BYTES;

  fits(commandBytes: number): boolean {
    return this.#end + LENGTH_BYTES + commandBytes <= this.#buffer.length;
  }

  /** Appends a command, which must fit. `commandBytes` is its encoded size. */
  add(command: Bytes, commandBytes: number): void {
    const offset = this.#buffer.writeUInt32LE(commandBytes, this.#end);
    if (typeof command === 'string') this.#buffer.write(command, offset);
    else this.#buffer.set(command, offset);
    this.#end = offset + commandBytes;
  }

  /** Returns the encoded batch, which is valid until the next call of `add`. */
  finish(proposerId: number, sequence: number, useReserve = false): Uint8Array {
    const batch = this.#buffer.subarray(0, this.#end);
    batch.writeDoubleLE(proposerId, 0);
    batch.writeUIntLE(sequence, SEQUENCE_OFFSET, SEQUENCE_BYTES);
    batch.writeUInt16LE(useReserve ? USE_RESERVE_FLAG : 0, FLAGS_OFFSET);
    this.#end = HEADER_BYTES;
    return batch;
  }
}

export function batchMayUseReserve(batch: Uint8Array): boolean {
  return ((batch[FLAGS_OFFSET] ?? 0) & USE_RESERVE_FLAG) !== 0;
}

/** @throws ERAFT_DATA_DAMAGED */
export function decodeBatch({ buffer, byteOffset, length }: Uint8Array): JournalBatch {
  const view = new DataView(buffer, byteOffset, length);
  const commands: Uint8Array[] = [];
  let offset = HEADER_BYTES;
  while (offset + LENGTH_BYTES <= length) {
    const commandBytes = view.getUint32(offset, LITTLE_ENDIAN);
    if (offset + LENGTH_BYTES + commandBytes > length) break;
    commands.push(new Uint8Array(buffer, byteOffset + offset + LENGTH_BYTES, commandBytes));
    offset += LENGTH_BYTES + commandBytes;
  }
  if (offset !== length)
    throw new EraftError('ERAFT_DATA_DAMAGED', 'a journal batch is truncated. Restore the data from a backup');
  const sequence = Buffer.from(buffer, byteOffset, length).readUIntLE(SEQUENCE_OFFSET, SEQUENCE_BYTES);
  return { proposerId: view.getFloat64(0, LITTLE_ENDIAN), sequence, commands };
}
