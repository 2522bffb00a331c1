import type { Followers } from './followers.js';
import type { Progress } from './progress.js';
import type { RaftLog } from './raft-log.js';
import type { ReadOnly } from './read-only.js';

/** Entries are no longer deferred once they reach this size, which justifies a message, a wake-up and an fsync. */
const WORTH_BYTES = 64 * 1024;

// SAFETY: thrifty replication (Moraru, Andersen and Kaminsky, 2013) delays messages to some followers.
// Claim:   it affects only when messages are sent, and delays no request beyond the next call to `flushDeferred`.
// Why:     quorums are counted as usual, and a deferred message is equivalent to one that the network delays. A flush
//          sends everything to every follower. If a deferred follower then responds before a preferred one, it takes
//          that follower's place.
// Assumes: the multi-Raft layer calls `flushDeferred` soon after `hasDeferred` becomes true. Otherwise the next
//          periodic heartbeat has the same effect.
// Tested:  test/raft/thrift.test.ts; test/scenarios/thrift.test.ts
/**
 * Decides which followers' messages may be deferred. The followers that formed the last quorum receive messages
 * immediately. The others later receive many entries in one append, or many read rounds in one heartbeat. This saves
 * them most wake-ups and fsyncs, and reduces the number of messages that the leader sends.
 */
export class Thrift {
  /** Whether messages to some follower are currently deferred. */
  withholds = false;
  readonly #log: RaftLog;
  readonly #reads: ReadOnly;
  readonly #followers: Followers;
  #isReleased = false;

  constructor(log: RaftLog, reads: ReadOnly, followers: Followers) {
    this.#log = log;
    this.#reads = reads;
    this.#followers = followers;
  }

  /** Called when `index` is committed. The followers in that quorum are preferred for both entries and read rounds. */
  onCommitted(index: number): void {
    for (const follower of this.#followers) {
      follower.isSparedEntries = follower.match < index;
      follower.isSparedRounds = follower.isSparedEntries;
    }
  }

  /** Called when a quorum has echoed `round`. */
  onConfirmed(round: number): void {
    for (const follower of this.#followers) follower.isSparedRounds = follower.ackedRound < round;
  }

  /** Stops deferring until the next quorum shows which followers are currently the fastest. */
  reopen(): void {
    for (const follower of this.#followers) {
      follower.isSparedEntries = false;
      follower.isSparedRounds = false;
    }
  }

  /** Disables deferral for the next Ready. */
  release(): void {
    this.#isReleased = true;
  }

  /** Called before the leader builds the messages of a Ready. Returns whether deferral is allowed. */
  begin(): boolean {
    const isReleased = this.#isReleased;
    this.#isReleased = false;
    this.withholds = false;
    return !isReleased;
  }

  /** Returns true, and sets `hasDeferred`, if the follower has pending messages and all of them can wait. */
  spares(follower: Progress): boolean {
    const { last, compacted } = this.#log;
    const told = follower.next - 1;
    const lacksEntries = told < last;
    const lacksRound = follower.toldRound < this.#reads.round;
    if (!lacksEntries && !lacksRound) return false;
    if ((lacksEntries && !follower.isSparedEntries) || (lacksRound && !follower.isSparedRounds)) return false;
    if (follower.state !== 'replicate' || follower.heartbeatDue || follower.nudged) return false;
    if (told < compacted || this.#log.bytesBetween(told, last) >= WORTH_BYTES) return false;
    this.withholds = true;
    return true;
  }
}
