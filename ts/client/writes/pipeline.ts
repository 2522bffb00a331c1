// Batches the writes for one Raft group, sends them within a session, retries them and distributes the results.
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
import { EraftError, type Outcome } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import { stampSession } from '../../proto/command-batch.js';
import { FRAME } from '../../proto/frame.js';
import { BATCH_STATUS, ResultReader } from '../../proto/result-batch.js';
import { malformed } from '../../proto/table.js';
import { Backoff } from '../backoff.js';
import { isAboutReplica } from '../channel.js';
import type { Command } from '../options.js';
import type { PipelineParts } from '../pipeline-parts.js';
import type { Shard } from '../shards.js';
import { Lane, Silence, type Traffic } from '../traffic.js';
import type { WriteCall } from './call.js';
import { WriteIntake } from './intake.js';
import { type Backlog, firstOrderOf, type LooseWrite, type WriteParcel, WriteQueue } from './parcel.js';
import { register } from './registration.js';
import { SendWindow } from './send-window.js';
import { type BatchOwner, WriteBatch, WriteSession, WriteSessions, writesOf } from './session.js';
import { blame, settleApplied, settleForgotten } from './settle.js';

/** The pipeline's interface to the router. */
export interface PipelineOwner {
  readonly backlog: Backlog;
  readonly traffic: Traffic;
  /** Returns writes to the router because `shard` has split. None of them was or will be applied in this group. */
  notHere(from: WritePipeline, shard: Shard, loose: readonly LooseWrite[]): void;
  /**
   * Returns writes to the router because a transaction lock blocks them. None of them was or will be applied.
   *
   * @param group - The shard whose keys could not be locked, or 0 if no particular shard is the cause.
   */
  heldUpBy(group: number, loose: readonly LooseWrite[]): void;
  /**
   * Asks the router to detach a pipeline, because a transaction lock blocks one of its batches in doubt, possibly for a
   * long time.
   *
   * @param unfinished - All writes in the pipeline's sessions that may still be applied.
   */
  setAside(pipeline: WritePipeline, open: readonly LooseWrite[]): void;
  /** Returns a deleteRange call that has finished in this shard and must continue in the next. */
  goOn(deletion: WriteCall): void;
}

export class WritePipeline implements BatchOwner {
  /** The shard descriptor with which calls are routed to this pipeline. */
  shard: Shard;
  readonly silence = new Silence();
  /** True if the pipeline accepts no new writes. Later writes to its keys wait, and all others use a new pipeline. */
  isAside = false;
  readonly #parts: PipelineParts;
  readonly #owner: PipelineOwner;
  readonly #queue: WriteQueue;
  readonly #intake: WriteIntake;
  readonly #backoff: Backoff;
  readonly #window = new SendWindow();
  /** Counts the copies in flight, including those of batches that have left their session. */
  readonly #lane: Lane;
  readonly #sessions = new WriteSessions();
  #registering = false;
  /**
   * True if queued writes could overtake a batch of a retired session, and so must be routed again before they are
   * sent.
   */
  #mayOvertake = false;
  #lastRefusal: EraftError | undefined;

  constructor(parts: PipelineParts, owner: PipelineOwner, shard: Shard) {
    this.shard = shard;
    this.#parts = parts;
    this.#owner = owner;
    this.#queue = new WriteQueue(owner.backlog, () => this.lastRefusal);
    this.#intake = new WriteIntake(parts.channel, this.#queue);
    this.#backoff = new Backoff(parts.clock, parts.random, { firstMs: 10, mostMs: 1_000 });
    this.#lane = new Lane(owner.traffic);
  }

  get group(): number {
    return this.shard.group;
  }

  /** True if no caller is waiting for a write in this pipeline. */
  get isIdle(): boolean {
    return this.#queue.isEmpty && !this.#sessions.isAwaited;
  }

  /** The lowest `WriteCall.order` among the writes that may still be applied, or Infinity if there are none. */
  get firstOpen(): number {
    return firstOrderOf([...this.#sessions.batches.map(({ parcel }) => parcel), ...this.#queue.parcels]);
  }

  /** True if nothing is queued or in flight, including batches in doubt whose callers have stopped waiting. */
  get isQuiet(): boolean {
    return this.#queue.isEmpty && !this.#registering && this.#sessions.isEmpty;
  }

  /** The most recent error that prevented sending. */
  get lastRefusal(): EraftError | undefined {
    return this.#parts.channel.isUp ? this.#lastRefusal : (this.#parts.channel.lastReason ?? this.#lastRefusal);
  }

  /** Adds a write to the queue. If this throws, the write was not added. */
  put(call: WriteCall, commands: readonly Command[]): void {
    this.#intake.put(call, commands);
  }

  /**
   * Resends unanswered batches, then sends new ones as far as the limits allow. Called at the end of a turn and after a
   * backoff.
   */
  flush(): void {
    const { channel } = this.#parts;
    if (!channel.isUp || this.#backoff.waiting) return;
    for (const session of this.#sessions.retired) this.#repeat(session);
    if (this.#sessions.current !== undefined) this.#repeat(this.#sessions.current);
    const mustWait = this.#sessions.hasOldCalls;
    if (mustWait) this.#mayOvertake = true;
    else if (this.#mayOvertake) this.#sortAnew();
    while (!this.#queue.isEmpty && this.#hasRoom() && channel.isUp && !this.#backoff.waiting) {
      if (this.#sessions.current === undefined) {
        this.#register();
        return;
      }
      if (mustWait || this.#sessions.current.span > LIMITS.sessionWindow) return;
      // A log entry may contain only a few deleteRange commands, so send one such batch at a time. Later writes wait
      // behind it.
      if (this.#queue.beginsWithRanges && this.#sessions.current.batches.some(({ parcel }) => parcel.ranges > 0))
        return;
      const taken = this.#queue.take();
      if (taken === undefined) return;
      this.#sendNew(this.#sessions.current, taken.parcel, taken.frame);
    }
  }

  /**
   * Returns the queued writes to the router. Batches of retired sessions may still be applied although their callers
   * have stopped waiting, and only the router can hold back later writes to the same keys.
   */
  #sortAnew(): void {
    this.#mayOvertake = false;
    if (this.#sessions.retired.length > 0 && !this.#queue.isEmpty) this.#owner.heldUpBy(0, this.#queue.dissolve());
  }

  #hasRoom(): boolean {
    return this.#window.admits(this.#lane.bytes) && this.#lane.hasRoom;
  }

  #sendNew(session: WriteSession, parcel: WriteParcel, frame: Buffer): void {
    stampSession(frame, session, session.nextSequence, session.acknowledged);
    const batch = new WriteBatch(this, session, parcel, frame, this.shard);
    session.nextSequence++;
    session.batches.push(batch);
    this.#send(batch);
  }

  #repeat(session: WriteSession): void {
    if (session.batches.every(({ outstanding }) => outstanding)) return;
    for (const batch of session.toRepeat()) {
      if (!this.#hasRoom() || !this.#parts.channel.isUp) return;
      this.#send(batch);
    }
  }

  #send(batch: WriteBatch): void {
    const { channel, turn } = this.#parts;
    batch.outstanding = true;
    batch.gap = false;
    batch.sentAt = turn.now();
    this.#lane.enter(batch.frame.length);
    const { deadline } = batch;
    const patienceMs = deadline === 0 ? this.#parts.timeoutMs : deadline - turn.now();
    // Only the log can decide the outcome of a batch in doubt, so disable the stale-route check that could reject it
    // earlier.
    const neighbour = batch.maybeProposed ? 0 : batch.shard.neighbour;
    channel.send(batch.frame, FRAME.write, this.group, patienceMs, batch, neighbour);
  }

  // Responses. Any of them may be for a batch that has already left its session.

  onBatchAnswer(batch: WriteBatch, body: Uint8Array): void {
    const result = new ResultReader(body);
    if (result.status === BATCH_STATUS.heldUp) {
      this.#onKeyLent(batch, result);
      return;
    }
    const commands = batch.parcel.calls.length;
    const tells =
      result.status === BATCH_STATUS.applied || (result.status === BATCH_STATUS.forgotten && result.firstRevision > 0);
    if (tells && result.count !== commands)
      throw malformed(`${result.count} results for a batch of ${commands} commands`);
    batch.outstanding = false;
    this.#returned(batch);
    this.#parts.turn.touch();
    this.#window.answered(batch.frame.length, batch.sentAt, this.#parts.turn.now());
    if (batch.left) return;
    if (result.status === BATCH_STATUS.gap) this.#onGap(batch);
    else if (result.status === BATCH_STATUS.notHere) this.#onNotHere(batch);
    else if (result.status === BATCH_STATUS.sessionUnknown || result.status === BATCH_STATUS.foreign)
      this.#onSessionUnknown(batch);
    else this.#onApplied(batch, result);
  }

  #onApplied(batch: WriteBatch, result: ResultReader): void {
    this.silence.end();
    this.#sessions.forget(batch);
    if (result.status === BATCH_STATUS.forgotten) settleForgotten(batch, result, this.#parts.pending);
    else for (const call of settleApplied(batch, result, this.#parts.pending)) this.#again(batch, call);
    this.#served();
  }

  #served(): void {
    this.#lastRefusal = undefined;
    this.#backoff.reset();
    this.#parts.turn.touch();
  }

  #again(batch: WriteBatch, call: WriteCall): void {
    if (call.shape.deletion === undefined) this.#queue.putBack(batch.parcel.alone(call));
    else this.#owner.goOn(call);
  }

  /**
   * Handles a batch that was rejected because its shard has split. No copy of it can be applied any more: its keys have
   * moved, or every copy was rejected. Later batches cannot be applied either, because they follow a gap. Earlier
   * batches are resent until they get a response.
   */
  #onNotHere(batch: WriteBatch): void {
    this.#owner.notHere(this, batch.shard, this.#dissolveFrom(batch));
  }

  #dissolveFrom(batch: WriteBatch): LooseWrite[] {
    this.#leaveSession(batch);
    return this.#queue.dissolve();
  }

  onBatchRefused(batch: WriteBatch, error: EraftError): void {
    this.#returned(batch);
    if (batch.left) return;
    if (error.code === 'ERAFT_SEQUENCE_GAP') {
      this.#onGap(batch);
      return;
    }
    if (error.code === 'ERAFT_NOT_HERE' && batch.certainlyNotProposed) {
      this.#onNotHere(batch);
      return;
    }
    this.#lastRefusal = error;
    if (error.code === 'ERAFT_OVERLOADED' || error.code === 'ERAFT_TIMEOUT')
      this.#window.tooMuch(batch.sentAt, this.#parts.turn.now());
    if (error.outcome !== 'not-applied') batch.maybeProposed = true;
    // No retry can reach the log to learn the outcome.
    const staysInDoubt = batch.maybeProposed && error.code === 'ERAFT_FORBIDDEN';
    if (batch.session.dead || staysInDoubt || error.code === 'ERAFT_SESSION_EXPIRED') this.#onSessionUnknown(batch);
    else if (!error.retryable && !batch.maybeProposed && !isAboutReplica(error)) this.#refuse(batch, error);
    else if (error.shard !== undefined && error.shard !== this.group) this.#onHeldUp(batch, error.shard);
    else this.#pause(error);
    // Drop a blocked batch that has no waiting callers. Otherwise it could delay later batches for as long as a shard
    // is unavailable.
    const isStuck = error.code === 'ERAFT_KEY_LENT' || error.code === 'ERAFT_UNAVAILABLE';
    if (isStuck && !batch.left && batch.certainlyNotProposed && !batch.isAwaited) {
      this.#leaveSession(batch);
      this.#parts.turn.touch();
    }
  }

  #onKeyLent(batch: WriteBatch, result: ResultReader): void {
    batch.onRefused(new EraftError('ERAFT_KEY_LENT', 'some of the keys are locked by a cross-shard transaction'));
    if (batch.left) return;
    if (batch.certainlyNotProposed) {
      if (blame(batch, result)) this.#onHeldUp(batch, 0);
    } else if (!this.isAside) this.#owner.setAside(this, this.#sessions.batches.flatMap(writesOf));
  }

  /** Removes and returns the writes that have not been sent yet. */
  takeQueued(): LooseWrite[] {
    return this.#queue.dissolve();
  }

  /** Retires the session of a blocked batch, so that later writes to other keys do not wait behind it. */
  #onHeldUp(batch: WriteBatch, group: number): void {
    this.#retire(batch.session);
    this.#pause(undefined);
    this.#owner.heldUpBy(group, batch.certainlyNotProposed ? this.#dissolveFrom(batch) : []);
  }

  onBatchLost(batch: WriteBatch): void {
    this.#returned(batch);
    if (!batch.left && batch.session.dead) this.#onSessionUnknown(batch);
  }

  #returned(batch: WriteBatch): void {
    this.#lane.leave(batch.frame.length);
  }

  /**
   * Handles a batch that arrived before an earlier one of its session. The earlier batch is already being resent, or
   * will be at the end of the turn.
   */
  #onGap(batch: WriteBatch): void {
    batch.gap = true;
    if (batch.session.dead) this.#onSessionUnknown(batch);
    else if (this.isAside && batch.certainlyNotProposed) this.#owner.heldUpBy(0, this.#dissolveFrom(batch));
    else if (batch.session.batches[0] === batch) this.#pause(undefined);
    else this.#parts.turn.touch();
  }

  /** Rejects the calls of a batch that failed permanently. The gap that it leaves in the sequence ends the session. */
  #refuse(batch: WriteBatch, error: EraftError): void {
    for (const call of batch.parcel.calls) this.#parts.pending.reject(call, error);
    this.#leaveSession(batch);
    this.#parts.turn.touch();
  }

  /**
   * Handles a session that the cluster has evicted. A batch whose copies were all rejected was not applied, and neither
   * was any later batch, so these are requeued. The calls of a batch in doubt fail with ERAFT_SESSION_EXPIRED.
   */
  #onSessionUnknown(batch: WriteBatch): void {
    const { session } = batch;
    session.dead = true;
    this.#retire(session);
    const certain = session.batches.find((other) => other.certainlyNotProposed);
    if (certain !== undefined) this.#leaveSession(certain);
    const expired = new EraftError(
      'ERAFT_SESSION_EXPIRED',
      'the session has expired, so the outcome of the write is unknown; it may have been applied',
    );
    for (const other of [...session.batches]) {
      if (other.outstanding) continue; // Its own response will decide it.
      this.#sessions.forget(other);
      for (const call of other.parcel.calls) this.#parts.pending.reject(call, expired);
    }
    this.#parts.turn.touch();
  }

  /**
   * Requeues `from` and all later batches for a new session. `from` must be certain never to be applied. Copies of
   * later batches that are still in flight are harmless, because they follow the gap that it leaves.
   */
  #leaveSession(from: WriteBatch): void {
    const { session } = from;
    for (const batch of session.cut(from)) this.#queue.putBack(batch.parcel);
    this.#retire(session);
  }

  #retire(session: WriteSession): void {
    this.#sessions.retire(session);
    this.#mayOvertake = true;
  }

  withdrawFromBatch(batch: WriteBatch, call: WriteCall): Outcome {
    if (!batch.certainlyNotProposed || batch.left) return 'unknown';
    this.#leaveSession(batch);
    return batch.parcel.withdraw(call);
  }

  #pause(reason: EraftError | undefined): void {
    if (reason !== undefined && isAboutReplica(reason)) this.#parts.channel.fail(reason);
    this.#backoff.wait(() => this.flush());
  }

  // Session registration.

  #register(): void {
    if (this.#registering) return;
    this.#registering = true;
    this.#lane.enter(0);
    const { shard } = this;
    register(this.#parts, shard, (outcome) => {
      this.#registering = false;
      this.#lane.leave(0);
      if (outcome === 'not-here') this.#owner.notHere(this, shard, this.#queue.dissolve());
      else if (outcome instanceof WriteSession) {
        this.#sessions.current = outcome;
        this.#served();
      } else if (outcome !== 'lost') {
        this.#lastRefusal = outcome;
        this.#pause(outcome);
      }
    });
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
