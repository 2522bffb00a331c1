// Sends the two-phase commit steps of cross-shard transactions (see transactions.ts), and decodes their results. A step
// is an internal write from this node to a group.

import { fromLatin1 } from '../../base/bytes.js';
import { encodeSingleCommand, stampRequest } from '../../proto/command-batch.js';
import { decodeError } from '../../proto/connection-frames.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { BATCH_STATUS, COMMAND_STATUS, ResultReader } from '../../proto/result-batch.js';
import { decodeTxnPayloadHeader } from '../../proto/txn.js';
import type { KvContext } from '../context.js';
import type { Requester } from '../requester.js';

/** The fields of the step's command. `kind` is a `COMMAND`, which determines the meaning of the other fields. */
export interface TxnStep {
  readonly kind: number;
  readonly flags?: number;
  readonly key?: string;
  readonly value: Uint8Array;
  /** The numeric argument, such as the coordinator's shard id (prepare) or a chunk index (decide). */
  readonly number?: number;
}

export interface StepOutput {
  /** The revision (write sequence number) of the shard that ran the step. */
  readonly revision: number;
  /** A read set (prepare), a write set (decide), or the end of the shard's key range (resolve). */
  readonly bytes: Uint8Array;
}

/** `refused` means that the step was not applied and never will be. `unknown` means that it may have been applied. */
export type StepResult = StepOutput | 'refused' | 'unknown';

/** Returns the timeout of a step. It is also how long a transaction tries to lock the keys of one shard. */
export function stepTimeoutMs({ multiRaft }: KvContext): number {
  return Math.max(1_000, multiRaft.electionTimeoutMs);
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
): void {
  const frame = encodeStep(group, step);
  stampRequest(frame, FRAME.write, /* requestId */ 0, stepTimeoutMs(context), group);
  context.submit(frame, stepRequester(onResult));
}

/** Returns a requester that passes the step's result to `onResult`. Leader hints are not responses, and are ignored. */
export function stepRequester(onResult: (result: StepResult) => void): Requester {
  return { alive: true, reply: (frame) => (frame[0] === FRAME.leader ? undefined : onResult(readStepResult(frame))) };
}

export function readStepResult(frame: Uint8Array): StepResult {
  try {
    if (frame[0] === FRAME.error)
      return decodeError(frameBody(frame)).outcome === 'not-applied' ? 'refused' : 'unknown';
    const reader = new ResultReader(frameBody(frame));
    if (reader.status !== BATCH_STATUS.applied || !reader.next() || reader.commandStatus !== COMMAND_STATUS.ok)
      return 'refused';
    // If the output did not fit in the response, the caller cannot continue, and treats the step like a lost response.
    return reader.isValueOmitted ? 'unknown' : { revision: reader.revision, bytes: reader.copyValue() };
  } catch {
    return 'unknown'; // a malformed response, which a correct node never sends
  }
}

/** A chunk of a read set (the values of the locked keys) or a write set (the transaction's changes to them). */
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

/** Returns the status of the ResultBatch in a write response, or undefined for any other frame. */
export function batchStatusOf(frame: Uint8Array): number | undefined {
  return frame[0] === FRAME.writeReply ? ResultReader.statusOf(frameBody(frame)) : undefined;
}
