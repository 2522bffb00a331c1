// Batches of writes that have not been sent yet, and the queue in which they wait while too many bytes are in flight or
// the transport is down. Each write pipeline (pipeline.ts) has one queue. *Sealing* a batch builds its frame: the
// fixed-size headers of all commands, followed by their keys and values (the *data*). A transaction is a `transact`
// command followed by its sub-commands, and any other write is one command.
import type { EraftError, Outcome } from '../../base/errors.js';
import { DEBUG_ASSERTIONS, invariant } from '../../base/invariant.js';
import { LIMITS } from '../../base/limits.js';
import {
  allocateWriteFrame,
  COMMAND,
  type Command,
  CommandBuffer,
  type DecodedCommand,
  decodeCommands,
  EMPTY_BATCH_BYTES,
  isRangeKind,
  KIND_SPECS,
  WRITE_FRAME_HEADERS_OFFSET,
  writeFrameDataOffset,
} from '../../proto/command-batch.js';
import { frameBody } from '../../proto/frame.js';
import type { ScratchPool } from '../../proto/growable-buffers.js';
import { type CallLocation, isAwaited } from '../call.js';
import type { Channel } from '../channel.js';
import { batchTooLarge, keyEmpty, keyTooLarge, tooManyRanges, valueTooLarge } from '../size-errors.js';
import { encodedBytes, type WriteBacklog } from './backlog.js';
import type { WriteCall, WriteLocation } from './call.js';

/** The `queuePosition` of a batch of lock renewals, which is ahead of all others. */
const RENEWAL_POSITION = -1;

/** A write that was taken out of its batch, so that its destination shard can be chosen again. */
export interface UnbatchedWrite {
  readonly call: WriteCall;
  readonly commands: readonly DecodedCommand[];
}

/** Decodes a frame back into individual writes. `calls` must be calls with which the frame was sealed. */
export function unbatchWrites(frame: Buffer, calls: readonly WriteCall[]): UnbatchedWrite[] {
  const commands = decodeCommands(frameBody(frame));
  return calls.map((call) => ({
    call,
    commands: commands.slice(call.firstHeader, call.firstHeader + call.headerCount),
  }));
}

/**
 * The calls and encoded commands of one batch, before a write session (session.ts) gives it a sequence number. The
 * commands are in a scratch buffer while the batch is open, and in a frame once it is sealed.
 */
export class QueuedBatch implements WriteLocation {
  readonly #queue: WriteQueue;
  /** The batch's position in the queue. A requeued batch returns to this position. */
  readonly queuePosition: number;
  calls: WriteCall[] = [];
  /** The number of pending calls, while the batch is in the queue. */
  pendingCallCount = 0;
  /** The number of deleteRange commands in the batch. */
  deleteRangeCount = 0;
  /** The number of range conditions in the batch's transactions. */
  rangeConditionCount = 0;
  /** The buffer into which new calls are encoded. Undefined once the batch is dequeued and accepts no more calls. */
  scratch: CommandBuffer | undefined;
  #frame: Buffer | undefined;

  constructor(queue: WriteQueue, queuePosition: number, contents: CommandBuffer | Buffer) {
    this.#queue = queue;
    this.queuePosition = queuePosition;
    if (contents instanceof CommandBuffer) this.scratch = contents;
    else this.#frame = contents;
  }

  get lastError(): EraftError | undefined {
    return this.#queue.owner.lastError;
  }

  advancedAt(turn: number): number {
    return this.#queue.owner.advancedAt(turn);
  }

  /** Returns true if the batch is in the queue, and has not been encoded again since it was sent as `frame`. */
  isQueuedAs(frame: Buffer): boolean {
    return this.pendingCallCount > 0 && this.#frame === frame;
  }

  /**
   * Accounts for a call that timed out or was aborted. Its commands stay in the batch until `seal` leaves them out. The
   * outcome is always 'not-applied', because a batch is queued only if no earlier transmission of it can be applied.
   */
  withdraw(call: WriteCall): Outcome {
    this.#queue.withdraw(this, call);
    return 'not-applied';
  }

  /**
   * Builds the frame for the calls that are still pending, or returns undefined if there are none. The caller fills in
   * the session and the frame header.
   *
   * A requeued batch reuses its frame if all of its calls are still pending.
   */
  seal(scratchPool: ScratchPool<CommandBuffer>): Buffer | undefined {
    if (this.scratch !== undefined) this.#frame = finishFrame(this.scratch, scratchPool);
    this.scratch = undefined;
    if (this.#frame === undefined || !isAwaited(this.calls)) return undefined;
    if (this.calls.some((call) => call.isSettled)) {
      this.calls = this.calls.filter((call) => !call.isSettled);
      this.#frame = rebatchWrites(unbatchWrites(this.#frame, this.calls), scratchPool);
    }
    return this.#frame;
  }
}

/** Builds a frame of writes from another frame, and stores their new positions in their calls. */
function rebatchWrites(writes: readonly UnbatchedWrite[], scratchPool: ScratchPool<CommandBuffer>): Buffer {
  const scratch = scratchPool.acquire();
  for (const { call, commands } of writes) {
    call.firstHeader = scratch.headerCount;
    for (const command of commands) scratch.add(command);
  }
  return finishFrame(scratch, scratchPool);
}

/** Copies the commands into a frame, and releases their buffer. */
function finishFrame(scratch: CommandBuffer, scratchPool: ScratchPool<CommandBuffer>): Buffer {
  const { headerCount, dataBytes } = scratch;
  const frame = allocateWriteFrame(headerCount, dataBytes);
  scratch.copyHeaders(frame, WRITE_FRAME_HEADERS_OFFSET, 0, headerCount);
  scratch.copyData(frame, writeFrameDataOffset(headerCount), 0, dataBytes);
  scratchPool.release(scratch);
  return frame;
}

/** A queue of unsent batches. New calls go to the last batch, except *urgent* ones: lock renewals go to the front. */
export class WriteQueue {
  readonly #batches: QueuedBatch[] = [];
  readonly #channel: Channel;
  readonly #backlog: WriteBacklog;
  #nextQueuePosition = 0;
  #pendingCallCount = 0;
  /** Reports the errors and the progress of sending. */
  readonly owner: CallLocation;

  constructor(channel: Channel, backlog: WriteBacklog, owner: CallLocation) {
    this.#channel = channel;
    this.#backlog = backlog;
    this.owner = owner;
  }

  get batches(): readonly QueuedBatch[] {
    return this.#batches;
  }

  /**
   * Encodes a write into the queue's current batch, or into a new one if it does not fit. If this throws an EraftError,
   * the write was not queued.
   */
  enqueue(call: WriteCall, commands: readonly Command[]): void {
    if (commands.length > this.#batchCommandsMax())
      throw batchTooLarge(commands.length, this.#batchCommandsMax(), 'commands');
    // SAFETY: a lock renewal overtakes a backlog, behind which the lock would expire. It is sent only after the grant,
    // changes no value, and has no effect unless its request still holds the lock, so no write depends on its order.
    const isUrgent = this.#batches.length > 1 && commands[0]?.kind === COMMAND.renew;
    invariant(!isUrgent || commands.length === 1, 'no other command overtakes the queue together with a renewal');
    let batch = this.#currentBatch(isUrgent);
    if (!this.#tryEncode(batch, call, commands)) {
      // `#tryEncode` has stored the encoded size in `call`. If that is within the limit, the call fits a new batch.
      const bytes = EMPTY_BATCH_BYTES + encodedBytes(call);
      if (bytes > bytesMaxAlone(commands)) throw batchTooLarge(bytes, bytesMaxAlone(commands), 'bytes');
      batch = this.#startBatch(isUrgent);
      this.#tryEncode(batch, call, commands);
    }
    batch.calls.push(call);
    this.#countCall(batch, call);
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
    invariant(scratch !== undefined, 'no call is added to a sealed batch');
    const isDeleteRange = commands[0]?.kind === COMMAND.deleteRange; // deleteRange never occurs inside a transaction.
    if (isDeleteRange && batch.deleteRangeCount >= LIMITS.batchRangesMax) return false;
    const rangeCount = commands.length === 1 ? 0 : commands.filter(({ kind }) => kind === COMMAND.countIs).length;
    if (rangeCount > LIMITS.transactionRangesMax) throw tooManyRanges(rangeCount, LIMITS.transactionRangesMax);
    call.firstHeader = scratch.headerCount;
    const dataOffset = scratch.dataBytes;
    try {
      for (const command of commands) this.#encodeOne(scratch, command);
    } catch (error) {
      scratch.rollBack(call.firstHeader, dataOffset);
      throw error;
    }
    call.headerCount = scratch.headerCount - call.firstHeader;
    call.dataBytes = scratch.dataBytes - dataOffset;
    const fits =
      scratch.batchBytes <= (call.firstHeader === 0 ? bytesMaxAlone(commands) : LIMITS.batchBytesMax) &&
      scratch.headerCount <= this.#batchCommandsMax() &&
      batch.rangeConditionCount + rangeCount <= LIMITS.transactionRangesMax;
    if (!fits) scratch.rollBack(call.firstHeader, dataOffset);
    else if (isDeleteRange) batch.deleteRangeCount++;
    else batch.rangeConditionCount += rangeCount;
    return fits;
  }

  #encodeOne(scratch: CommandBuffer, command: Command): void {
    const { keyBytesMax, valueBytesMax } = this.#channel.limits;
    const { kind, key, value } = command;
    // A range carries its end key in `value`, and a Redis command carries its arguments there.
    const valueLimit = isRangeKind(kind)
      ? keyBytesMax
      : kind === COMMAND.redis
        ? LIMITS.redisBatchBytesMax
        : valueBytesMax;
    // Reject oversized input before copying it. A string's UTF-8 size can exceed its length, so the sizes are checked
    // again after encoding.
    if (key.length > keyBytesMax) throw keyTooLarge(key.length, keyBytesMax);
    if (value.length > valueLimit) throw valueTooLarge(value.length, valueLimit);
    scratch.add(command);
    const keyBytes = scratch.lastKeyBytes();
    const valueBytes = scratch.lastValueBytes();
    if (keyBytes > keyBytesMax) throw keyTooLarge(keyBytes, keyBytesMax);
    if (valueBytes > valueLimit) throw valueTooLarge(valueBytes, valueLimit);
    if (keyBytes === 0 && KIND_SPECS[kind]?.key === 'key') throw keyEmpty();
  }

  /** Returns the batch that accepts new calls, and starts one if necessary. */
  #currentBatch(isUrgent: boolean): QueuedBatch {
    const batch = this.#batches.at(isUrgent ? 0 : -1);
    const acceptsCall = batch?.scratch !== undefined && (batch.queuePosition === RENEWAL_POSITION) === isUrgent;
    return acceptsCall ? batch : this.#startBatch(isUrgent);
  }

  /** Starts a new batch, which receives all following calls of the same urgency. */
  #startBatch(isUrgent: boolean): QueuedBatch {
    const position = isUrgent ? RENEWAL_POSITION : this.#nextQueuePosition++;
    const batch = new QueuedBatch(this, position, this.#backlog.scratchPool.acquire());
    if (isUrgent) this.#batches.unshift(batch);
    else this.#batches.push(batch);
    return batch;
  }

  #countCall(batch: QueuedBatch, call: WriteCall): void {
    call.location = batch;
    batch.pendingCallCount++;
    this.#pendingCallCount++;
    this.#backlog.add(call);
  }

  #uncountCall(batch: QueuedBatch, call: WriteCall): void {
    batch.pendingCallCount--;
    this.#pendingCallCount--;
    this.#backlog.remove(call);
  }

  /**
   * Stops counting a call, and drops its batch if that has no other pending call. Nothing is dequeued during an outage,
   * so the writes that time out would otherwise accumulate.
   */
  withdraw(batch: QueuedBatch, call: WriteCall): void {
    if (DEBUG_ASSERTIONS)
      invariant(
        call.location === batch && batch.pendingCallCount > 0,
        'a write is withdrawn as not applied only from a batch that is in the queue',
      );
    this.#uncountCall(batch, call);
    const index = batch.pendingCallCount === 0 ? this.#batches.indexOf(batch) : -1;
    if (index === -1) return;
    this.#batches.splice(index, 1);
    if (batch.scratch !== undefined) this.#backlog.scratchPool.release(batch.scratch);
    batch.scratch = undefined;
  }

  /** True if the next batch contains a deleteRange command. */
  get nextHasDeleteRange(): boolean {
    return (this.#batches[0]?.deleteRangeCount ?? 0) > 0;
  }

  /** Removes and seals the first batch that still has a pending call. */
  dequeue(): { batch: QueuedBatch; frame: Buffer } | undefined {
    for (let batch = this.#batches.shift(); batch !== undefined; batch = this.#batches.shift()) {
      const frame = batch.seal(this.#backlog.scratchPool);
      if (frame === undefined) continue;
      for (const call of batch.calls) this.#uncountCall(batch, call);
      if (DEBUG_ASSERTIONS)
        invariant(
          batch.pendingCallCount === 0,
          'a sealed batch has exactly the pending calls: surplus',
          batch.pendingCallCount,
        );
      return { batch, frame };
    }
    return undefined;
  }

  /** Empties the queue, and returns its pending calls as individual writes. */
  drain(): UnbatchedWrite[] {
    const writes: UnbatchedWrite[] = [];
    for (let taken = this.dequeue(); taken !== undefined; taken = this.dequeue())
      writes.push(...unbatchWrites(taken.frame, taken.batch.calls));
    return writes;
  }

  /**
   * Returns a dequeued batch to its original position. The caller must be sure that no earlier transmission of the
   * batch can ever be applied.
   */
  requeue(batch: QueuedBatch): void {
    let index = this.#batches.length;
    while (index > 0 && (this.#batches[index - 1]?.queuePosition ?? 0) > batch.queuePosition) index--;
    this.#batches.splice(index, 0, batch);
    for (const call of batch.calls) if (!call.isSettled) this.#countCall(batch, call);
  }

  /** Requeues one write of a dequeued batch as a batch of its own. */
  requeueAlone(write: UnbatchedWrite, { queuePosition }: QueuedBatch): void {
    // The fraction keeps the writes of one batch in order, also when some of them are requeued once more.
    const position = queuePosition + write.call.firstHeader / LIMITS.batchCommandsMax;
    const batch = new QueuedBatch(this, position, rebatchWrites([write], this.#backlog.scratchPool));
    if (write.call.decoder.deletion !== undefined) batch.deleteRangeCount = 1;
    batch.calls.push(write.call);
    this.requeue(batch);
  }

  /** True if the queue holds no pending calls. */
  get isEmpty(): boolean {
    return this.#pendingCallCount === 0;
  }
}

/** Returns the limit on a batch that has only this write. */
function bytesMaxAlone(commands: readonly Command[]): number {
  return commands[0]?.kind === COMMAND.redis ? LIMITS.redisBatchBytesMax : LIMITS.batchBytesMax;
}
