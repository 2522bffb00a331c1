import type { Timer } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import type { ReplicaHandle } from '../multiraft/replica-handle.js';
import { COMMAND, decodeBatchSummary, encodeSingleCommand } from '../proto/command-batch.js';
import { encodeFrame, FRAME } from '../proto/frame.js';
import type { InternalClient } from './internal-client.js';
import type { NodeDeps } from './node-deps.js';
import { mayHaveDowntimePending } from './reads/local-reads.js';

/**
 * While any key has a TTL, the leader appends an entry at least this often. This bounds the log time that is lost when
 * all replicas restart, and how long the log keeps a Unix time from clocks that have since been corrected.
 */
const TIME_WRITE_INTERVAL_MS = 10_000;
/** The delay between two expiry passes. */
const PASS_DELAY_MS = 10;
/** The delay after a pass that failed, for example because the disk is full. */
const RETRY_DELAY_MS = 1_000;
/** The longest time that reads wait for one write of log time. */
export const READ_DELAY_MS_MAX = 100;
/** If no read has arrived for this long, the event loop may have been blocked. */
const READ_GAP_MS = 20;
/**
 * The number of keys per batch of deletions doubles between these limits while batches are full. Other writes wait
 * while a batch is executed, so the upper limit is low.
 */
const BATCH_KEYS_MIN = 128;
const BATCH_KEYS_MAX = 512;

const NEVER = Number.POSITIVE_INFINITY;

/** Returns a write that changes no key. Its log entry only advances log time. */
function logTimeFrame(group: number): Uint8Array {
  return encodeSingleCommand(group, COMMAND.expire, /* key */ '');
}

interface KeyExpiryDeps extends NodeDeps<'tags' | 'stateMachine' | 'clock'> {
  readonly client: InternalClient;
}

/**
 * Expires keys with a TTL, on a group's leader. Keys expire by log time, so the leader must append entries to advance
 * it even when there are no writes. The state machine adds downtime to this clock, and reports the next expiry with
 * that amount subtracted.
 *
 * An expiry pass starts when a key is due. It first writes log time, which makes all due keys invisible at once. It
 * then finds those keys on a read thread and deletes them, one entry at a time. After a full batch, the next search
 * continues with other keys. After any other, it may start over, so it waits until the deletions are applied.
 */
export class KeyExpiry {
  readonly #deps: KeyExpiryDeps;
  readonly #replica: ReplicaHandle;
  /** The log time at which the next key expires. */
  #nextExpiryAt = NEVER;
  /** The log time for which the timer is set. */
  #timerAt = NEVER;
  /** The log time up to which the current pass deletes keys. Null if no pass is running. */
  #passCutoff: number | null = null;
  #timer: Timer | null = null;
  /** The replica's indexes when `#nextExpiryAt` was last read from the state machine. */
  #readAtApplied = 0;
  #readAtExecuted: number | undefined;
  /**
   * The current pass continues once this log index is applied. It covers the pass's last write. `NEVER` if the pass is
   * not waiting.
   */
  #resumePassAtIndex = NEVER;
  /** No pass starts before this time. This field and the next three use the node's clock, not log time. */
  #pauseUntil = Number.NEGATIVE_INFINITY;
  #delayReadsUntil = Number.NEGATIVE_INFINITY;
  /** When a read last found a key due. */
  #lastReadAt = Number.NEGATIVE_INFINITY;
  /** Reads wait until this time for the write of `refreshLogTime`. Null unless that write is in flight. */
  #refreshDeadline: number | null = null;
  #batchKeys = BATCH_KEYS_MIN;

  constructor(deps: KeyExpiryDeps, replica: ReplicaHandle) {
    this.#deps = deps;
    this.#replica = replica;
  }

  /** Called in each turn in which the replica is active. Continues the current pass, or schedules the next. */
  onApplied(): void {
    const { groupId, isEstablishedLeader, appliedIndex: applied, executedIndex: executed } = this.#replica;
    if (applied >= this.#resumePassAtIndex) this.#deleteNextBatch();
    const isUnchanged = executed !== undefined && executed === this.#readAtExecuted && applied === this.#readAtApplied;
    if (!isEstablishedLeader || isUnchanged) return;
    this.#readAtApplied = applied;
    this.#readAtExecuted = executed;
    this.#nextExpiryAt = this.#deps.stateMachine.nextExpiry(groupId);
    if (this.#nextExpiryAt !== NEVER && this.#passCutoff === null) this.#schedule();
  }

  /**
   * Returns whether linearizable reads must wait briefly, so that they do not see a key that has just become due. The
   * replica is woken when the wait ends.
   */
  shouldDelayReads(): boolean {
    if (this.#nextExpiryAt === NEVER) return false;
    const now = this.#deps.clock.now();
    if (this.#nextExpiryAt <= this.#replica.logTime.now) {
      if (this.#passCutoff === null) this.#schedule();
      this.#lastReadAt = now;
      // While a snapshot of several shards briefly pauses proposals, log time cannot be written. Keep the reads
      // waiting.
      if (this.#replica.isProposingPaused) this.#delayReadsUntil = now + READ_DELAY_MS_MAX;
    }
    return now < Math.max(this.#delayReadsUntil, this.#refreshDeadline ?? now);
  }

  /**
   * True if a key is due and the event loop may have been blocked. The writes of a pass normally keep log time current,
   * but they stall with the event loop.
   */
  get mayLogTimeLag(): boolean {
    if (this.#nextExpiryAt === NEVER || this.#nextExpiryAt > this.#replica.logTime.now) return false;
    return this.#deps.clock.now() - this.#lastReadAt >= READ_GAP_MS;
  }

  /**
   * Writes log time if it may lag, and makes reads wait for that write. Call this only once for a read, or a busy event
   * loop would renew the wait indefinitely.
   */
  refreshLogTime(): void {
    if (!this.mayLogTimeLag || this.#refreshDeadline !== null || !this.#replica.isEstablishedLeader) return;
    const { clock, client } = this.#deps;
    // Without a pause, `shouldDelayReads` starts a pass, which writes log time. A long pause follows a failed write.
    const pauseMs = this.#pauseUntil - clock.now();
    if (this.#passCutoff === null && (pauseMs <= 0 || pauseMs > PASS_DELAY_MS)) return;
    this.#refreshDeadline = clock.now() + READ_DELAY_MS_MAX;
    client.send(logTimeFrame(this.#replica.groupId), FRAME.writeReply, () => {
      this.#refreshDeadline = null;
      this.#resumeReads();
    });
  }

  /** Writes to the log if any key has a TTL, so that the leader credits the time that the wall clocks gained. */
  onWallClockJump(): void {
    if (this.#nextExpiryAt !== NEVER && this.#replica.isEstablishedLeader)
      this.#deps.client.notify(logTimeFrame(this.#replica.groupId));
  }

  /**
   * True while the only voter of a group with TTLs is electing itself after a start. Until it has credited the
   * downtime, its state includes keys that have expired, so even stale reads wait.
   */
  get isDowntimePending(): boolean {
    const { role, groupId } = this.#replica;
    if (role === 'follower' || !mayHaveDowntimePending(this.#replica)) return false;
    return this.#deps.stateMachine.nextExpiry(groupId) !== NEVER;
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timerAt = NEVER;
  }

  /** Starts a pass if one is due, and otherwise sets the timer for it. */
  #schedule(): void {
    const { isEstablishedLeader, isStopped, logTime } = this.#replica;
    if (!isEstablishedLeader || isStopped || this.#nextExpiryAt === NEVER) return;
    const { clock } = this.#deps;
    const dueAt = Math.min(this.#nextExpiryAt, logTime.last + TIME_WRITE_INTERVAL_MS);
    const delayMs = Math.max(dueAt - logTime.now, this.#pauseUntil - clock.now());
    if (delayMs > 0 && this.#timerAt <= dueAt) return;
    this.stop();
    if (delayMs <= 0) {
      this.#startPass(logTime.now);
      return;
    }
    this.#timerAt = dueAt;
    this.#timer = clock.after(Math.ceil(delayMs), () => {
      this.#timerAt = NEVER;
      this.#schedule();
    });
  }

  #startPass(time: number): void {
    this.#passCutoff = time;
    this.#batchKeys = BATCH_KEYS_MIN;
    if (this.#nextExpiryAt <= time) this.#delayReadsUntil = this.#deps.clock.now() + READ_DELAY_MS_MAX;
    this.#writeLogTime();
  }

  #writeLogTime(): void {
    this.#writeAndApply(logTimeFrame(this.#replica.groupId));
  }

  /** Applies the acknowledged writes without delay, and wakes the replica so that it serves the waiting reads. */
  #resumeReads(): void {
    if (this.#replica.isStopped) return;
    this.#replica.applyNow();
    this.#replica.schedule();
  }

  #writeAndApply(frame: Uint8Array): void {
    const replica = this.#replica;
    this.#deps.client.send(frame, FRAME.writeReply, (response) => {
      if (replica.isStopped) return;
      this.#delayReadsUntil = Number.NEGATIVE_INFINITY;
      if (EraftError.is(response)) this.#endPass(RETRY_DELAY_MS);
      else this.#resumePassAtIndex = replica.applyTarget;
      this.#resumeReads();
    });
  }

  #writeDeletions(batch: Uint8Array): void {
    const frame = encodeFrame(FRAME.write, this.#replica.groupId, /* requestId */ 0, /* deadlineMs */ 0, batch);
    if (decodeBatchSummary(batch).headerCount < this.#batchKeys) {
      this.#writeAndApply(frame);
      return;
    }
    this.#batchKeys = Math.min(2 * this.#batchKeys, BATCH_KEYS_MAX);
    this.#deps.client.send(frame, FRAME.writeReply, (response) => {
      if (EraftError.is(response)) this.#endPass(RETRY_DELAY_MS);
      else this.#deleteNextBatch();
    });
  }

  #deleteNextBatch(): void {
    this.#resumePassAtIndex = NEVER;
    if (this.#isPassDone()) {
      this.#endPass(PASS_DELAY_MS);
      return;
    }
    const { stateMachine, tags } = this.#deps;
    const { groupId } = this.#replica;
    // The response is a command batch that deletes expired keys, or is empty if none was found.
    const tag = tags.register((error, bytes, start, end) => {
      if (error !== undefined) this.#endPass(RETRY_DELAY_MS);
      else if (this.#isPassDone()) this.#endPass(PASS_DELAY_MS);
      else if (end === start) this.#writeLogTime();
      else this.#writeDeletions(bytes.subarray(start, end));
    });
    stateMachine.findExpired(groupId, tag, this.#batchKeys);
  }

  /** Returns whether no key is left that was due when the pass started, or this replica no longer leads. */
  #isPassDone(): boolean {
    const { isEstablishedLeader, isStopped, groupId } = this.#replica;
    if (!isEstablishedLeader || isStopped) return true;
    this.#nextExpiryAt = this.#deps.stateMachine.nextExpiry(groupId);
    return this.#nextExpiryAt > (this.#passCutoff ?? 0);
  }

  #endPass(pauseMs: number): void {
    this.#passCutoff = null;
    this.#pauseUntil = this.#deps.clock.now() + pauseMs;
    this.#schedule();
  }
}
