// Limits the writes that a client has accepted but not sent yet, in whichever queue they wait.
import { EraftError } from '../../base/errors.js';
import { COMMAND_HEADER_BYTES, CommandBuffer } from '../../proto/command-batch.js';
import { ScratchPool } from '../../proto/growable-buffers.js';
import type { WriteCall } from './call.js';

/** The count and size of the unsent writes of all groups, their limits, and a pool of encoding buffers. */
export class WriteBacklog {
  #calls = 0;
  /** The encoded size of the writes. */
  #bytes = 0;
  readonly scratchPool = new ScratchPool(() => new CommandBuffer());
  readonly #callsMax: number;
  readonly #bytesMax: number;

  constructor(callsMax: number, bytesMax: number) {
    this.#callsMax = callsMax;
    this.#bytesMax = bytesMax;
  }

  /** The size at which the backlog is half full. */
  get halfCapacity(): { calls: number; bytes: number } {
    return { calls: this.#callsMax / 2, bytes: this.#bytesMax / 2 };
  }

  get isHalfFull(): boolean {
    return 2 * this.#calls >= this.#callsMax || 2 * this.#bytes >= this.#bytesMax;
  }

  assertNotFull(): void {
    if (this.#calls < this.#callsMax && this.#bytes < this.#bytesMax) return;
    const message = `the client's write queue is full with ${this.#calls} writes and ${this.#bytes} bytes (see queueCommandsMax and queueBytesMax). Retry later`;
    throw new EraftError('ERAFT_OVERLOADED', message, { bytes: this.#bytes, bytesMax: this.#bytesMax });
  }

  add(call: WriteCall): void {
    this.#calls++;
    this.#bytes += encodedBytes(call);
  }

  remove(call: WriteCall): void {
    this.#calls--;
    this.#bytes -= encodedBytes(call);
  }
}

/** Returns the size of a write that has been encoded into a batch. */
export function encodedBytes(call: WriteCall): number {
  return call.headerCount * COMMAND_HEADER_BYTES + call.dataBytes;
}
