// Batches the writes for one Raft group, sends them within a session, retries them and distributes the results.
//
// A *session* numbers its batches, so that a retried batch is applied once (session.ts).
//
// A *copy* is one transmission of a batch. A batch is *in doubt* if a copy may have reached the log without a response
// arriving. A session is *retired* when it receives no new batches.
//
// SAFETY: a write is applied at most once, and the outcome that its caller receives is true.
// Claim:   `not-applied` is reported only if no copy can be applied, now or later. A result is reported only if the
//          write was applied exactly once.
// Why:     all copies of a batch have the same bytes, session and sequence number, and the log applies a sequence
//          number once. A batch is re-encoded or moved to another session (QueuedBatch.seal, #requeueFrom) in only two
//          cases: every copy was definitely rejected; or an earlier batch of its session will never be in the log, and
//          nothing after a gap is applied. A group that has lost keys in a split responds with ERAFT_WRONG_SHARD and
//          never regains them, so no copy can be applied after that response either.
// Assumes: a node's `not-applied` response is final for the copy that it answers (docs/protocol.md, "Errors").
// Tested:  test/client/exactly-once.test.ts, against a model of the log with lost, duplicated and delayed copies.
//
// Ordering: a new session is used only when no caller is waiting for a batch of a retired session.
//
// Liveness: a batch in doubt is resent until it gets a response, even after its callers have received `unknown`,
// because later batches of the session depend on it. Starting a new session at every timeout would instead leave all of
// those later writes in doubt.

import { Backoff } from '../../base/backoff.js';
import type { Clock, Random } from '../../base/clock.js';
import { EraftError, type Outcome } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import { encodeRegisterFrame, generateSessionSecret, stampSession } from '../../proto/command-batch.js';
import { FRAME } from '../../proto/frame.js';
import { BATCH_STATUS, ResultReader } from '../../proto/result-batch.js';
import { malformed } from '../../proto/table-reader.js';
import type { PendingCalls } from '../call.js';
import { type Channel, isNodeFailure, type ResponseHandler } from '../channel.js';
import { GroupInflight, type InflightLimiter, SendWindow, StallDetector } from '../flow-control.js';
import type { Command } from '../options.js';
import type { Shard } from '../shard-map.js';
import type { Turn } from '../turn.js';
import {
  earliestUnfinishedOrder,
  type QueuedBatch,
  type UnbatchedWrite,
  type WriteBacklog,
  WriteQueue,
} from './batch-queue.js';
import { markBlockedCalls, settleApplied, settleWithoutStoredResults, type WriteCall } from './call.js';
import { type BatchOwner, SessionBatch, WriteSession, WriteSessions, writesInBatch } from './session.js';

const REGISTRATION_TIMEOUT_MS_MIN = 1_000;

interface WritePipelineOptions {
  readonly channel: Channel;
  readonly pending: PendingCalls;
  readonly turn: Turn;
  /** The size of the unsent writes of all groups. */
  readonly backlog: WriteBacklog;
  /** The limit on frames and bytes in flight, which all groups share. */
  readonly inflight: InflightLimiter;
  /** The clock and the jitter for retry delays. */
  readonly clock: Clock;
  readonly random: Random;
  /** The random source for session secrets. If undefined, the operating system's secure generator is used. */
  readonly secretRandom: Random | undefined;
  /** The timeout of a request for which no caller is waiting. */
  readonly timeoutMs: number;
}

/** The pipeline's interface to the router, which assigns each write to the pipeline of its shard. */
export interface WritePipelineOwner {
  /** Returns writes to the router because `shard` has split. None of them was or will be applied in this group. */
  onStaleRoute(from: WritePipeline, shard: Shard, writes: readonly UnbatchedWrite[]): void;
  /**
   * Returns writes to the router because a cross-shard transaction has locked some of their keys, or because they must
   * wait for earlier writes. None of them was or will be applied.
   *
   * @param blockingGroup - If the blocked batch is itself a cross-shard transaction, the other shard in which it could
   *   not lock its keys.
   */
  onBlocked(writes: readonly UnbatchedWrite[], blockingGroup?: number): void;
  /**
   * Asks the router to stop sending new writes to a pipeline. Called if a batch is in doubt and also blocked by a
   * transaction lock, possibly for a long time.
   *
   * @param unfinished - All writes in the pipeline's sessions that may still be applied.
   */
  detach(pipeline: WritePipeline, unfinished: readonly UnbatchedWrite[]): void;
  /** Returns a deleteRange call that has finished one step and needs another. */
  continueDeletion(call: WriteCall): void;
}

export class WritePipeline implements BatchOwner {
  /** The shard's key range and group, as the router knew them when it routed calls to this pipeline. */
  shard: Shard;
  readonly #stallDetector = new StallDetector();
  /** True if the pipeline accepts no new writes. Later writes to its keys wait, and all others use a new pipeline. */
  isDetached = false;
  readonly #channel: Channel;
  readonly #pending: PendingCalls;
  readonly #turn: Turn;
  readonly #secretRandom: Random | undefined;
  readonly #timeoutMs: number;
  readonly #owner: WritePipelineOwner;
  readonly #queue: WriteQueue;
  readonly #backoff: Backoff;
  /** Congestion control: adapts the limit on this group's bytes in flight to the response times. */
  readonly #sendWindow = new SendWindow();
  /**
   * This group's share of the in-flight limit. It counts every copy in flight, even of a batch that has left its
   * session.
   */
  readonly #groupInflight: GroupInflight;
  readonly #sessions = new WriteSessions();
  #isRegistering = false;
  /**
   * True if queued writes could overtake a batch of a retired session, and so must be routed again before they are
   * sent.
   */
  #mayOvertake = false;
  #lastError: EraftError | undefined;

  constructor(owner: WritePipelineOwner, shard: Shard, options: WritePipelineOptions) {
    this.shard = shard;
    this.#channel = options.channel;
    this.#pending = options.pending;
    this.#turn = options.turn;
    this.#secretRandom = options.secretRandom;
    this.#timeoutMs = options.timeoutMs;
    this.#owner = owner;
    this.#queue = new WriteQueue(options.channel, options.backlog, () => this.lastError);
    this.#backoff = new Backoff(options.clock, options.random, { initialMs: 10, maxMs: 1_000 });
    this.#groupInflight = new GroupInflight(options.inflight);
  }

  get group(): number {
    return this.shard.group;
  }

  /** True if no caller is waiting for a write in this pipeline. */
  get hasNoWaitingCallers(): boolean {
    return this.#queue.isEmpty && !this.#sessions.isAwaited;
  }

  /**
   * The lowest `WriteCall.order` (a number that grows with each write call) among the writes that may still be applied,
   * or Infinity if there are none.
   */
  get earliestUnfinishedOrder(): number {
    return earliestUnfinishedOrder([...this.#sessions.batches.map(({ contents }) => contents), ...this.#queue.batches]);
  }

  /** True if nothing is queued or in flight, including batches in doubt whose callers have stopped waiting. */
  get isIdle(): boolean {
    return this.#queue.isEmpty && !this.#isRegistering && this.#sessions.isEmpty;
  }

  /** The most recent error that prevented sending. */
  get lastError(): EraftError | undefined {
    return this.#channel.causeOfDelay(this.#lastError) ?? this.#lastError;
  }

  get isStalled(): boolean {
    return this.#stallDetector.isStalled(this.#turn.now());
  }

  /** Throws ERAFT_OVERLOADED if the shard has stopped responding and the client's queue is half full. */
  admit(isQueueHalfFull: boolean): void {
    this.#stallDetector.admit(this, this.#turn.now(), isQueueHalfFull);
  }

  /** Adds a write to the queue. If this throws, the write was not added. */
  enqueue(call: WriteCall, commands: readonly Command[]): void {
    this.#queue.enqueue(call, commands);
  }

  /**
   * Resends unanswered batches, then sends new ones as far as the limits allow. Called at the end of an event-loop turn
   * and after a backoff.
   */
  flush(): void {
    if (!this.#channel.isUp || this.#backoff.isWaiting) return;
    for (const session of this.#sessions.retired) this.#resend(session);
    if (this.#sessions.current !== undefined) this.#resend(this.#sessions.current);
    const mustWaitForRetired = this.#sessions.hasRetiredWaiters;
    if (mustWaitForRetired) this.#mayOvertake = true;
    else if (this.#mayOvertake) this.#rerouteQueued();
    while (!this.#queue.isEmpty && this.#hasCapacity() && this.#channel.isUp && !this.#backoff.isWaiting) {
      if (this.#sessions.current === undefined) {
        this.#register();
        return;
      }
      // A session may have at most `sessionWindow` unacknowledged sequence numbers.
      if (mustWaitForRetired || this.#sessions.current.sequenceSpan > LIMITS.sessionWindow) return;
      // A log entry may contain only a few deleteRange commands, so send one such batch at a time. Later writes wait
      // behind it.
      if (
        this.#queue.nextHasDeleteRange &&
        this.#sessions.current.batches.some(({ contents }) => contents.deleteRangeCount > 0)
      )
        return;
      const next = this.#queue.dequeue();
      if (next === undefined) return;
      this.#sendNew(this.#sessions.current, next.batch, next.frame);
    }
  }

  /**
   * Returns the queued writes to the router. Batches of retired sessions may still be applied although their callers
   * have stopped waiting, and only the router can hold back later writes to the same keys.
   */
  #rerouteQueued(): void {
    this.#mayOvertake = false;
    if (this.#sessions.retired.length > 0 && !this.#queue.isEmpty) this.#owner.onBlocked(this.#queue.drain());
  }

  #hasCapacity(): boolean {
    return this.#sendWindow.canSend(this.#groupInflight.bytes) && this.#groupInflight.hasCapacity;
  }

  #sendNew(session: WriteSession, contents: QueuedBatch, frame: Buffer): void {
    stampSession(frame, session, session.nextSequence, session.acknowledged);
    const batch = new SessionBatch(this, session, contents, frame, this.shard);
    session.nextSequence++;
    session.batches.push(batch);
    this.#send(batch);
  }

  #resend(session: WriteSession): void {
    if (session.batches.every(({ isInFlight }) => isInFlight)) return;
    for (const batch of session.batchesToResend()) {
      if (!this.#hasCapacity() || !this.#channel.isUp) return;
      this.#send(batch);
    }
  }

  #send(batch: SessionBatch): void {
    batch.isInFlight = true;
    batch.followsGap = false;
    batch.sentAt = this.#turn.now();
    this.#groupInflight.acquire(batch.frame.length);
    const { deadline } = batch;
    // The deadline is 0 if no caller is waiting any more.
    const timeoutMs = deadline === 0 ? this.#timeoutMs : deadline - this.#turn.now();
    // `neighbor` is the group of the next shard in key order. A split changes it, so a node can reject a request that
    // was routed with a stale shard map. A batch in doubt (`maybeProposed`) sends 0 to disable that check, because only
    // the log can decide its outcome.
    const neighbor = batch.maybeProposed ? 0 : batch.shard.neighbor;
    this.#channel.send(batch.frame, FRAME.write, this.group, timeoutMs, batch, neighbor);
  }

  // Responses. A response may be for a batch that was already settled or requeued (`hasLeftSession`).

  onBatchResponse(batch: SessionBatch, body: Uint8Array): void {
    const result = new ResultReader(body);
    if (result.status === BATCH_STATUS.blocked) {
      this.#onKeyLocked(batch, result);
      return;
    }
    const callCount = batch.contents.calls.length;
    // `resultsDiscarded`: an earlier copy was applied, and its results are no longer stored. If `firstRevision` is 0,
    // its revisions and command count are gone too.
    const hasResultCount =
      result.status === BATCH_STATUS.applied ||
      (result.status === BATCH_STATUS.resultsDiscarded && result.firstRevision > 0);
    if (hasResultCount && result.count !== callCount)
      throw malformed(`${result.count} results for a batch of ${callCount} commands`);
    batch.isInFlight = false;
    this.#releaseInflight(batch);
    this.#turn.scheduleEnd();
    this.#sendWindow.onResponse(batch.frame.length, batch.sentAt, this.#turn.now());
    if (batch.hasLeftSession) return;
    if (result.status === BATCH_STATUS.sequenceGap) this.#onSequenceGap(batch);
    else if (result.status === BATCH_STATUS.wrongShard) this.#onStaleRoute(batch);
    else if (result.status === BATCH_STATUS.sessionUnknown || result.status === BATCH_STATUS.wrongSecret)
      this.#onSessionUnknown(batch);
    else this.#onApplied(batch, result);
  }

  #onApplied(batch: SessionBatch, result: ResultReader): void {
    this.#stallDetector.recordProgress();
    this.#sessions.removeBatch(batch);
    if (result.status === BATCH_STATUS.resultsDiscarded)
      settleWithoutStoredResults(batch.contents.calls, result, this.#pending);
    else for (const call of settleApplied(batch.contents.calls, result, this.#pending)) this.#resubmit(batch, call);
    this.#onProgress();
  }

  #onProgress(): void {
    this.#lastError = undefined;
    this.#backoff.reset();
    this.#turn.scheduleEnd();
  }

  /**
   * Continues a call that its applied batch did not finish. A deleteRange, whose progress is kept in
   * `decoder.deletion`, goes on with its next step. Any other such call is a transaction whose conditions failed, and
   * whose result did not fit into the response. It changed nothing, so it is safe to repeat.
   */
  #resubmit(batch: SessionBatch, call: WriteCall): void {
    if (call.decoder.deletion === undefined) this.#queue.requeue(batch.contents.extractCall(call));
    else this.#owner.continueDeletion(call);
  }

  /**
   * Handles a batch whose shard has split. The caller has established that no copy of it can be applied: either the log
   * has reported that its keys have moved, or nodes have rejected every copy before proposing it. Later batches cannot
   * be applied either, because this batch leaves a gap in the sequence. Earlier batches are resent until they get a
   * response.
   */
  #onStaleRoute(batch: SessionBatch): void {
    this.#owner.onStaleRoute(this, batch.shard, this.#takeWritesFrom(batch));
  }

  /** Removes and returns the writes of `batch`, of the later batches of its session, and of the queue. */
  #takeWritesFrom(batch: SessionBatch): UnbatchedWrite[] {
    this.#requeueFrom(batch);
    return this.#queue.drain();
  }

  onBatchRejected(batch: SessionBatch, error: EraftError): void {
    this.#releaseInflight(batch);
    if (batch.hasLeftSession) return;
    if (error.code === 'ERAFT_SEQUENCE_GAP') {
      this.#onSequenceGap(batch);
      return;
    }
    if (error.code === 'ERAFT_WRONG_SHARD' && batch.certainlyNotProposed) {
      this.#onStaleRoute(batch);
      return;
    }
    this.#lastError = error;
    if (error.code === 'ERAFT_OVERLOADED' || error.code === 'ERAFT_TIMEOUT')
      this.#sendWindow.onCongestion(batch.sentAt, this.#turn.now());
    if (error.outcome !== 'not-applied') batch.maybeProposed = true;
    // Without permission, no retry can reach the log, so the outcome of an earlier copy stays unknown.
    const isUnresolvable = batch.maybeProposed && error.code === 'ERAFT_FORBIDDEN';
    // `error.shard` is set if the batch is a cross-shard transaction that could not lock its keys in that shard.
    if (batch.session.isExpired || isUnresolvable || error.code === 'ERAFT_SESSION_EXPIRED')
      this.#onSessionUnknown(batch);
    else if (!error.retryable && !batch.maybeProposed && !isNodeFailure(error)) this.#rejectBatch(batch, error);
    else if (error.shard !== undefined && error.shard !== this.group) this.#onBlocked(batch, error.shard);
    else this.#retryLater(error);
    // If no caller waits for a blocked batch, take it out of its session. Requeuing drops its calls, which are all
    // settled. Otherwise it could delay later batches for as long as a shard is unavailable.
    const isStuck = error.code === 'ERAFT_KEY_LOCKED' || error.code === 'ERAFT_UNAVAILABLE';
    if (isStuck && !batch.hasLeftSession && batch.certainlyNotProposed && !batch.isAwaited) {
      this.#requeueFrom(batch);
      this.#turn.scheduleEnd();
    }
  }

  /**
   * Handles a batch that was not applied because a cross-shard transaction has locked some of its keys. The response
   * says which calls are blocked. If one of them was not known to be blocked, the writes go back to the router, which
   * separates the blocked calls from the others. A batch in doubt must stay in its session, so the pipeline is detached
   * instead.
   */
  #onKeyLocked(batch: SessionBatch, result: ResultReader): void {
    batch.onRejected(new EraftError('ERAFT_KEY_LOCKED', 'some of the keys are locked by a cross-shard transaction'));
    if (batch.hasLeftSession) return;
    if (batch.certainlyNotProposed) {
      if (markBlockedCalls(batch.contents.calls, result)) this.#onBlocked(batch);
    } else if (!this.isDetached) this.#owner.detach(this, this.#sessions.batches.flatMap(writesInBatch));
  }

  /** Removes and returns the writes that have not been sent yet. */
  drainQueue(): UnbatchedWrite[] {
    return this.#queue.drain();
  }

  /** Retires the session of a blocked batch, so that later writes to other keys do not wait behind it. */
  #onBlocked(batch: SessionBatch, blockingGroup?: number): void {
    this.#retire(batch.session);
    this.#retryLater(/* reason */ undefined);
    this.#owner.onBlocked(batch.certainlyNotProposed ? this.#takeWritesFrom(batch) : [], blockingGroup);
  }

  onBatchLost(batch: SessionBatch): void {
    this.#releaseInflight(batch);
    if (!batch.hasLeftSession && batch.session.isExpired) this.#onSessionUnknown(batch);
  }

  #releaseInflight(batch: SessionBatch): void {
    this.#groupInflight.release(batch.frame.length);
  }

  /**
   * Handles a batch that arrived before an earlier one of its session. The earlier batch is already being resent, or
   * will be at the end of the turn.
   */
  #onSequenceGap(batch: SessionBatch): void {
    batch.followsGap = true;
    if (batch.session.isExpired) this.#onSessionUnknown(batch);
    else if (this.isDetached && batch.certainlyNotProposed) this.#owner.onBlocked(this.#takeWritesFrom(batch));
    else if (batch.session.batches[0] === batch) this.#retryLater(/* reason */ undefined);
    else this.#turn.scheduleEnd();
  }

  /** Rejects the calls of a batch that failed permanently. The gap that it leaves in the sequence ends the session. */
  #rejectBatch(batch: SessionBatch, error: EraftError): void {
    for (const call of batch.contents.calls) this.#pending.reject(call, error);
    this.#requeueFrom(batch);
    this.#turn.scheduleEnd();
  }

  /**
   * Handles a session that can no longer be used, usually because the cluster has evicted it. A batch whose copies were
   * all rejected was not applied, and neither was any later batch, so these are requeued. The calls of a batch in doubt
   * fail with ERAFT_SESSION_EXPIRED.
   */
  #onSessionUnknown(batch: SessionBatch): void {
    const { session } = batch;
    session.isExpired = true;
    this.#retire(session);
    const firstUnproposed = session.batches.find((other) => other.certainlyNotProposed);
    if (firstUnproposed !== undefined) this.#requeueFrom(firstUnproposed);
    const expiredError = new EraftError(
      'ERAFT_SESSION_EXPIRED',
      'the session has expired, so the outcome of the write is unknown; it may have been applied',
    );
    for (const other of [...session.batches]) {
      if (other.isInFlight) continue; // Its own response will decide it.
      this.#sessions.removeBatch(other);
      for (const call of other.contents.calls) this.#pending.reject(call, expiredError);
    }
    this.#turn.scheduleEnd();
  }

  /**
   * Requeues `from` and all later batches for a new session. `from` must be certain never to be applied. Copies of
   * later batches that are still in flight are harmless, because they follow the gap that it leaves.
   */
  #requeueFrom(from: SessionBatch): void {
    const { session } = from;
    for (const batch of session.removeFrom(from)) this.#queue.requeue(batch.contents);
    this.#retire(session);
  }

  #retire(session: WriteSession): void {
    this.#sessions.retire(session);
    this.#mayOvertake = true;
  }

  /** Takes a call that timed out or was aborted out of its batch, if the batch is certain not to be applied. */
  withdrawFromBatch(batch: SessionBatch, call: WriteCall): Outcome {
    if (!batch.certainlyNotProposed || batch.hasLeftSession) return 'unknown';
    this.#requeueFrom(batch);
    return batch.contents.withdraw(call);
  }

  #retryLater(reason: EraftError | undefined): void {
    if (reason !== undefined && isNodeFailure(reason)) this.#channel.fail(reason);
    this.#backoff.wait(() => this.flush());
  }

  // Session registration.

  #register(): void {
    if (this.#isRegistering) return;
    this.#isRegistering = true;
    // The registration counts as one frame in flight, with no bytes.
    this.#groupInflight.acquire(0);
    const { shard } = this;
    // Every batch of the session carries this secret, so that no other client can use the session.
    const secret = generateSessionSecret(this.#secretRandom);
    const handler: ResponseHandler = {
      responseKind: FRAME.writeReply,
      onResponse: (body) => {
        // Registration is a command in the Raft log. Its revision (the command's sequence number) becomes the session
        // id.
        const { status, firstRevision } = new ResultReader(body);
        if (status === BATCH_STATUS.wrongShard) this.#onRegistered(shard, 'wrong-shard');
        else if (status !== BATCH_STATUS.applied || firstRevision === 0)
          throw malformed('registration response without a session id');
        else this.#onRegistered(shard, new WriteSession(firstRevision, secret));
      },
      onRejected: (error) => {
        if (error.code === 'ERAFT_WRONG_SHARD') this.#onRegistered(shard, 'wrong-shard');
        else this.#onRegistered(shard, error.code === 'ERAFT_TIMEOUT' ? registrationTimeoutError(shard, error) : error);
      },
      onLost: () => this.#onRegistered(shard, 'lost'),
    };
    // Time out no later than the earliest pending call, so that the error of a waiting write can name the cause. But
    // allow a minimum, or a nearly expired write would register a session and abandon it at once.
    const requestTimeoutMs = Math.min(
      this.#timeoutMs,
      Math.max(REGISTRATION_TIMEOUT_MS_MIN, this.#pending.earliestDeadline - this.#turn.now()),
    );
    // `neighbor` is the next shard in key order, as the client knows it. If the node knows a different one, the shard
    // has split, and the node rejects the request.
    this.#channel.send(
      encodeRegisterFrame(secret),
      FRAME.write,
      shard.group,
      requestTimeoutMs,
      handler,
      shard.neighbor,
    );
  }

  /**
   * If the cluster created a session despite an error or a lost connection, it is never used and is eventually evicted.
   */
  #onRegistered(shard: Shard, result: WriteSession | EraftError | 'wrong-shard' | 'lost'): void {
    this.#isRegistering = false;
    this.#groupInflight.release(0);
    if (result === 'wrong-shard') this.#owner.onStaleRoute(this, shard, this.#queue.drain());
    else if (result instanceof WriteSession) {
      this.#sessions.current = result;
      this.#onProgress();
    } else if (result !== 'lost') {
      this.#lastError = result;
      this.#retryLater(result);
    }
  }

  // Transport events.

  /** Cancels the retry delay after a reconnect. */
  onUp(): void {
    this.#backoff.reset();
  }

  onEnded(): void {
    this.#backoff.cancel();
  }
}

/**
 * Converts a registration timeout into an error that reports the waiting writes as not applied, since they were never
 * sent.
 */
function registrationTimeoutError({ group }: Shard, cause: EraftError): EraftError {
  const message = `shard ${group} is not committing writes and may have lost its quorum. Run eraft status to find unreachable nodes`;
  return new EraftError('ERAFT_UNAVAILABLE', message, { cause });
}
