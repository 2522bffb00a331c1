// Checks the size limits of a write (a `WriteCall`) and encodes it into a queued batch, before the API call returns. A
// plain write is one command. A transaction is a `transact` command followed by its sub-commands. A batch is encoded in
// its `scratch` buffer, which has a fixed-size header for each command, and a data section for the keys and values.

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
   * Encodes a write into the queue's current batch, or into a new one if it does not fit. If this throws an EraftError,
   * the write was not queued.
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
    // Even though it failed, `#tryEncode` has stored the encoded size in `call`. If that size is within the limit, the
    // second `#tryEncode` below cannot fail.
    if (singleCallBatchBytes(call) > LIMITS.batchBytesMax)
      throw batchTooLarge(singleCallBatchBytes(call), LIMITS.batchBytesMax, 'bytes');
    const newBatch = queue.startBatch();
    this.#tryEncode(newBatch, call, commands);
    queue.addCall(newBatch, call);
  }

  #batchCommandsMax(): number {
    return Math.min(LIMITS.batchCommandsMax, this.#channel.limits.batchCommandsMax);
  }

  /**
   * Appends the commands to a batch, and stores their position and size in `call`. Returns false, and leaves the batch
   * unchanged, if they do not fit.
   */
  #tryEncode(batch: QueuedBatch, call: WriteCall, commands: readonly Command[]): boolean {
    const { scratch } = batch;
    // A sealed batch has already been encoded for sending, and has no `scratch` buffer.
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
    // A deleteRange carries its end key in `value`, and a Redis command carries its arguments there.
    const valueLimit =
      kind === COMMAND.deleteRange ? keyBytesMax : kind === COMMAND.redis ? LIMITS.batchBytesMax : valueBytesMax;
    // Reject oversized input before copying it. A string's UTF-8 size can exceed its length, so the sizes are checked
    // again after encoding.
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
