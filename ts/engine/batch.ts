// The commands that one replica proposed in one turn, as the journal holds them. Little-endian.
//
// ```text
// 0          8          16
// | origin   | sequence | length u32 | command … | length u32 | command … |
// ```
// `origin` is drawn when a replica is opened, `sequence` counts its batches; both are doubles. By them it finds who waits for the results.
import type { Bytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import { LIMITS } from '../base/limits.js';

const HEAD_BYTES = 16;
const LENGTH_BYTES = 4;
export const COMMAND_BYTES_MAX = LIMITS.valueBytesMax - HEAD_BYTES - LENGTH_BYTES;

export interface Batch {
  readonly origin: number;
  readonly sequence: number;
  readonly commands: readonly Uint8Array[];
}

/** Builds one batch after the other in the same memory. */
export class BatchWriter {
  readonly #buffer = Buffer.allocUnsafeSlow(LIMITS.valueBytesMax);
  #end = HEAD_BYTES;

  fits(bytes: number): boolean {
    return this.#end + LENGTH_BYTES + bytes <= this.#buffer.length;
  }

  add(command: Bytes, bytes: number): void {
    const at = this.#buffer.writeUInt32LE(bytes, this.#end);
    if (typeof command === 'string') this.#buffer.write(command, at);
    else this.#buffer.set(command, at);
    this.#end = at + bytes;
  }

  /** Valid until the next `add`. */
  finish(origin: number, sequence: number): Uint8Array {
    const batch = this.#buffer.subarray(0, this.#end);
    batch.writeDoubleLE(origin, 0);
    batch.writeDoubleLE(sequence, 8);
    this.#end = HEAD_BYTES;
    return batch;
  }
}

/** @throws EraftError ERAFT_DATA_DAMAGED */
export function decodeBatch({ buffer, byteOffset, length }: Uint8Array): Batch {
  const view = new DataView(buffer, byteOffset, length);
  const commands: Uint8Array[] = [];
  let at = HEAD_BYTES;
  while (at + LENGTH_BYTES <= length) {
    const bytes = view.getUint32(at, true);
    if (at + LENGTH_BYTES + bytes > length) break;
    commands.push(new Uint8Array(buffer, byteOffset + at + LENGTH_BYTES, bytes));
    at += LENGTH_BYTES + bytes;
  }
  if (at !== length) throw new EraftError('ERAFT_DATA_DAMAGED', 'a batch of the journal is cut off: restore a backup');
  return { origin: view.getFloat64(0, true), sequence: view.getFloat64(8, true), commands };
}
