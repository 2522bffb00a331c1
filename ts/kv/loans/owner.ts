// The participant's side of cross-shard transactions. It grants locks in queue order, and resolves them.
import { EraftError } from '../../base/errors.js';
import type { DecodedCommand } from '../../proto/command-batch.js';
import { decodeTxnPayloadHeader, decodeLockRequests, PREPARE_MODE } from '../../proto/loans.js';
import { copySlice } from '../../proto/table.js';
import type { Pending } from '../pending.js';
import { Claim } from './claims.js';
import { type LoanParts, proposesIn } from './parts.js';
import { answerIn, parcelIn } from './steps.js';

export interface Pause {
  end(): void;
}

export class Owner {
  readonly #parts: LoanParts;
  readonly #asked = new Map<Pending, Claim>();
  /** The granted locks by name. `index` is a log index at which the state machine is known to have the lock. */
  readonly #lent = new Map<string, { readonly claim: Claim; readonly index: number }>();
  /** Maps each active pause to its `onDrained` callback, or to null once that has been called. */
  readonly #pauses = new Map<Pause, (() => void) | null>();
  /** The most recent prepare step, until it is in a log entry. `#lastPrepareIndex` is then the index of that entry. */
  #gathered: Pending | null = null;
  #index = 0;

  constructor(parts: LoanParts) {
    this.#parts = parts;
  }

  get isIdle(): boolean {
    return this.#asked.size + this.#lent.size === 0 && this.#isApplied;
  }

  get #isApplied(): boolean {
    return this.#gathered === null && this.#parts.group.applier.applied >= this.#index;
  }

  lend(frame: Uint8Array, pending: Pending, { flags, value }: DecodedCommand): void {
    const { claims, group } = this.#parts;
    const claim = new Claim(true, decodeLockRequests(value));
    this.#asked.set(pending, claim);
    pending.divert = (answer) => {
      const parcel = parcelIn(answerIn(answer));
      if (this.#asked.delete(pending) && parcel !== undefined)
        this.#lent.set(parcel.name, { claim, index: group.applier.target });
      else claims.leave(claim);
      return false;
    };
    if (claims.enter(claim) || flags === PREPARE_MODE.continuation) this.#propose(frame, pending);
    else if (flags === PREPARE_MODE.tryLock) refuse(pending);
    else {
      const copy = copySlice(frame, 0, frame.length);
      claim.onTurn = () => this.#propose(copy, pending);
    }
  }

  #propose(frame: Uint8Array, pending: Pending): void {
    const { group, writes } = this.#parts;
    if (this.#pauses.size > 0 || !proposesIn(group) || pending.abandoned()) refuse(pending);
    else if (writes.take(frame, pending)) this.#gathered = pending;
  }

  takeBack(frame: Uint8Array, pending: Pending, { value, number }: DecodedCommand): void {
    const { name, count } = decodeTxnPayloadHeader(value);
    pending.divert = (answer) => {
      if (count === 0 && typeof answerIn(answer) !== 'string') this.#end(name);
      return false;
    };
    this.#parts.group.raiseRevision(number);
    this.#parts.writes.take(frame, pending);
  }

  #end(name: string): void {
    const loan = this.#lent.get(name);
    this.#lent.delete(name);
    if (loan !== undefined) this.#parts.claims.leave(loan.claim);
  }

  /** Called when `waiters` are in the log at or before `index`, or will never be proposed. */
  onProposed(index: number, waiters: readonly Pending[]): void {
    if (this.#gathered === null || !waiters.includes(this.#gathered)) return;
    this.#gathered = null;
    this.#index = index;
  }

  /**
   * Drops the locks that the state machine no longer has, for example after a split, and rejects abandoned prepare
   * steps.
   */
  sweep(open: ReadonlyMap<string, unknown>): void {
    const { applied } = this.#parts.group.applier;
    for (const [name, { index }] of this.#lent) if (index <= applied && !open.has(name)) this.#end(name);
    for (const pending of this.#asked.keys()) if (pending.abandoned()) refuse(pending);
  }

  /** Called on loss of leadership. Rejects the prepare steps that were still queued. */
  stop(): void {
    const asked = [...this.#asked];
    this.#asked.clear();
    for (const [pending] of asked) if (pending.fate === 'held') refuse(pending);
    for (const [, claim] of asked) this.#parts.claims.leave(claim);
    for (const name of this.#lent.keys()) this.#end(name);
    this.#index = 0;
  }

  pause(onDrained: () => void): Pause {
    const pause = { end: () => void this.#pauses.delete(pause) };
    this.#pauses.set(pause, onDrained);
    this.onApplied();
    return pause;
  }

  onApplied(): void {
    if (this.#pauses.size === 0 || ![...this.#pauses.values()].some(Boolean)) return;
    const { context, group } = this.#parts;
    if (!group.isEstablishedLeader || group.isStopped) return;
    if (this.#isApplied && context.machine.transactionLocks(group.id).every(({ home }) => home === group.id)) {
      for (const [pause, onDrained] of this.#pauses) {
        this.#pauses.set(pause, null);
        onDrained?.();
      }
    } else if (!group.applier.isIdle) {
      group.applyNow();
      group.schedule();
    }
  }
}

const TAKEN = new EraftError('ERAFT_KEY_LENT', 'the keys cannot be locked at the moment');

/**
 * Rejects a transaction step. Lock conflicts between nodes are routine, so the rejection metric does not count them.
 */
export function refuse(pending: Pending): void {
  pending.fail(TAKEN);
}
