// The sessions of one write pipeline (Raft thesis, §6.3), and their batches. pipeline.ts defines the terms, and decides
// what happens after each response.
//
// A pipeline registers a session when it first needs one. The session is current until a batch leaves a gap in its
// sequence or is blocked, or the cluster no longer knows it. It is then retired, and forgotten once its last batch is
// removed. Only a retired session can be expired. A batch has at most one copy in flight.

import type { EraftError, Outcome } from '../../base/errors.js';
import { invariant } from '../../base/invariant.js';
import { decodeBatchSummary, type SessionCredentials } from '../../proto/command-batch.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { type CallLocation, isAwaited } from '../call.js';
import type { ResponseHandler } from '../channel.js';
import type { Shard } from '../shard-map.js';
import type { QueuedBatch } from './batch-queue.js';
import type { WriteCall, WriteLocation } from './call.js';

/** The pipeline, to which a batch passes the events of its copies and calls. */
interface BatchOwner extends CallLocation {
  onBatchResponse(batch: SessionBatch, body: Uint8Array): void;
  onBatchRejected(batch: SessionBatch, error: EraftError): void;
  onBatchLost(batch: SessionBatch): void;
  withdrawFromBatch(batch: SessionBatch, call: WriteCall): Outcome;
  sendCancel(requestId: number): void;
}

type CurrentSession =
  | { readonly state: 'none' | 'registering'; readonly session?: undefined }
  | { readonly state: 'registered'; readonly session: WriteSession };

/**
 * A batch that has been assigned a sequence number in a session. Its bytes do not change while any transmitted copy may
 * still reach the log. `state` changes only through the `mark` methods.
 */
export class SessionBatch implements ResponseHandler, WriteLocation {
  readonly responseKind = FRAME.writeReply;
  readonly #pipeline: BatchOwner;
  readonly session: WriteSession;
  readonly sequence: number;
  readonly contents: QueuedBatch;
  readonly frame: Buffer;
  /** The shard's key range and group, as the client knew them when it routed the batch's calls. */
  readonly shard: Shard;
  /**
   * The state of the last copy. `in-flight`: it was sent on the current connection and has no response yet.
   * `follows-gap`: it was rejected because it arrived before an earlier batch of the session. `keys-moved`: the log has
   * reported that a split has moved its keys, so that no copy can be applied, even one that is in doubt.
   * `ended`: it was answered in another way or lost, or none has been sent.
   */
  lastCopy: 'in-flight' | 'follows-gap' | 'keys-moved' | 'ended' = 'ended';
  /** The time at which the last copy was sent. */
  sentAt = 0;
  /** The request id of the last copy. */
  requestId: number | undefined;
  /**
   * Only moves forward, and may skip `in-doubt`:
   * - `unproposed`: every copy that has ended was rejected as not applied. Another may be in flight.
   * - `in-doubt`: a copy was lost or failed with an unknown outcome, so it may be in the Raft log now or later.
   * - `removed`: it has left its session, and is never sent again. Of late responses, only ERAFT_FORBIDDEN matters.
   */
  state: 'unproposed' | 'in-doubt' | 'removed' = 'unproposed';
  /** The callbacks of `recall` for the last copy. */
  #onRecalled: Set<() => void> | undefined;

  constructor(pipeline: BatchOwner, session: WriteSession, contents: QueuedBatch, frame: Buffer, shard: Shard) {
    this.#pipeline = pipeline;
    this.session = session;
    this.sequence = session.nextSequence;
    this.contents = contents;
    this.frame = frame;
    this.shard = shard;
    for (const call of contents.calls) call.location = this;
  }

  markSent(now: number): void {
    invariant(!this.isInFlight && this.state !== 'removed', 'a batch is sent only in its session, one copy at a time');
    this.lastCopy = 'in-flight';
    this.sentAt = now;
  }

  markCopyEnded(): void {
    invariant(this.isInFlight, 'each copy of a batch is answered or lost once: sequence', this.sequence);
    this.lastCopy = 'ended';
  }

  markFollowsGap(): void {
    this.lastCopy = 'follows-gap';
  }

  markKeysMoved(): void {
    this.lastCopy = 'keys-moved';
  }

  markOutcomeUnknown(): void {
    if (this.state === 'unproposed') this.state = 'in-doubt';
  }

  markRemoved(): void {
    this.state = 'removed';
  }

  /** False if the frame has been given to another batch, which happens when a requeued batch is sent. */
  get hasOwnSequence(): boolean {
    const { session = 0, sequence } = decodeBatchSummary(frameBody(this.frame));
    return session === this.session.id && sequence === this.sequence;
  }

  get isInFlight(): boolean {
    return this.lastCopy === 'in-flight';
  }

  /**
   * True if every copy so far was rejected as `not-applied`, so that the batch cannot reach the log unless it is sent
   * again.
   */
  get certainlyNotProposed(): boolean {
    return !this.isInFlight && this.state === 'unproposed';
  }

  /**
   * True if the batch may still be applied. This holds for as long as it is in its session, even if it is
   * `certainlyNotProposed`, because it will then be sent again.
   */
  get mayStillApply(): boolean {
    return this.state !== 'removed';
  }

  get lastError(): EraftError | undefined {
    return this.#pipeline.lastError;
  }

  advancedAt(turn: number): number {
    return this.#pipeline.advancedAt(turn);
  }

  withdraw(call: WriteCall): Outcome {
    return this.#pipeline.withdrawFromBatch(this, call);
  }

  /**
   * Asks the node to reject the last copy. A node in this process does so if the copy still waits for a leader: during
   * this call, or later if the node runs on another thread.
   */
  recall(onRejected: () => void): void {
    if (this.state !== 'unproposed' || this.requestId === undefined) return;
    this.#onRecalled ??= new Set();
    this.#onRecalled.add(onRejected);
    this.#pipeline.sendCancel(this.requestId);
  }

  onResponse(body: Uint8Array): void {
    this.#pipeline.onBatchResponse(this, body);
  }

  onRejected(error: EraftError): void {
    const callbacks = this.#onRecalled ?? [];
    this.#onRecalled = undefined;
    this.#pipeline.onBatchRejected(this, error);
    for (const callback of callbacks) callback();
  }

  onLost(): void {
    this.#pipeline.onBatchLost(this);
  }
}

/** A registered session. Its batches are applied in sequence without gaps, so a missing batch blocks all later ones. */
export class WriteSession implements SessionCredentials {
  /** The revision of the command that registered the session. */
  readonly id: number;
  /** Sent with every batch, so that no other client can use the session. */
  readonly secret: Uint8Array;
  nextSequence = 1;
  /** The batches without a result, in sequence order. */
  readonly batches: SessionBatch[] = [];
  /**
   * True if resending the session's batches is futile: the cluster has reported the session as unknown, or the client
   * has lost the permission for a batch in doubt.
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
    return this.batches.some(({ contents }) => isAwaited(contents.calls));
  }

  /**
   * Yields, in order, the batches that have no result and are not in flight. The caller must send each batch before
   * advancing the iterator.
   */
  *batchesToResend(): Iterable<SessionBatch> {
    let isEarlierInFlight = false;
    let hasResent = false;
    for (const batch of [...this.batches]) {
      if (batch.state === 'removed') continue;
      if (batch.isInFlight) {
        isEarlierInFlight = true;
        continue;
      }
      // A `follows-gap` batch was rejected for overtaking an earlier one. Resending it while an earlier batch is in
      // flight could repeat that, so skip it, unless this loop has just resent an earlier batch for it to follow.
      if (batch.lastCopy === 'follows-gap' && isEarlierInFlight && !hasResent) continue;
      hasResent = true;
      yield batch;
    }
  }

  assertState(): void {
    let previous = 0;
    for (const batch of this.batches) {
      const { sequence, state, lastCopy, contents } = batch;
      invariant(previous < sequence, 'the batches of a session are in order: previous, next', previous, sequence);
      invariant(state !== 'removed' && lastCopy !== 'keys-moved', 'a session holds only batches that may be applied');
      invariant(
        contents.calls.every((call) => call.isSettled || call.location === batch),
        'a pending call is in only one batch',
      );
      previous = sequence;
    }
  }

  remove(batch: SessionBatch): void {
    const index = this.batches.indexOf(batch);
    // Results usually arrive in order, and `shift` allocates nothing.
    if (index === 0) this.batches.shift();
    else if (index > 0) this.batches.splice(index, 1);
  }

  /** Removes and returns `from` and all later batches. */
  removeFrom(from: SessionBatch): SessionBatch[] {
    const index = this.batches.indexOf(from);
    const removed = index < 0 ? [] : this.batches.splice(index);
    for (const batch of removed) batch.markRemoved();
    return removed;
  }
}

/** The current and the retired sessions of one pipeline. */
export class WriteSessions {
  /** The session that receives new batches. */
  current: CurrentSession = { state: 'none' };
  /** Sessions that receive no new batches, but still have batches without a result. */
  retired: WriteSession[] = [];

  get batches(): SessionBatch[] {
    return [...this.retired, this.current.session].flatMap((session) => session?.batches ?? []);
  }

  get isIdle(): boolean {
    const { state, session } = this.current;
    return state !== 'registering' && this.retired.length === 0 && (session?.batches.length ?? 0) === 0;
  }

  get isAwaited(): boolean {
    return this.current.session?.isAwaited === true || this.hasRetiredWaiters;
  }

  /** True if a caller is still waiting for a batch of a retired session. */
  get hasRetiredWaiters(): boolean {
    return this.retired.length > 0 && this.retired.some((session) => session.isAwaited);
  }

  assertState(): void {
    invariant(this.current.session?.isExpired !== true, 'an expired session is retired');
    this.current.session?.assertState();
    for (const session of this.retired) {
      invariant(
        session !== this.current.session && session.batches.length > 0,
        'a retired session has an unfinished batch',
      );
      session.assertState();
    }
  }

  /** Stops giving new batches to a session, and forgets it if it has no batches left. May be called repeatedly. */
  retire(session: WriteSession): void {
    if (this.current.session === session) {
      this.current = { state: 'none' };
      this.retired.push(session);
    }
    if (session.batches.length === 0) this.retired = this.retired.filter((other) => other !== session);
  }

  removeBatch(batch: SessionBatch): void {
    batch.session.remove(batch);
    batch.markRemoved();
    if (batch.session !== this.current.session) this.retire(batch.session);
  }
}
