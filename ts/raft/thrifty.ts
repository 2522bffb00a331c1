import type { Progress, ProgressTracker } from './progress.js';
import type { RaftLog } from './raft-log.js';
import type { ReadIndexQueue } from './read-only.js';

/** Entries are no longer deferred once they reach this size, which justifies a message, a wake-up and an fsync. */
const DEFERRED_BYTES_MAX = 64 * 1024;

// SAFETY: thrifty replication (Moraru, Andersen and Kaminsky, 2013) delays messages to some followers.
// Claim:   it affects only when messages are sent, and delays no request beyond the next call to
//          `RaftNode.flushDeferred`.
// Why:     quorums are counted as usual, and a deferred message is equivalent to one that the network delays. A flush
//          sends everything to every follower. If a deferred follower then responds sooner than a follower of the last
//          quorum, the two swap places.
// Assumes: the multi-Raft layer calls `flushDeferred` soon after `hasDeferred` becomes true. Otherwise the next
//          periodic heartbeat has the same effect.
// Tested:  test/unit/raft/thrifty.test.ts; test/unit/scenarios/thrifty-replication.test.ts
/**
 * Decides which followers' messages may be deferred. The followers that formed the last quorum receive messages
 * immediately. The others later receive many entries in one append, or many ReadIndex rounds in one heartbeat. This
 * saves them most wake-ups and fsyncs, and reduces the number of messages that the leader sends.
 */
export class ThriftyReplication {
  /** Whether messages to some follower are currently deferred. */
  hasDeferred = false;
  readonly #log: RaftLog;
  readonly #reads: ReadIndexQueue;
  readonly #followers: ProgressTracker;
  #flushRequested = false;

  constructor(log: RaftLog, reads: ReadIndexQueue, followers: ProgressTracker) {
    this.#log = log;
    this.#reads = reads;
    this.#followers = followers;
  }

  /**
   * Called when `index` is committed. Entries and read rounds are then deferred for the followers outside that quorum.
   */
  onCommitted(index: number): void {
    for (const follower of this.#followers) {
      follower.deferEntries = follower.match < index;
      follower.deferRounds = follower.deferEntries;
      follower.shared.deferEntries = follower.deferEntries;
    }
  }

  /** Called when a quorum has acknowledged `round`, the number of a batch of ReadIndex reads. */
  onConfirmed(round: number): void {
    for (const follower of this.#followers) follower.deferRounds = follower.ackedRound < round;
  }

  /** Stops deferring until the next quorum shows which followers are currently the fastest. */
  resetDeferrals(): void {
    for (const follower of this.#followers) {
      follower.deferEntries = false;
      follower.deferRounds = false;
      follower.shared.deferEntries = false;
    }
  }

  /** Disables deferral for the next Ready. */
  requestFlush(): void {
    this.#flushRequested = true;
  }

  /** Called before the leader builds the messages of a Ready. Returns whether deferral is allowed. */
  beginSend(): boolean {
    const flushRequested = this.#flushRequested;
    this.#flushRequested = false;
    this.hasDeferred = false;
    return !flushRequested;
  }

  /** Returns true, and sets `hasDeferred`, if the follower has pending messages and all of them can wait. */
  tryDefer(follower: Progress): boolean {
    const { last, compacted } = this.#log;
    const lastSent = follower.next - 1;
    const hasUnsentEntries = lastSent < last;
    const hasUnsentRound = follower.sentRound < this.#reads.round;
    if (!hasUnsentEntries && !hasUnsentRound) return false;
    if ((hasUnsentEntries && !this.#defersEntries(follower)) || (hasUnsentRound && !follower.deferRounds)) return false;
    if (follower.state !== 'replicate' || follower.heartbeatDue || follower.lossSuspected) return false;
    if (lastSent < compacted || this.#log.bytesBetween(lastSent, last) >= DEFERRED_BYTES_MAX) return false;
    this.hasDeferred = true;
    return true;
  }

  /**
   * Follows the latest quorum of the groups on the same nodes, unless that quorum includes a follower that lags in this
   * group. The group then relies on its own last quorum.
   */
  #defersEntries(follower: Progress): boolean {
    if (follower.shared.deferEntries === follower.deferEntries) return follower.deferEntries;
    for (const other of this.#followers)
      if (!other.shared.deferEntries && this.#isLagging(other)) return follower.deferEntries;
    return follower.shared.deferEntries;
  }

  /** Returns whether the follower lacks more committed entries than deferral explains. */
  #isLagging({ state, match }: Progress): boolean {
    const { compacted, commit } = this.#log;
    if (state !== 'replicate' || match < compacted) return true;
    return match < commit && this.#log.bytesBetween(match, commit) > DEFERRED_BYTES_MAX;
  }
}
