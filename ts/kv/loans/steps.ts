// Sends the steps of two-phase commit, and decodes their results. A step is an internal write from this node to a
// group.

import { fromLatin1 } from '../../base/bytes.js';
import { encodeSingleCommand, stampRequest } from '../../proto/command-batch.js';
import { decodeError } from '../../proto/control-frames.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { decodeTxnPayloadHeader } from '../../proto/loans.js';
import { BATCH_STATUS, COMMAND_STATUS, ResultReader } from '../../proto/result-batch.js';
import type { KvContext } from '../context.js';
import type { Requester } from '../requester.js';

export interface Step {
  readonly kind: number;
  readonly flags?: number;
  readonly key?: string;
  readonly value: Uint8Array;
  readonly number?: number;
}

export interface Done {
  readonly revision: number;
  readonly bytes: Uint8Array;
}

/** `refused` means that the step was not applied and never will be. `unknown` means that it may have been applied. */
export type Answer = Done | 'refused' | 'unknown';

/** Returns the timeout of a step. It is also how long a transaction tries to lock the keys of one shard. */
export function patienceMs({ host }: KvContext): number {
  return Math.max(1_000, host.electionTimeoutMs);
}

export function frameOfStep(group: number, { kind, key = '', ...rest }: Step): Buffer {
  return encodeSingleCommand(group, kind, fromLatin1(key), rest);
}

/** Sends a step to the group's leader, which may be this node. `onResult` is called once, possibly synchronously. */
export function send(context: KvContext, group: number, step: Step, then: (answer: Answer) => void): void {
  const frame = frameOfStep(group, step);
  stampRequest(frame, FRAME.write, 0, patienceMs(context), group);
  context.ask(frame, listener(then));
}

export function listener(then: (answer: Answer) => void): Requester {
  return { alive: true, reply: (frame) => (frame[0] === FRAME.leader ? undefined : then(answerIn(frame))) };
}

export function answerIn(frame: Uint8Array): Answer {
  try {
    if (frame[0] === FRAME.error)
      return decodeError(frameBody(frame)).outcome === 'not-applied' ? 'refused' : 'unknown';
    const result = new ResultReader(frameBody(frame));
    if (result.status !== BATCH_STATUS.applied || !result.next() || result.commandStatus !== COMMAND_STATUS.ok)
      return 'refused';
    return result.isValueOmitted ? 'unknown' : { revision: result.revision, bytes: result.copyValue() };
  } catch {
    return 'unknown'; // a malformed response, which a correct node never sends
  }
}

/** A chunk of a read set or a write set. */
export type Parcel = Done & ReturnType<typeof decodeTxnPayloadHeader>;

/**
 * Decodes the read set from a prepare step, or the write set from a decide step. Returns undefined if the step failed.
 */
export function parcelIn(answer: Answer): Parcel | undefined {
  try {
    return typeof answer === 'string' ? undefined : { ...answer, ...decodeTxnPayloadHeader(answer.bytes) };
  } catch {
    return undefined;
  }
}

/** Returns the status of the ResultBatch in a write response, or undefined for any other frame. */
export function statusIn(frame: Uint8Array): number | undefined {
  return frame[0] === FRAME.writeReply ? ResultReader.statusOf(frameBody(frame)) : undefined;
}
