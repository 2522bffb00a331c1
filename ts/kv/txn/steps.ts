// Sends the two-phase commit steps of cross-shard transactions (see transactions.ts), and decodes their results. A step
// is an internal write from this node to the Raft group of a shard. The *coordinator* is the shard that executes the
// transaction, and the *participants* are its other shards. This file mentions three steps:
//
// - *prepare*: a participant locks its keys and returns their values, the *read set*.
// - *decide*: the coordinator produces the *write set*, the transaction's changes to those keys.
// - *resolve*: the participant applies the write set and unlocks the keys.

import { fromLatin1 } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { encodeSingleCommand, stampRequest } from '../../proto/command-batch.js';
import { decodeError } from '../../proto/connection-frames.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { BATCH_STATUS, COMMAND_STATUS, ResultReader } from '../../proto/result-batch.js';
import { decodeTxnPayloadHeader } from '../../proto/txn.js';
import type { KvContext } from '../context.js';
import type { Requester } from '../requester.js';

/**
 * The fields of the step's command. `kind` is a value of `COMMAND` (proto/command-batch.ts), and determines the meaning
 * of the other fields.
 */
export interface TxnStep {
  readonly kind: number;
  readonly flags?: number;
  readonly key?: string;
  readonly value: Uint8Array;
  /**
   * The numeric argument, such as the coordinator's shard id (prepare) or which chunk of the write set to return
   * (decide).
   */
  readonly number?: number;
}

export interface StepOutput {
  /** The revision (write sequence number) of the shard that ran the step. */
  readonly revision: number;
  /** A read set (prepare), a write set (decide), or the end of the shard's key range (resolve). */
  readonly bytes: Uint8Array;
}

/**
 * `refused` means that the step was not applied and never will be. `unknown` means that it may have been applied.
 * `queueMoving` is the refusal of a prepare step with `QUEUE_MOVING`.
 */
export type StepResult = StepOutput | 'refused' | 'unknown' | 'queueMoving';

/** The response to a prepare step that is about to time out in a lock queue that moves. Only nodes receive it. */
export const QUEUE_MOVING = new EraftError('ERAFT_KEY_LOCKED', 'older transactions are still queued for the keys');

/** Returns the timeout of a step. A transaction also keeps trying to lock the keys of one shard for this long. */
export function stepTimeoutMs({ multiRaft }: KvContext): number {
  return Math.max(1_000, multiRaft.electionTimeoutMs);
}

/**
 * Returns how long a lock attempt waits in a lock queue. It is longer than a step's timeout, because each transaction
 * ahead of it takes several round trips, and an attempt that fails loses all its locks.
 */
export function lockWaitMs(context: KvContext): number {
  return 3 * stepTimeoutMs(context);
}

export function encodeStep(group: number, { kind, key = '', ...fields }: TxnStep): Buffer {
  return encodeSingleCommand(group, kind, fromLatin1(key), fields);
}

/** Sends a step to the group's leader, which may be this node. `onResult` is called once, possibly synchronously. */
export function sendStep(
  context: KvContext,
  group: number,
  step: TxnStep,
  onResult: (result: StepResult) => void,
  timeoutMs = stepTimeoutMs(context),
): void {
  const frame = encodeStep(group, step);
  // Write the frame header.
  stampRequest(frame, FRAME.write, /* requestId */ 0, timeoutMs, group);
  context.submit(frame, stepRequester(onResult));
}

/**
 * Returns a requester (the receiver of a request's response) that passes the step's result to `onResult`. It ignores
 * `leader` frames, which only say who leads the group.
 */
export function stepRequester(onResult: (result: StepResult) => void): Requester {
  return { alive: true, reply: (frame) => (frame[0] === FRAME.leader ? undefined : onResult(readStepResult(frame))) };
}

export function readStepResult(frame: Uint8Array): StepResult {
  try {
    if (frame[0] === FRAME.error) {
      const { outcome, message } = decodeError(frameBody(frame));
      if (outcome !== 'not-applied') return 'unknown';
      return message === QUEUE_MOVING.message ? 'queueMoving' : 'refused';
    }
    const reader = new ResultReader(frameBody(frame));
    // The batch must have been applied, and its only command (`next`) must have succeeded.
    if (reader.status !== BATCH_STATUS.applied || !reader.next() || reader.commandStatus !== COMMAND_STATUS.ok)
      return 'refused';
    // If the output did not fit in the response, the caller cannot continue, and treats the step like a lost response.
    return reader.isValueOmitted ? 'unknown' : { revision: reader.revision, bytes: reader.copyValue() };
  } catch {
    return 'unknown'; // a malformed response, which a correct node never sends
  }
}

/**
 * A read set, or one chunk of a write set, with the fields of its header. `name` is the id of the participant's lock.
 * `count` is the number of keys in a read set, or the number of chunks that follow in a write set.
 */
export type KeySetChunk = StepOutput & ReturnType<typeof decodeTxnPayloadHeader>;

/**
 * Decodes the read set from a prepare step, or the write set from a decide step. Returns undefined if the step failed.
 */
export function readKeySetChunk(result: StepResult): KeySetChunk | undefined {
  try {
    return typeof result === 'string' ? undefined : { ...result, ...decodeTxnPayloadHeader(result.bytes) };
  } catch {
    return undefined;
  }
}

/** Returns the `BATCH_STATUS` of a write response, or undefined for any other frame. */
export function batchStatusOf(frame: Uint8Array): number | undefined {
  return frame[0] === FRAME.writeReply ? ResultReader.statusOf(frameBody(frame)) : undefined;
}
