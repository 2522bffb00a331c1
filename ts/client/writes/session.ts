// Write sessions. A session numbers its batches, so that a batch is applied once however often it is sent (Raft thesis,
// §6.3). A *copy* is one transmission of a batch, and a *call* is one write that the application has requested. A batch
// is *in doubt* while it may still be applied and has no result. A *pipeline* (pipeline.ts) sends the batches for one
// shard and handles their responses.
import type { EraftError, Outcome } from '../../base/errors.js';
import type { SessionCredentials } from '../../proto/command-batch.js';
import { FRAME } from '../../proto/frame.js';
import type { ResponseHandler } from '../channel.js';
import type { Shard } from '../shard-map.js';
import { type QueuedBatch, type UnbatchedWrite, unbatchWrites } from './batch-queue.js';
import type { WriteCall, WriteLocation } from './call.js';

/** The batch's interface to its pipeline. */
export interface BatchOwner {
  readonly lastError: EraftError | undefined;
  onBatchResponse(batch: SessionBatch, body: Uint8Array): void;
  onBatchRejected(batch: SessionBatch, error: EraftError): void;
  /** The connection was lost before a response arrived. */
  onBatchLost(batch: SessionBatch): void;
  /** Gives up on a call that timed out or was aborted, and returns whether it is known to be not applied. */
  withdrawFromBatch(batch: SessionBatch, call: WriteCall): Outcome;
}

/**
 * A batch that has been assigned a sequence number in a session. Its bytes do not change while any transmitted copy may
 * still reach the log.
 */
export class SessionBatch implements ResponseHandler, WriteLocation {
  readonly responseKind = FRAME.writeReply;
  readonly #owner: BatchOwner;
  readonly session: WriteSession;
  readonly sequence: number;
  readonly contents: QueuedBatch;
  readonly frame: Buffer;
  /** The shard's key range and group, as the client knew them when it routed the batch's calls. */
  readonly shard: Shard;
  /** True if a copy was sent on the current connection and has no response yet. */
  isInFlight = false;
  /** The time at which the last copy was sent. */
  sentAt = 0;
  /** True if a copy was lost or failed with an unknown outcome, so that it may be in the Raft log now or later. */
  maybeProposed = false;
  /** True if the last copy was rejected because it arrived before an earlier batch of the session. */
  followsGap = false;
  /** True once the batch is removed from its session. Later responses to its copies are ignored. */
  hasLeftSession = false;

  constructor(owner: BatchOwner, session: WriteSession, contents: QueuedBatch, frame: Buffer, shard: Shard) {
    this.#owner = owner;
    this.session = session;
    this.sequence = session.nextSequence;
    this.contents = contents;
    this.frame = frame;
    this.shard = shard;
    for (const call of contents.calls) call.location = this;
  }

  /**
   * True if every copy so far was rejected as `not-applied`, so that the batch cannot reach the log unless it is sent
   * again.
   */
  get certainlyNotProposed(): boolean {
    return !this.isInFlight && !this.maybeProposed;
  }

  /**
   * True if the batch may still be applied. This holds for as long as it is in its session, even if it is
   * `certainlyNotProposed`, because it will then be sent again.
   */
  get isInDoubt(): boolean {
    return !this.hasLeftSession;
  }

  get isAwaited(): boolean {
    return this.contents.calls.some((call) => !call.isSettled);
  }

  /** The latest deadline among the pending calls, or 0 if none is pending. */
  get deadline(): number {
    let deadline = 0;
    for (const call of this.contents.calls) if (!call.isSettled && call.deadline > deadline) deadline = call.deadline;
    return deadline;
  }

  get lastError(): EraftError | undefined {
    return this.#owner.lastError;
  }

  withdraw(call: WriteCall): Outcome {
    return this.#owner.withdrawFromBatch(this, call);
  }

  onResponse(body: Uint8Array): void {
    this.#owner.onBatchResponse(this, body);
  }

  onRejected(error: EraftError): void {
    this.isInFlight = false;
    this.#owner.onBatchRejected(this, error);
  }

  onLost(): void {
    this.isInFlight = false;
    this.maybeProposed = true;
    this.#owner.onBatchLost(this);
  }
}

/** Returns all writes of a batch, including those whose calls are already settled. */
export function writesInBatch({ frame, contents }: SessionBatch): UnbatchedWrite[] {
  return unbatchWrites(frame, contents.calls);
}

/** A registered session. Its batches are applied in sequence without gaps, so a missing batch blocks all later ones. */
export class WriteSession implements SessionCredentials {
  /**
   * The session id. It is the revision (the shard's sequence number for commands) of the command that registered the
   * session.
   */
  readonly id: number;
  /** Sent with every batch, so that no other client can use the session. */
  readonly secret: Uint8Array;
  nextSequence = 1;
  /** The batches without a result, in sequence order. */
  readonly batches: SessionBatch[] = [];
  /**
   * True if the cluster has reported the session as unknown. Batches that are not yet in the log can no longer be
   * applied.
   */
  isExpired = false;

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
  get sequenceSpan(): number {
    return this.nextSequence - this.acknowledged;
  }

  /** True if any of the session's calls is still pending. */
  get isAwaited(): boolean {
    return this.batches.some((batch) => batch.isAwaited);
  }

  /**
   * Yields, in order, the batches that have no result and are not in flight. The caller must send each batch before
   * advancing the iterator.
   */
  *batchesToResend(): Iterable<SessionBatch> {
    let isEarlierInFlight = false;
    let hasResent = false;
    for (const batch of [...this.batches]) {
      if (batch.hasLeftSession) continue;
      if (batch.isInFlight) {
        isEarlierInFlight = true;
        continue;
      }
      // A `followsGap` batch was rejected for overtaking an earlier one. Resending it while an earlier batch is in
      // flight could repeat that, so skip it, unless this loop has just resent an earlier batch for it to follow.
      if (batch.followsGap && isEarlierInFlight && !hasResent) continue;
      hasResent = true;
      yield batch;
    }
  }

  remove(batch: SessionBatch): void {
    const index = this.batches.indexOf(batch);
    if (index >= 0) this.batches.splice(index, 1);
  }

  /** Removes and returns `from` and all later batches. */
  removeFrom(from: SessionBatch): SessionBatch[] {
    const index = this.batches.indexOf(from);
    const removed = index < 0 ? [] : this.batches.splice(index);
    for (const batch of removed) batch.hasLeftSession = true;
    return removed;
  }
}

/** The current and the retired sessions of one pipeline. */
export class WriteSessions {
  /** The session that receives new batches. */
  current: WriteSession | undefined;
  /** Sessions that receive no new batches, but still have batches without a result. */
  retired: WriteSession[] = [];

  get batches(): SessionBatch[] {
    return [...this.retired, this.current].flatMap((session) => session?.batches ?? []);
  }

  get isEmpty(): boolean {
    return this.retired.length === 0 && (this.current?.batches.length ?? 0) === 0;
  }

  get isAwaited(): boolean {
    return this.current?.isAwaited === true || this.hasRetiredWaiters;
  }

  /** True if a caller is still waiting for a batch of a retired session. */
  get hasRetiredWaiters(): boolean {
    return this.retired.length > 0 && this.retired.some((session) => session.isAwaited);
  }

  /** Stops giving new batches to a session, and forgets it if it has no batches left. May be called repeatedly. */
  retire(session: WriteSession): void {
    if (this.current === session) {
      this.current = undefined;
      this.retired.push(session);
    }
    if (session.batches.length === 0) this.retired = this.retired.filter((other) => other !== session);
  }

  removeBatch(batch: SessionBatch): void {
    batch.session.remove(batch);
    batch.hasLeftSession = true;
    if (batch.session !== this.current) this.retire(batch.session);
  }
}
