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
/**
 * The number of keys per batch of deletions doubles between these limits while batches are full. Other writes wait
 * while a batch is executed, so the upper limit is low.
 */
const BATCH_KEYS_MIN = 128;
const BATCH_KEYS_MAX = 512;
/** While clients are active, a full batch is followed by a pause of this multiple of the time that it took. */
const PAUSE_FACTOR = 3;
const PAUSE_MS_MAX = 100;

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
 * Expires keys with a TTL, on a group's leader. Keys expire by log time, so the leader must append entries to advance
 * it even when there are no writes. The state machine adds downtime to this clock, and reports the next expiry with
 * that amount subtracted.
 *
 * An expiry pass starts when a key is due. It first writes log time, which makes all due keys invisible at once. It
 * then finds those keys on a read thread and deletes them, one entry at a time. After a full batch, the next search
 * continues with other keys. After any other, it may start over, so it waits until the deletions are applied.
 *
 * The keys are already invisible, so a long pass yields to clients: it uses small batches, with pauses. It still
 * deletes as many keys as clients write meanwhile, so that expired keys cannot accumulate.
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
  /** No pass starts before this time, which is on the node's clock, not log time. */
  #pauseUntil = Number.NEGATIVE_INFINITY;
  #batchKeys = BATCH_KEYS_MIN;
  /** The time at which the search for the current batch began. */
  #batchStartedAt = 0;
  /** The counts of the node's requests and of this shard's commands after the previous batch. */
  #lastCounts = { requests: 0, commands: 0 };
  /** By how many commands the clients' writes are ahead of this pass's deletions. */
  #commandsAhead = 0;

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

  /** Writes to the log if any key has a TTL, so that the leader credits the time that the wall clocks gained. */
  onWallClockJump(): void {
    if (this.#nextExpiryAt !== NEVER && this.#replica.isEstablishedLeader)
      this.#deps.client.notify(logTimeFrame(this.#replica.groupId));
  }

  /** Replaces the timer, which is now too late. */
  onLogTimeSkipped(): void {
    if (this.#passCutoff !== null) return;
    this.stop();
    this.#schedule();
  }

  /**
   * True while the only voter of a group with TTLs is electing itself after a start. Until it has credited the
   * downtime, its state includes keys that have expired, so even stale reads wait.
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
    this.#batchKeys = BATCH_KEYS_MIN;
    this.#commandsAhead = 0;
    this.#lastCounts = this.#counts();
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
    if (keyCount < this.#batchKeys) {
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
    const previous = this.#lastCounts;
    const counts = this.#counts();
    this.#lastCounts = counts;
    // The counts include the batch itself.
    const clientCommands = counts.commands - previous.commands - keyCount;
    this.#commandsAhead = Math.max(0, this.#commandsAhead + clientCommands - keyCount);
    const shouldYield = counts.requests - previous.requests > 1 && this.#commandsAhead === 0;
    this.#batchKeys = shouldYield ? BATCH_KEYS_MIN : Math.min(2 * this.#batchKeys, BATCH_KEYS_MAX);
    const pauseMs = Math.min(PAUSE_FACTOR * (clock.now() - this.#batchStartedAt), PAUSE_MS_MAX);
    // `stop` cancels this timer. No other one is set during a pass.
    if (shouldYield) this.#timer = clock.after(Math.ceil(pauseMs), () => this.#deleteNextBatch());
    else this.#deleteNextBatch();
  }

  #counts(): { requests: number; commands: number } {
    const { reads, scans, proposedBatches } = this.#deps.counters;
    return { requests: reads + scans + proposedBatches, commands: this.#replica.lastRevision };
  }

  #deleteNextBatch(): void {
    this.#resumePassAtIndex = NEVER;
    if (this.#isPassDone()) {
      this.#endPass(PASS_DELAY_MS);
      return;
    }
    const { stateMachine, tags, clock } = this.#deps;
    const { groupId } = this.#replica;
    this.#batchStartedAt = clock.now();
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
