// The state of one write call, and how the results of a batch become the return values of its calls.
//
// An *entry* here is a key with its value and revision, not a Raft log entry. `ResultReader` is a cursor over the
// results of a batch. The result of a failed transaction is followed by one more result for each failed condition.
import { EraftError, type Outcome } from '../../base/errors.js';
import { COMMAND } from '../../proto/command-batch.js';
import { COMMAND_STATUS, type ResultReader } from '../../proto/result-batch.js';
import { Call, type CallLocation, type PendingCalls } from '../call.js';
import { createEntry } from '../entry.js';
import type { EntryCodec, RetainedBytes } from '../entry-codec.js';
import type { Entry, OperationResult, SwapResult, TransactionResult, WriteResult } from '../key-value.js';
import type { Command } from '../options.js';
import type { RangeDeletion } from './range-deletion.js';

/** The queue or batch that currently holds a write. */
export interface WriteLocation extends CallLocation {
  /** Removes a call that timed out or was aborted. Returns 'not-applied', or 'unknown' if it may still be applied. */
  withdraw(call: WriteCall): Outcome;
  /** True if the writes here may still be applied, even if their calls have already been rejected. */
  readonly mayStillApply?: boolean;
  /** Takes sent writes back from the node if possible. Returns true if `withdraw` would now return 'not-applied'. */
  tryRecall?(): boolean;
}

/** Decodes the result of one kind of write. */
export interface ResultDecoder {
  /** True for a put or delete that returns only its revision, and so needs no result in the response. */
  readonly returnsOnlyRevision: boolean;
  /** The progress of the call, if it is a deleteRange. */
  readonly deletion?: RangeDeletion;
  /**
   * Decodes the current result, and consumes any failed conditions that follow it.
   * @throws EraftError if the command failed.
   */
  decode(call: WriteCall, result: ResultReader, revision: number): unknown;
}

export class WriteCall extends Call {
  readonly decoder: ResultDecoder;
  /** The stored keys of the returned entries: the written key, or for a transaction the keys of its conditions. */
  readonly keys: readonly RetainedBytes[];
  readonly codec: EntryCodec<unknown, unknown>;
  declare location: WriteLocation | undefined;
  /** A sequence number that gives the order in which writes were called. */
  order = 0;
  /**
   * True if a node has refused the write because a cross-shard transaction has kept one of the write's keys locked for
   * a long time. The call is still pending, and is retried separately from other writes.
   */
  isBlocked = false;
  /**
   * This field and the next two locate the call in its encoded batch, which has an array of fixed-size command
   * headers and a data area for keys and values.
   */
  firstHeader = 0;
  headerCount = 0;
  dataBytes = 0;

  constructor(
    deadline: number,
    resolve: (value: never) => void,
    reject: (error: unknown) => void,
    decoder: ResultDecoder,
    codec: EntryCodec<unknown, unknown>,
    keys: readonly RetainedBytes[],
  ) {
    super(deadline, reject, resolve);
    this.decoder = decoder;
    this.codec = codec;
    this.keys = keys;
  }

  /** True if the call is pending, or if it has been rejected although its batch was sent and may still be applied. */
  get mayStillApply(): boolean {
    return !this.isSettled || this.location?.mayStillApply === true;
  }

  /** Returns the value with which to settle a waiting write that must no longer be sent. */
  resultIfObsolete(): unknown {
    return undefined;
  }

  withdraw(): Outcome {
    const outcome = this.location?.withdraw(this) ?? 'not-applied';
    // A deleteRange that has deleted keys in an earlier step is already partially applied.
    return (this.decoder.deletion?.count ?? 0) > 0 ? 'unknown' : outcome;
  }

  /** Rejects the promise. If a deleteRange has already deleted some keys, the error says so. */
  override rejectNow(error: unknown): void {
    super.rejectNow(this.decoder.deletion === undefined ? error : this.decoder.deletion.errorForWholeCall(error));
  }

  timeoutError(outcome: Outcome | undefined): EraftError {
    const cause = this.location?.lastError;
    if (outcome === 'unknown') {
      return new EraftError('ERAFT_TIMEOUT', 'the write timed out after it was sent, and may have been applied', {
        cause,
      });
    }
    if (cause?.code === 'ERAFT_DISK_FULL' || cause?.code === 'ERAFT_OVERLOADED') {
      return new EraftError(cause.code, cause.message, { cause });
    }
    // This write was never sent, so a `cause` with an unknown outcome belongs to an earlier write. Its message would be
    // misleading here.
    if (cause?.outcome === 'unknown')
      return new EraftError('ERAFT_UNAVAILABLE', 'the write was not sent: earlier requests were not confirmed');
    const reason = cause?.message ?? 'the cluster has not responded yet';
    return new EraftError('ERAFT_UNAVAILABLE', `the write was not sent: ${reason}`, { cause });
  }
}

/** Skips the failed conditions that follow the current result, if there are any. */
function skipFailedConditions(result: ResultReader): void {
  if (result.commandStatus !== COMMAND_STATUS.conditionFailed) return;
  for (let remaining = result.conditionCount; remaining > 0; remaining--) result.next();
}

/** A transaction's conditions failed, and their current entries did not fit in the response. Nothing was changed. */
class EntriesOmittedError extends Error {}

/** Call it for a transaction with status `overLimit`. A range condition reports -1 as the failed operation's index. */
export function assertRangesCounted(result: ResultReader): void {
  if (result.number >= 0) return;
  throw new EraftError(
    'ERAFT_OUT_OF_RANGE',
    'a range condition or scan of the transaction covers too much data to check; nothing was changed. Use a smaller range',
  );
}

export function wrongTypeError(subject: string): EraftError {
  const message = `${subject} found a Redis collection, which only Redis commands can read or change; nothing was changed`;
  return new EraftError('ERAFT_WRONG_TYPE', message);
}

export function assertCommandOk(result: ResultReader, operation: string): void {
  const status = result.commandStatus;
  if (status === COMMAND_STATUS.ok) return;
  // For a failed transaction, `result.number` is the index of the operation that failed.
  const subject = operation === 'transaction' ? `operation ${result.number} of the transaction` : operation;
  if (status === COMMAND_STATUS.wrongType) throw wrongTypeError(result.number < 0 ? 'a value condition' : subject);
  if (status === COMMAND_STATUS.notANumber) {
    throw new EraftError(
      'ERAFT_NOT_A_NUMBER',
      `${subject}: the stored value is not an integer between -(2^53 - 1) and 2^53 - 1`,
    );
  }
  if (status === COMMAND_STATUS.overLimit) {
    if (operation === 'transaction') assertRangesCounted(result);
    const crossShardCause =
      operation === 'transaction'
        ? ', or the transaction reads more than 64 MiB, or more than 32 MiB of values from other shards'
        : '';
    throw new EraftError(
      'ERAFT_OUT_OF_RANGE',
      `${subject}: the result would be too large (limits: 2^53 - 1 for a number, 1 MiB for a value)${crossShardCause}; nothing was changed`,
    );
  }
  if (status === COMMAND_STATUS.retryLater) {
    throw new EraftError(
      'ERAFT_OVERLOADED',
      `${operation} was not applied because earlier commands in the same log entry used up its work limit; retry the call`,
    );
  }
  skipFailedConditions(result);
  throw new EraftError(
    'ERAFT_OUTCOME_UNKNOWN',
    `${subject}: the response does not match the request; the write may have been applied`,
  );
}

/**
 * Creates the error for a write that was definitely applied, but whose result is unavailable. `revision` is 0 if it is
 * unknown.
 */
export function appliedWithoutResult(revision: number, reason: string, cause?: unknown): EraftError {
  const revisionText = revision === 0 ? '' : ` with revision ${revision}`;
  return new EraftError('ERAFT_OUTCOME_UNKNOWN', `the write was applied${revisionText}, but ${reason}`, { cause });
}

function decodePreviousEntry(call: WriteCall, result: ResultReader, revision: number): unknown {
  if (!result.present) return undefined;
  if (result.isValueOmitted)
    throw appliedWithoutResult(
      revision,
      `its previous value of ${result.valueBytes} bytes did not fit in the response`,
    );
  try {
    return decodeEntry(call, /* keyIndex */ 0, result);
  } catch (error) {
    // Passing the error on would wrongly suggest that the write was not applied.
    throw appliedWithoutResult(revision, `the client ${(error as Error).message}`, error);
  }
}

function decodeEntry(call: WriteCall, keyIndex: number, result: ResultReader): Entry<unknown, unknown> {
  const key = call.keys[keyIndex] as RetainedBytes;
  const ttlMs = result.number || undefined;
  return call.codec.decodeEntry(createEntry(key, result.copyValue(), result.revision, ttlMs, result.collection));
}

export const REVISION_ONLY_DECODER: ResultDecoder = {
  returnsOnlyRevision: true,
  decode(_call, result, revision): WriteResult<unknown> {
    assertCommandOk(result, 'write');
    return { revision };
  },
};

/** A put that keeps the TTL reads its key, so it can be rejected, and only its result tells that it was applied. */
export const KEEP_TTL_DECODER: ResultDecoder = { ...REVISION_ONLY_DECODER, returnsOnlyRevision: false };

/** For a put or delete that also returns the key's previous entry. */
export const PREVIOUS_DECODER: ResultDecoder = {
  returnsOnlyRevision: false,
  decode(call, result, revision): WriteResult<unknown> {
    assertCommandOk(result, 'write');
    return { revision, previous: decodePreviousEntry(call, result, revision) };
  },
};

export const APPEND_DECODER: ResultDecoder = {
  returnsOnlyRevision: false,
  decode(_call, result, revision) {
    assertCommandOk(result, 'append');
    return { revision, length: result.number };
  },
};

export const INCREMENT_DECODER: ResultDecoder = {
  returnsOnlyRevision: false,
  decode(_call, result, revision) {
    assertCommandOk(result, 'increment');
    return { revision, value: result.number };
  },
};

/** For `touch`, which changes a key's TTL. */
export const TOUCH_DECODER: ResultDecoder = {
  returnsOnlyRevision: false,
  decode(_call, result) {
    assertCommandOk(result, 'touch');
    // 1 means that the key exists.
    return result.number === 1;
  },
};

/** For the commit of a callback transaction, which needs to know only whether all conditions held. */
export const COMMIT_DECODER: ResultDecoder = {
  returnsOnlyRevision: false,
  decode(_call, result): boolean {
    const hasConflict = result.commandStatus === COMMAND_STATUS.conditionFailed;
    if (hasConflict) skipFailedConditions(result);
    else assertCommandOk(result, 'transaction');
    return !hasConflict;
  },
};

export function deleteRangeDecoderFor(deletion: RangeDeletion): ResultDecoder {
  return {
    returnsOnlyRevision: false,
    deletion,
    decode(_call, result, revision) {
      if (!deletion.retryStep(result.commandStatus)) {
        assertCommandOk(result, 'deleteRange');
        deletion.finishStep(result.number);
      }
      return { revision, count: deletion.count };
    },
  };
}

export const SWAP_DECODER = {
  returnsOnlyRevision: false,
  decode(call, result, revision): SwapResult<unknown> {
    if (result.commandStatus !== COMMAND_STATUS.conditionFailed) {
      assertCommandOk(result, 'transaction');
      return { ok: true, revision };
    }
    const failed: { index: number; current: unknown }[] = [];
    let isOmitted = false;
    let decodeError: EraftError | undefined;
    for (let remaining = result.conditionCount; remaining > 0; remaining--) {
      result.next();
      // Despite its name, `conditionCount` holds the condition's index when the cursor is on a failed condition.
      const index = result.conditionCount;
      isOmitted ||= result.isValueOmitted;
      try {
        if (!isOmitted) failed.push({ index, current: result.present ? decodeEntry(call, index, result) : undefined });
      } catch (cause) {
        // Keep consuming the remaining conditions, because the results of other calls follow them.
        decodeError ??= cause as EraftError;
      }
    }
    if (decodeError !== undefined) throw decodeError;
    if (isOmitted) throw new EntriesOmittedError();
    return { ok: false, failed };
  },
} satisfies ResultDecoder;

export function decodeOperationResults(kinds: readonly number[], result: ResultReader): OperationResult[] {
  let index = 0;
  return kinds.map((kind) => {
    const number = kind === COMMAND.put ? undefined : result.operationResult(index++);
    if (number === undefined) return {};
    // A negative number means that the node did not check whether the key existed.
    if (kind === COMMAND.delete) return number < 0 ? {} : { deleted: number === 1 };
    return kind === COMMAND.increment ? { value: number } : { length: number };
  });
}

export function transactDecoderFor(operations: readonly Command[]): ResultDecoder {
  const kinds = operations.map(({ kind }) => kind);
  return {
    returnsOnlyRevision: false,
    decode(call, result, revision): TransactionResult<unknown> {
      const outcome = SWAP_DECODER.decode(call, result, revision);
      return outcome.ok ? { ok: true, revision, results: decodeOperationResults(kinds, result) } : outcome;
    },
  };
}

/**
 * Settles the calls of an applied batch. They have consecutive revisions.
 *
 * @returns The calls that must be submitted again, of which there are two kinds. One is a range deletion that has more
 *   keys to delete. The other is a failed transaction whose response had no room for the current values of the keys
 *   that it compared. It changed nothing, so it is safe to repeat in a batch of its own.
 */
export function settleApplied(calls: readonly WriteCall[], result: ResultReader, pending: PendingCalls): WriteCall[] {
  const toResubmit: WriteCall[] = [];
  for (let i = 0; i < calls.length; i++) {
    const call = calls[i];
    if (call === undefined) break;
    const revision = result.firstRevision + i;
    if (!result.hasResults) {
      settleWithoutResult(call, revision, pending);
      continue;
    }
    result.next();
    // A failed transaction's result is followed by one result per failed condition, which the cursor must pass even if
    // the caller has stopped waiting.
    if (call.isSettled) skipFailedConditions(result);
    else if (!settleOne(call, result, revision, calls.length === 1, pending)) toResubmit.push(call);
  }
  return toResubmit;
}

/**
 * Settles a call when the response carries only the first revision and no per-call results. This is expected only for
 * writes that return just their revision.
 */
function settleWithoutResult(call: WriteCall, revision: number, pending: PendingCalls): void {
  if (call.decoder.returnsOnlyRevision) {
    pending.resolve(call, { revision });
  } else {
    pending.reject(call, appliedWithoutResult(revision, 'the node sent no result'));
  }
}

/** Settles one call with its result. Returns false if the call must be submitted again instead. */
function settleOne(
  call: WriteCall,
  result: ResultReader,
  revision: number,
  isOnlyCall: boolean,
  pending: PendingCalls,
): boolean {
  let value: unknown;
  try {
    value = call.decoder.decode(call, result, revision);
  } catch (error) {
    // A failed transaction's values did not fit in the response. They may fit if it is sent alone.
    if (error instanceof EntriesOmittedError && !isOnlyCall) return false;
    pending.reject(call, toCallError(error));
    return true;
  }
  // `deletion` is the progress of a `deleteRange` call, and is undefined for other calls.
  if (call.decoder.deletion?.isComplete === false) return false;
  pending.resolve(call, value);
  return true;
}

function toCallError(error: unknown): unknown {
  if (error instanceof EntriesOmittedError)
    return new EraftError(
      'ERAFT_FRAME_TOO_LARGE',
      'conditions failed and nothing was changed, but their entries are too large for one response. Use fewer conditions on large values',
    );
  return error;
}

/**
 * Settles a retried batch that had already been applied, and whose results the cluster no longer stores. Writes that
 * return only a revision still succeed, because it can be derived from the batch's first revision.
 */
export function settleWithoutStoredResults(
  calls: readonly WriteCall[],
  result: ResultReader,
  pending: PendingCalls,
): void {
  for (let i = 0; i < calls.length; i++) {
    const call = calls[i];
    if (call === undefined || call.isSettled) continue;
    // Zero means that the revision is no longer known either.
    const revision = result.firstRevision === 0 ? 0 : result.firstRevision + i;
    if (call.decoder.returnsOnlyRevision && revision > 0) {
      pending.resolve(call, { revision });
    } else {
      pending.reject(
        call,
        appliedWithoutResult(revision, 'the first response was lost and its result is no longer stored'),
      );
    }
  }
}

/**
 * Handles the response to a batch that was refused because a cross-shard transaction has locked some of its keys. The
 * response has one result per call, whose status is `ok` unless the call's keys are locked. Sets `isBlocked` on the
 * calls with locked keys, so that they are retried apart from the others. Returns true if it was newly set on any call.
 */
export function markBlockedCalls(calls: readonly WriteCall[], result: ResultReader): boolean {
  const newlyBlocked = calls.filter(
    (call) => result.next() && result.commandStatus !== COMMAND_STATUS.ok && !call.isBlocked,
  );
  for (const call of newlyBlocked) call.isBlocked = true;
  return newlyBlocked.length > 0;
}
