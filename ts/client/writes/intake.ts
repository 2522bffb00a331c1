// Checks the size limits of a write and encodes it into a queue, before the API call returns.

import { LIMITS } from '../../base/limits.js';
import { COMMAND, type CommandScratch } from '../../proto/command-batch.js';
import type { Channel } from '../channel.js';
import type { Command } from '../options.js';
import { keyEmpty, keyTooLarge, tooLarge, valueTooLarge } from '../sizes.js';
import type { WriteCall } from './call.js';
import { batchBytesAlone, type WriteParcel, type WriteQueue } from './parcel.js';

export class WriteIntake {
  readonly queue: WriteQueue;
  readonly #channel: Channel;

  constructor(channel: Channel, queue: WriteQueue) {
    this.#channel = channel;
    this.queue = queue;
  }

  /**
   * Encodes a write into the open batch, or into a new one if it does not fit. If this throws an EraftError, the write
   * was not queued.
   */
  put(call: WriteCall, commands: readonly Command[]): void {
    const { queue } = this;
    if (commands.length > this.#batchCommandsMax())
      throw tooLarge(commands.length, this.#batchCommandsMax(), 'commands');
    const parcel = queue.open();
    if (this.#encode(parcel, call, commands)) {
      queue.enter(parcel, call);
      return;
    }
    if (batchBytesAlone(call) > LIMITS.batchBytesMax)
      throw tooLarge(batchBytesAlone(call), LIMITS.batchBytesMax, 'bytes');
    const fresh = queue.openNew();
    this.#encode(fresh, call, commands);
    queue.enter(fresh, call);
  }

  #batchCommandsMax(): number {
    return Math.min(LIMITS.batchCommandsMax, this.#channel.limits.batchCommandsMax);
  }

  /** Appends the commands to a batch. Returns false, and leaves the batch unchanged, if they do not fit. */
  #encode(parcel: WriteParcel, call: WriteCall, commands: readonly Command[]): boolean {
    const { scratch } = parcel;
    if (scratch === undefined) throw new Error('cannot add a call to a sealed batch');
    const isRange = commands[0]?.kind === COMMAND.deleteRange; // deleteRange never occurs inside a transaction.
    if (isRange && parcel.ranges >= LIMITS.batchRangesMax) return false;
    call.headersFrom = scratch.headers;
    call.dataFrom = scratch.dataBytes;
    try {
      for (const command of commands) this.#encodeOne(scratch, command);
    } catch (error) {
      scratch.rollBack(call.headersFrom, call.dataFrom);
      throw error;
    }
    call.headers = scratch.headers - call.headersFrom;
    call.dataBytes = scratch.dataBytes - call.dataFrom;
    const fits = scratch.batchBytes <= LIMITS.batchBytesMax && scratch.headers <= this.#batchCommandsMax();
    if (!fits) scratch.rollBack(call.headersFrom, call.dataFrom);
    else if (isRange) parcel.ranges++;
    return fits;
  }

  #encodeOne(scratch: CommandScratch, command: Command): void {
    const { keyBytesMax, valueBytesMax } = this.#channel.limits;
    const { kind, key, value } = command;
    const valueMax =
      kind === COMMAND.deleteRange ? keyBytesMax : kind === COMMAND.redis ? LIMITS.batchBytesMax : valueBytesMax;
    // Reject oversized input before copying it. A string's UTF-8 size is never less than its length.
    if (key.length > keyBytesMax) throw keyTooLarge(key.length, keyBytesMax);
    if (value.length > valueMax) throw valueTooLarge(value.length, valueMax);
    scratch.add(kind, command.flags, command.parts, key, value, command.number);
    const keyBytes = scratch.lastKeyBytes();
    const valueBytes = scratch.lastValueBytes();
    if (keyBytes > keyBytesMax) throw keyTooLarge(keyBytes, keyBytesMax);
    if (valueBytes > valueMax) throw valueTooLarge(valueBytes, valueMax);
    if (keyBytes === 0 && kind !== COMMAND.deleteRange && kind !== COMMAND.transact) throw keyEmpty();
  }
}
