// Write sessions. A session numbers its batches, so that a batch is applied once however often it is sent (Raft thesis,
// §6.3).
import type { EraftError, Outcome } from '../../base/errors.js';
import type { SessionName } from '../../proto/command-batch.js';
import { FRAME } from '../../proto/frame.js';
import type { Awaiting } from '../channel.js';
import type { Shard } from '../shards.js';
import type { WriteCall, WritePlace } from './call.js';
import { type LooseWrite, looseWrites, type WriteParcel } from './parcel.js';

/** The batch's interface to its pipeline. */
export interface BatchOwner {
  readonly lastRefusal: EraftError | undefined;
  onBatchAnswer(batch: WriteBatch, body: Uint8Array): void;
  onBatchRefused(batch: WriteBatch, error: EraftError): void;
  onBatchLost(batch: WriteBatch): void;
  withdrawFromBatch(batch: WriteBatch, call: WriteCall): Outcome;
}

/**
 * A batch that has been assigned a sequence number in a session. Its bytes do not change while any transmitted copy may
 * still reach the log.
 */
export class WriteBatch implements Awaiting, WritePlace {
  readonly answerKind = FRAME.written;
  readonly #owner: BatchOwner;
  readonly session: WriteSession;
  readonly sequence: number;
  readonly parcel: WriteParcel;
  readonly frame: Buffer;
  /** The shard descriptor with which its calls were routed. */
  readonly shard: Shard;
  /** True if a copy was sent on the current connection and has no response yet. */
  outstanding = false;
  /** The time at which the last copy was sent. */
  sentAt = 0;
  /** True if a copy was lost or failed with an unknown outcome, so that the batch may be in the log now or later. */
  maybeProposed = false;
  /** True if the last copy was rejected because it arrived before an earlier batch of the session. */
  gap = false;
  /** True once the batch is removed from its session. Later responses to its copies are ignored. */
  left = false;

  constructor(owner: BatchOwner, session: WriteSession, parcel: WriteParcel, frame: Buffer, shard: Shard) {
    this.#owner = owner;
    this.session = session;
    this.sequence = session.nextSequence;
    this.parcel = parcel;
    this.frame = frame;
    this.shard = shard;
    for (const call of parcel.calls) call.place = this;
  }

  /** True if every copy was rejected as `not-applied`, so that the batch is not in the log and cannot get there. */
  get certainlyNotProposed(): boolean {
    return !this.outstanding && !this.maybeProposed;
  }

  get isInDoubt(): boolean {
    return !this.left;
  }

  get isAwaited(): boolean {
    return this.parcel.calls.some((call) => !call.done);
  }

  /** The latest deadline among the pending calls, or 0 if none is pending. */
  get deadline(): number {
    let deadline = 0;
    for (const call of this.parcel.calls) if (!call.done && call.deadline > deadline) deadline = call.deadline;
    return deadline;
  }

  get lastRefusal(): EraftError | undefined {
    return this.#owner.lastRefusal;
  }

  withdraw(call: WriteCall): Outcome {
    return this.#owner.withdrawFromBatch(this, call);
  }

  onAnswer(body: Uint8Array): void {
    this.#owner.onBatchAnswer(this, body);
  }

  onRefused(error: EraftError): void {
    this.outstanding = false;
    this.#owner.onBatchRefused(this, error);
  }

  onLost(): void {
    this.outstanding = false;
    this.maybeProposed = true;
    this.#owner.onBatchLost(this);
  }
}

/** Returns all writes of a batch, including those whose calls are already settled. */
export function writesOf({ frame, parcel }: WriteBatch): LooseWrite[] {
  return looseWrites(frame, parcel.calls);
}

/** A registered session. Its batches are applied in sequence without gaps, so a missing batch blocks all later ones. */
export class WriteSession implements SessionName {
  /** The session id, which is the revision of its registration. */
  readonly id: number;
  readonly secret: Uint8Array;
  nextSequence = 1;
  /** The batches without a result, in sequence order. */
  readonly batches: WriteBatch[] = [];
  /**
   * True if the cluster has reported the session as unknown. Batches that are not yet in the log can no longer be
   * applied.
   */
  dead = false;

  constructor(id: number, secret: Uint8Array) {
    this.id = id;
    this.secret = secret;
  }

  /**
   * The sequence number up to which all results have been received. The cluster may discard its stored results up to
   * here.
   */
  get acknowledged(): number {
    return (this.batches[0]?.sequence ?? this.nextSequence) - 1;
  }

  /** The number of sequence numbers from the oldest unacknowledged batch through the next new batch. */
  get span(): number {
    return this.nextSequence - this.acknowledged;
  }

  /** True if any of the session's calls is still pending. */
  get isAwaited(): boolean {
    return this.batches.some((batch) => batch.isAwaited);
  }

  /**
   * Yields, in order, the batches that have no result and are not in flight. The caller must send each one before it
   * requests the next.
   */
  *toRepeat(): Iterable<WriteBatch> {
    let earlierOutstanding = false;
    let repeated = false;
    for (const batch of [...this.batches]) {
      if (batch.left) continue;
      if (batch.outstanding) {
        earlierOutstanding = true;
        continue;
      }
      // This batch would hit the same gap again, unless an earlier batch was just resent ahead of it.
      if (batch.gap && earlierOutstanding && !repeated) continue;
      repeated = true;
      yield batch;
    }
  }

  remove(batch: WriteBatch): void {
    const at = this.batches.indexOf(batch);
    if (at >= 0) this.batches.splice(at, 1);
  }

  /** Removes and returns `from` and all later batches. */
  cut(from: WriteBatch): WriteBatch[] {
    const at = this.batches.indexOf(from);
    const cut = at < 0 ? [] : this.batches.splice(at);
    for (const batch of cut) batch.left = true;
    return cut;
  }
}

/** The current and the retired sessions of one pipeline. */
export class WriteSessions {
  /** The session that receives new batches. */
  current: WriteSession | undefined;
  /** Sessions that receive no new batches, but still have batches in doubt. */
  retired: WriteSession[] = [];

  get batches(): WriteBatch[] {
    return [...this.retired, this.current].flatMap((session) => session?.batches ?? []);
  }

  get isEmpty(): boolean {
    return this.retired.length === 0 && (this.current?.batches.length ?? 0) === 0;
  }

  get isAwaited(): boolean {
    return this.current?.isAwaited === true || this.hasOldCalls;
  }

  get hasOldCalls(): boolean {
    return this.retired.length > 0 && this.retired.some((session) => session.isAwaited);
  }

  retire(session: WriteSession): void {
    if (this.current === session) {
      this.current = undefined;
      this.retired.push(session);
    }
    if (session.batches.length === 0) this.retired = this.retired.filter((other) => other !== session);
  }

  forget(batch: WriteBatch): void {
    batch.session.remove(batch);
    batch.left = true;
    if (batch.session !== this.current) this.retire(batch.session);
  }
}
