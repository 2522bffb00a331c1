import type { RaftConfig } from './config.js';
import type { ReplicaId } from './messages.js';
import type { Progress, ProgressTracker } from './progress.js';
import type { RaftLog } from './raft-log.js';

/** The lag, in full-size appends, up to which a follower counts as caught up. */
const CAUGHT_UP_LAG_APPENDS = 4;

/** A rate-limited follower keeps up with the log as long as it responds within this many ticks. */
const WINDOW_TICKS = 8;

/** Returns the maximum size of one append to a rate-limited follower: an eighth of the usual maximum. */
export function catchUpAppendBytes(appendBytesMax: number): number {
  return Math.ceil(appendBytesMax / 8);
}

/**
 * Limits the rate at which lagging followers receive entries, because catch-up competes with clients for disk, CPU and
 * network. A follower may receive the log's recent growth plus a fixed number of bytes per tick, so it catches up under
 * any write load. Appends are small, so that other messages do not queue behind them. They are sent one at a time,
 * unless the log grows too fast for that.
 *
 * Each follower has a leaky bucket (`Progress.catchUpBytes`) that drains on every tick and may overflow by one append.
 */
export class CatchUpLimiter {
  readonly #config: RaftConfig;
  readonly #log: RaftLog;
  readonly #followers: ProgressTracker;
  #appendedBytesThisTick = 0; // Bytes appended to the log since the last tick.
  #appendedBytesLastTick = 0; // Bytes appended during the previous tick interval.
  #windowBytes = 0; // A moving average of the bytes appended in `WINDOW_TICKS` ticks.

  constructor(config: RaftConfig, log: RaftLog, followers: ProgressTracker) {
    this.#config = config;
    this.#log = log;
    this.#followers = followers;
  }

  onLogGrew(bytes: number): void {
    this.#appendedBytesThisTick += bytes;
  }

  /** Drains the buckets. Returns true if any was non-empty, in which case a throttled append may now be allowed. */
  tick(): boolean {
    this.#appendedBytesLastTick = this.#appendedBytesThisTick;
    this.#windowBytes += this.#appendedBytesThisTick - this.#windowBytes / WINDOW_TICKS;
    this.#appendedBytesThisTick = 0;
    let drained = false;
    for (const follower of this.#followers) {
      if (follower.catchUpBytes === 0) continue;
      follower.catchUpBytes = Math.max(0, follower.catchUpBytes - this.#bytesPerTick(follower));
      drained = true;
    }
    return drained;
  }

  /** Returns the maximum size of the next append to the follower, or zero if that append must wait. */
  allowedBytes(follower: Progress): number {
    const { appendBytesMax } = this.#config;
    if (!this.#isRateLimited(follower)) return appendBytesMax;
    const { lossSuspected, inflights, catchUpBytes } = follower;
    const hasRoom = inflights.count === 0 || inflights.bytes < this.#windowBytes;
    // An append that checks for lost messages is exempt from the limit.
    const maySend = lossSuspected || (hasRoom && catchUpBytes < this.#bytesPerTick(follower));
    return maySend ? catchUpAppendBytes(appendBytesMax) : 0;
  }

  /** Charges an append that starts after `index` to the follower's bucket, if the follower is lagging. */
  onSent(follower: Progress, index: number, bytes: number): void {
    if (this.isLagging(follower, index)) follower.catchUpBytes += bytes;
  }

  /** Returns whether a log that ends at `index` is further behind than normal in-flight appends would explain. */
  isFarBehind(index: number): boolean {
    const lagMax = CAUGHT_UP_LAG_APPENDS * this.#config.appendBytesMax;
    return index < this.#log.compacted || this.#log.bytesBetween(index, this.#log.last) > lagMax;
  }

  #laggingGroupCount({ id }: Progress): number {
    return this.#config.laggingGroupCount?.(id) ?? 1;
  }

  /** Returns the follower's rate limit: its group's share of the node's catch-up rate, plus the log's recent growth. */
  #bytesPerTick(follower: Progress): number {
    return (
      Math.ceil(this.#config.catchUpBytesPerTick / this.#laggingGroupCount(follower)) + this.#appendedBytesLastTick
    );
  }

  /**
   * Returns whether a follower whose log ends at `index` is lagging. That is the case if it is far behind, or if the
   * committed entries that it lacks exceed a stricter threshold.
   *
   * The stricter threshold exists because a node has replicas of many groups, and their small lags add up. It is
   * divided by the number of groups that lag on the follower's node. It counts only committed entries, because all of
   * those have been sent to a caught-up follower.
   */
  isLagging(follower: Progress, index: number): boolean {
    if (this.isFarBehind(index)) return true;
    if (index >= this.#log.commit) return false;
    const { appendBytesMax } = this.#config;
    const lagMaxPerGroup = (CAUGHT_UP_LAG_APPENDS * appendBytesMax) / this.#laggingGroupCount(follower);
    return (
      this.#log.bytesBetween(index, this.#log.commit) > Math.max(lagMaxPerGroup, catchUpAppendBytes(appendBytesMax))
    );
  }

  /**
   * Returns whether the rate limit applies: the follower is lagging, and the other reachable, caught-up voters form a
   * quorum. A follower whose acknowledgements are needed for commit is never limited.
   */
  #isRateLimited(follower: Progress): boolean {
    if (!this.isLagging(follower, follower.next - 1)) return false;
    const isCaughtUp = (voter: ReplicaId): boolean => {
      const other = this.#followers.get(voter);
      if (other === undefined) return voter === this.#config.id;
      return other !== follower && other.reachable && !this.isLagging(other, other.match);
    };
    return this.#log.confs.current.voteResult(isCaughtUp) === 'won';
  }
}
