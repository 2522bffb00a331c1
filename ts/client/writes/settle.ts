// Distributes the results of a batch of writes to its pending calls. `pending.settle` only marks a call as settled and
// returns true if it was still pending; `call.resolve` then resolves its promise.
//
// Each call is one command, and a batch's commands have consecutive revisions (write sequence numbers). `ResultReader`
// is a cursor over their results, which `next` advances.
import { EraftError } from '../../base/errors.js';
import { COMMAND_STATUS, type ResultReader } from '../../proto/result-batch.js';
import type { PendingCalls } from '../call.js';
import { appliedWithoutResult, EntriesOmittedError, skipFailedConditions, type WriteCall } from './call.js';
import type { SessionBatch } from './session.js';

/**
 * Settles the calls of an applied batch.
 *
 * @returns The calls that must be submitted again, of which there are two kinds. One is a range deletion that has more
 *   keys to delete. The other is a failed transaction whose response had no room for the current values of the keys
 *   that it compared. It changed nothing, so it is safe to repeat in a batch of its own.
 */
export function settleApplied(batch: SessionBatch, result: ResultReader, pending: PendingCalls): WriteCall[] {
  const toResubmit: WriteCall[] = [];
  const { calls } = batch.contents;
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
    if (pending.settle(call)) call.resolve({ revision });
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
    pending.reject(call, toCallError(error, revision));
    return true;
  }
  // `deletion` is the progress of a `deleteRange` call, and is undefined for other calls.
  if (call.decoder.deletion?.isComplete === false) return false;
  if (pending.settle(call)) call.resolve(value);
  return true;
}

function toCallError(error: unknown, revision: number): unknown {
  if (error instanceof EntriesOmittedError)
    return new EraftError(
      'ERAFT_FRAME_TOO_LARGE',
      'conditions failed and nothing was changed, but their entries are too large for one response. Use fewer conditions on large values',
    );
  // A TypeError means that the key's previous value, which the call asked for, is not valid UTF-8. Passing it on would
  // wrongly suggest that the write was not applied.
  if (error instanceof TypeError) return appliedWithoutResult(revision, error.message, error);
  return error;
}

/**
 * Settles a retried batch that had already been applied, and whose results the cluster no longer stores. Writes that
 * return only a revision still succeed, because it can be derived from the batch's first revision.
 */
export function settleWithoutStoredResults(batch: SessionBatch, result: ResultReader, pending: PendingCalls): void {
  const { calls } = batch.contents;
  for (let i = 0; i < calls.length; i++) {
    const call = calls[i];
    if (call === undefined || call.isSettled) continue;
    // Zero means that the revision is no longer known either.
    const revision = result.firstRevision === 0 ? 0 : result.firstRevision + i;
    if (call.decoder.returnsOnlyRevision && revision > 0) {
      if (pending.settle(call)) call.resolve({ revision });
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
export function markBlockedCalls({ contents }: SessionBatch, result: ResultReader): boolean {
  const newlyBlocked = contents.calls.filter(
    (call) => result.next() && result.commandStatus !== COMMAND_STATUS.ok && !call.isBlocked,
  );
  for (const call of newlyBlocked) call.isBlocked = true;
  return newlyBlocked.length > 0;
}
