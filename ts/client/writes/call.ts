// The state of one write call, and the decoders that turn a command's result into the call's return value.
import { EraftError, type Outcome } from '../../base/errors.js';
import { COMMAND_STATUS, type ResultReader } from '../../proto/result-batch.js';
import { Call } from '../call.js';
import type { Codec } from '../codec.js';
import type { Decision, Entry, Written } from '../key-value.js';
import type { Deletion } from './deletion.js';

/** The queue or batch that currently holds a write. */
export interface WritePlace {
  withdraw(call: WriteCall): Outcome;
  /** True if the writes here may still be applied, even if their calls have already been rejected. */
  readonly isInDoubt?: boolean;
  /** The most recent error that kept the write from being sent or accepted. */
  readonly lastRefusal: EraftError | undefined;
}

/** Decodes the result of one kind of write. */
export interface WriteShape {
  /** True for a put or delete that returns only its revision, and so needs no result in the response. */
  readonly blind: boolean;
  /** The progress of the call, if it is a deleteRange. */
  readonly deletion?: Deletion;
  /**
   * Decodes the current result, and consumes any failed conditions that follow it. @throws EraftError if the command
   * failed.
   */
  read(call: WriteCall, result: ResultReader, revision: number): unknown;
}

export class WriteCall extends Call {
  readonly shape: WriteShape;
  /**
   * The keys for the entries in the result, in the caller's encoding: the written key, or the keys of the conditions.
   */
  readonly keys: readonly unknown[];
  readonly codec: Codec<unknown, unknown>;
  readonly #resolve: (value: never) => void;
  place: WritePlace | undefined;
  /** A sequence number that gives the order in which writes were called. */
  order = 0;
  /** True if the write was rejected because of a long-held transaction lock. */
  isHeldUp = false;
  /** This field and the next three locate the call's command headers and data within its batch. */
  headersFrom = 0;
  headers = 0;
  dataFrom = 0;
  dataBytes = 0;

  constructor(
    deadline: number,
    resolve: (value: never) => void,
    reject: (error: unknown) => void,
    shape: WriteShape,
    codec: Codec<unknown, unknown>,
    keys: readonly unknown[],
  ) {
    super(deadline, reject);
    this.#resolve = resolve;
    this.shape = shape;
    this.codec = codec;
    this.keys = keys;
  }

  /** True if the call is pending, or is settled but belongs to a batch that is still in doubt. */
  get isOpen(): boolean {
    return !this.done || this.place?.isInDoubt === true;
  }

  withdraw(): Outcome {
    const outcome = this.place?.withdraw(this) ?? 'not-applied';
    return (this.shape.deletion?.count ?? 0) > 0 ? 'unknown' : outcome;
  }

  override rejectNow(error: unknown): void {
    super.rejectNow(this.shape.deletion === undefined ? error : this.shape.deletion.honest(error));
  }

  expired(outcome: Outcome | undefined): EraftError {
    const cause = this.place?.lastRefusal;
    if (outcome === 'unknown') {
      return new EraftError('ERAFT_TIMEOUT', 'the write timed out after it was sent, and may have been applied', {
        cause,
      });
    }
    if (cause?.code === 'ERAFT_DISK_FULL' || cause?.code === 'ERAFT_OVERLOADED') {
      return new EraftError(cause.code, cause.message, { cause });
    }
    // The unknown outcome belongs to an earlier write, so that error's message would be misleading here.
    if (cause?.outcome === 'unknown')
      return new EraftError('ERAFT_UNAVAILABLE', 'the write was not sent: earlier requests were not confirmed');
    const why = cause?.message ?? 'the cluster has not responded yet';
    return new EraftError('ERAFT_UNAVAILABLE', `the write was not sent: ${why}`, { cause });
  }

  /** Resolves the promise. Call it only after `PendingCalls.settle` has returned true. */
  resolve(value: unknown): void {
    this.#resolve(value as never);
  }
}

/** Skips the failed conditions that follow the current result, if there are any. */
export function skipConditions(result: ResultReader): void {
  if (result.commandStatus !== COMMAND_STATUS.conditionFailed) return;
  for (let left = result.conditionCount; left > 0; left--) result.next();
}

/** A transaction's conditions failed, and their current entries did not fit in the response. Nothing was changed. */
export class EntryLeftOut extends Error {}

export function demandOk(result: ResultReader, what: string): void {
  const status = result.commandStatus;
  if (status === COMMAND_STATUS.ok) return;
  const where = what === 'transaction' ? `operation ${result.number} of the transaction` : what;
  if (status === COMMAND_STATUS.notANumber) {
    throw new EraftError(
      'ERAFT_NOT_A_NUMBER',
      `${where}: the stored value is not an integer between -(2^53 - 1) and 2^53 - 1`,
    );
  }
  if (status === COMMAND_STATUS.overLimit) {
    const or = what === 'transaction' ? ', or the values that it reads from other shards exceed 32 MiB' : '';
    throw new EraftError('ERAFT_OUT_OF_RANGE', `${where}: the result would be too large (limits: 2^53 - 1 for a number, 1 MiB for a value, 100,000 keys for a deletion)${or}; nothing was changed`);
  }
  if (status === COMMAND_STATUS.tooMuchWork) {
    throw new EraftError(
      'ERAFT_OVERLOADED',
      `${what} was not applied because other commands used up the cost budget of its log entry; retry the call`,
    );
  }
  skipConditions(result);
  throw new EraftError(
    'ERAFT_OUTCOME_UNKNOWN',
    `${where}: the response does not match the request; the write may have been applied`,
  );
}

/** Creates the error for a write that was definitely applied, but whose result is unavailable. */
export function appliedWithoutResult(revision: number, why: string, cause?: unknown): EraftError {
  const which = revision === 0 ? '' : ` with revision ${revision}`;
  return new EraftError('ERAFT_OUTCOME_UNKNOWN', `the write was applied${which}, but ${why}`, { cause });
}

function previousEntry(call: WriteCall, result: ResultReader, revision: number): unknown {
  if (!result.present) return undefined;
  if (result.leftOut)
    throw appliedWithoutResult(revision, `its previous value of ${result.valueBytes} bytes did not fit in the response`);
  return entryOf(call, 0, result);
}

function entryOf(call: WriteCall, key: number, result: ResultReader): Entry<unknown, unknown> {
  return { key: call.keys[key], value: call.codec.value(result.copyValue()), revision: result.revision };
}

export const BLIND: WriteShape = {
  blind: true,
  read(_call, result, revision): Written<unknown> {
    demandOk(result, 'write');
    return { revision };
  },
};

export const WITH_PREVIOUS: WriteShape = {
  blind: false,
  read(call, result, revision): Written<unknown> {
    demandOk(result, 'write');
    return { revision, previous: previousEntry(call, result, revision) };
  },
};

export const APPEND: WriteShape = {
  blind: false,
  read(_call, result, revision) {
    demandOk(result, 'append');
    return { revision, length: result.number };
  },
};

export const INCREMENT: WriteShape = {
  blind: false,
  read(_call, result, revision) {
    demandOk(result, 'increment');
    return { revision, value: result.number };
  },
};

export const TOUCH: WriteShape = {
  blind: false,
  read(_call, result) {
    demandOk(result, 'touch');
    return result.number === 1;
  },
};

export function shapeOfDeletion(deletion: Deletion): WriteShape {
  return {
    blind: false,
    deletion,
    read(_call, result, revision) {
      demandOk(result, 'deleteRange');
      deletion.took(result.number);
      return { revision, count: deletion.count };
    },
  };
}

export const TRANSACT: WriteShape = {
  blind: false,
  read(call, result, revision): Decision<unknown> {
    if (result.commandStatus !== COMMAND_STATUS.conditionFailed) {
      demandOk(result, 'transaction');
      return { ok: true, revision };
    }
    const failed: { index: number; current: unknown }[] = [];
    let leftOut = false;
    let unreadable: EraftError | undefined;
    for (let left = result.conditionCount; left > 0; left--) {
      result.next();
      const index = result.conditionCount;
      leftOut ||= result.leftOut;
      try {
        if (!leftOut) failed.push({ index, current: result.present ? entryOf(call, index, result) : undefined });
      } catch (cause) {
        // Keep consuming the remaining conditions, because the results of other calls follow them.
        const why = `a condition failed and nothing was changed, but its entry is unreadable: ${(cause as Error).message}`;
        unreadable ??= new EraftError('ERAFT_BAD_REQUEST', why, { cause });
      }
    }
    if (unreadable !== undefined) throw unreadable;
    if (leftOut) throw new EntryLeftOut();
    return { ok: false, failed };
  },
};
