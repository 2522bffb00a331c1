import type { Timer } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import type { ReplicaHandle } from '../multiraft/replica-handle.js';
import { COMMAND, decodeBatchSummary, encodeSingleCommand } from '../proto/command-batch.js';
import { encodeFrame, FRAME } from '../proto/frame.js';
import { ExpiryPacer } from './expiry-pacer.js';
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

const NEVER = Number.POSITIVE_INFINITY;

/** Returns a write that changes no key. Its log entry only advances log time. */
export function logTimeFrame(group: number): Uint8Array {
  return encodeSingleCommand(group, COMMAND.expire, /* key */ '');
}

/** Returns whether a write of log time has failed for a reason that only an operator can remove. */
export function isLogUnwritable(error: unknown): boolean {
  return EraftError.is(error) && (error.code === 'ERAFT_DISK_FULL' || error.code === 'ERAFT_DATA_DAMAGED');
}

interface KeyExpiryDeps extends NodeDeps<'tags' | 'stateMachine' | 'clock' | 'counters'> {
  readonly client: InternalClient;
}

/**
 * Expires keys with a TTL, on a group's leader. Keys expire by TTL time, which only log entries advance, so the leader
 * must append entries even when there are no writes. This class works in log time: the state machine reports the next
 * expiry with the downtime subtracted.
 *
 * An expiry pass starts when a key is due. It first writes log time, which makes all due keys invisible at once. It
 * then finds those keys on a read thread and deletes them, one batch at a time, paced by `ExpiryPacer`. After a full
 * batch, the next search continues behind it. After a partial batch, the search may start over, so it waits until the
 * deletions are applied.
 */
export class KeyExpiry {
  readonly #deps: KeyExpiryDeps;
  readonly #replica: ReplicaHandle;
  readonly #pacer: ExpiryPacer;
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
  /** No pass starts before this time, which is on the node's clock, not log time. */
  #pauseUntil = Number.NEGATIVE_INFINITY;

  constructor(deps: KeyExpiryDeps, replica: ReplicaHandle) {
    this.#deps = deps;
    this.#replica = replica;
    this.#pacer = new ExpiryPacer(deps, replica);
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

  /** The leader's current log time if a key may be due by then, and otherwise undefined. */
  get dueCutoff(): number | undefined {
    const replica = this.#replica;
    // A new leader has not applied the entries of earlier terms yet, and does not know their TTLs.
    if (!replica.isEstablishedLeader) return replica.logTime.now;
    // If the apply thread was busy at the last reading, it may since have set a TTL whose write is acknowledged.
    const isCurrent = this.#readAtExecuted !== undefined;
    const nextExpiryAt = isCurrent ? this.#nextExpiryAt : this.#deps.stateMachine.nextExpiry(replica.groupId);
    if (nextExpiryAt === NEVER) return undefined;
    const { now } = replica.logTime;
    return nextExpiryAt <= now ? now : undefined;
  }

  /** Writes to the log if any key has a TTL, so that the time that the wall clocks gained counts as downtime. */
  onWallClockJump(): void {
    if (this.#nextExpiryAt !== NEVER && this.#replica.isEstablishedLeader)
      this.#deps.client.notify(logTimeFrame(this.#replica.groupId));
  }

  /** Called when log time has jumped ahead. Replaces the timer, which would now fire too late. */
  onLogTimeSkipped(): void {
    if (this.#passCutoff !== null) return;
    this.stop();
    this.#schedule();
  }

  /**
   * True while the only voter of a group with TTLs is electing itself after a start. Until it has added the
   * downtime to TTL time, its state includes keys that have expired, so even stale reads wait.
   */
  get isDowntimePending(): boolean {
    const { role, groupId } = this.#replica;
    if (role === 'follower' || !this.#replica.damage.canApply || !mayHaveDowntimePending(this.#replica)) return false;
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
    this.#pacer.onPassStarted();
    this.#writeLogTime();
  }

  #writeLogTime(): void {
    this.#writeAndApply(logTimeFrame(this.#replica.groupId));
  }

  #writeAndApply(frame: Uint8Array): void {
    const replica = this.#replica;
    this.#deps.client.send(frame, FRAME.writeReply, (response) => {
      if (replica.isStopped) return;
      if (EraftError.is(response)) this.#endPass(RETRY_DELAY_MS);
      else this.#resumePassAtIndex = replica.applyTarget;
      replica.applyNow();
      replica.schedule();
    });
  }

  #writeDeletions(batch: Uint8Array): void {
    const frame = encodeFrame(FRAME.write, this.#replica.groupId, /* requestId */ 0, /* deadlineMs */ 0, batch);
    const keyCount = decodeBatchSummary(batch).headerCount;
    if (keyCount < this.#pacer.batchKeys) {
      this.#writeAndApply(frame);
      return;
    }
    this.#deps.client.send(frame, FRAME.writeReply, (response) => {
      if (EraftError.is(response)) this.#endPass(RETRY_DELAY_MS);
      else this.#onFullBatchDeleted(keyCount);
    });
  }

  #onFullBatchDeleted(keyCount: number): void {
    const { clock } = this.#deps;
    const pauseMs = this.#pacer.onFullBatchDeleted(keyCount);
    // `stop` cancels this timer. No other one is set during a pass.
    if (pauseMs !== undefined) this.#timer = clock.after(pauseMs, () => this.#deleteNextBatch());
    else this.#deleteNextBatch();
  }

  #deleteNextBatch(): void {
    this.#resumePassAtIndex = NEVER;
    if (this.#isPassDone()) {
      this.#endPass(PASS_DELAY_MS);
      return;
    }
    const { stateMachine, tags } = this.#deps;
    const { groupId } = this.#replica;
    this.#pacer.onBatchStarted();
    // The response is a command batch that deletes expired keys, or is empty if none was found.
    const tag = tags.register((error, bytes, start, end) => {
      if (error !== undefined) this.#endPass(RETRY_DELAY_MS);
      else if (this.#isPassDone()) this.#endPass(PASS_DELAY_MS);
      else if (end === start) this.#writeLogTime();
      else this.#writeDeletions(bytes.subarray(start, end));
    });
    stateMachine.findExpired(groupId, tag, this.#pacer.batchKeys);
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
