// Checks the size limits of a write and encodes it into a queue, before the API call returns. A write is one command,
// or for a transaction several. Each command takes one fixed-size header in the batch's `scratch` buffer, and its key
// and value go to the buffer's data section.

import { LIMITS } from '../../base/limits.js';
import { COMMAND, type CommandBuffer } from '../../proto/command-batch.js';
import type { Channel } from '../channel.js';
import type { Command } from '../options.js';
import { batchTooLarge, keyEmpty, keyTooLarge, valueTooLarge } from '../size-errors.js';
import { type QueuedBatch, singleCallBatchBytes, type WriteQueue } from './batch-queue.js';
import type { WriteCall } from './call.js';

export class WriteEncoder {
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
  enqueue(call: WriteCall, commands: readonly Command[]): void {
    const { queue } = this;
    if (commands.length > this.#batchCommandsMax())
      throw batchTooLarge(commands.length, this.#batchCommandsMax(), 'commands');
    const batch = queue.currentBatch();
    if (this.#tryEncode(batch, call, commands)) {
      queue.addCall(batch, call);
      return;
    }
    // The failed attempt has recorded the call's size. A call that passes this check fits in an empty batch.
    if (singleCallBatchBytes(call) > LIMITS.batchBytesMax)
      throw batchTooLarge(singleCallBatchBytes(call), LIMITS.batchBytesMax, 'bytes');
    const newBatch = queue.startBatch();
    this.#tryEncode(newBatch, call, commands);
    queue.addCall(newBatch, call);
  }

  #batchCommandsMax(): number {
    return Math.min(LIMITS.batchCommandsMax, this.#channel.limits.batchCommandsMax);
  }

  /** Appends the commands to a batch. Returns false, and leaves the batch unchanged, if they do not fit. */
  #tryEncode(batch: QueuedBatch, call: WriteCall, commands: readonly Command[]): boolean {
    const { scratch } = batch;
    if (scratch === undefined) throw new Error('cannot add a call to a sealed batch');
    const isDeleteRange = commands[0]?.kind === COMMAND.deleteRange; // deleteRange never occurs inside a transaction.
    if (isDeleteRange && batch.deleteRangeCount >= LIMITS.batchRangesMax) return false;
    call.firstHeader = scratch.headerCount;
    call.dataOffset = scratch.dataBytes;
    try {
      for (const command of commands) this.#encodeOne(scratch, command);
    } catch (error) {
      scratch.rollBack(call.firstHeader, call.dataOffset);
      throw error;
    }
    call.headerCount = scratch.headerCount - call.firstHeader;
    call.dataBytes = scratch.dataBytes - call.dataOffset;
    const fits = scratch.batchBytes <= LIMITS.batchBytesMax && scratch.headerCount <= this.#batchCommandsMax();
    if (!fits) scratch.rollBack(call.firstHeader, call.dataOffset);
    else if (isDeleteRange) batch.deleteRangeCount++;
    return fits;
  }

  #encodeOne(scratch: CommandBuffer, command: Command): void {
    const { keyBytesMax, valueBytesMax } = this.#channel.limits;
    const { kind, key, value } = command;
    // The value of a deleteRange is its end key, and that of a Redis command holds its arguments.
    const valueLimit =
      kind === COMMAND.deleteRange ? keyBytesMax : kind === COMMAND.redis ? LIMITS.batchBytesMax : valueBytesMax;
    // Reject oversized input before copying it. A string's UTF-8 size is never less than its length.
    if (key.length > keyBytesMax) throw keyTooLarge(key.length, keyBytesMax);
    if (value.length > valueLimit) throw valueTooLarge(value.length, valueLimit);
    // `parts` is the number of sub-commands that follow, and `number` is the numeric argument, such as a TTL.
    scratch.add(kind, command.flags, command.parts, key, value, command.number);
    const keyBytes = scratch.lastKeyBytes();
    const valueBytes = scratch.lastValueBytes();
    if (keyBytes > keyBytesMax) throw keyTooLarge(keyBytes, keyBytesMax);
    if (valueBytes > valueLimit) throw valueTooLarge(valueBytes, valueLimit);
    if (keyBytes === 0 && kind !== COMMAND.deleteRange && kind !== COMMAND.transact) throw keyEmpty();
  }
}
