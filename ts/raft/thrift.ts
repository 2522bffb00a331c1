import type { Followers } from './followers.js';
import type { Progress } from './progress.js';
import type { RaftLog } from './raft-log.js';
import type { ReadOnly } from './read-only.js';

/** So many log bytes are worth a message, a wake-up and a sync of their own. */
const WORTH_BYTES = 64 * 1024;

// SAFETY: followers that are told late ("thrifty" in Moraru, Andersen and Kaminsky 2013).
// Claim:   it decides when a message leaves, and nothing else. No answer waits longer than until the host calls `release`.
// Why:     quorums are counted as ever. What is withheld is what a slow network might hold up as well. After a release everybody has
//          been told everything; if a spared follower then answers before a chosen one, it takes its place.
// Rests:   the host calls `release` soon after `withholds`. Should it not, the next heartbeat does the same.
// Checked: test/raft/thrift.test.ts; test/scenarios/thrift.test.ts
/**
 * Which followers a leader tells at once: those that made the last majority. The others are spared, and hear of many entries in one
 * append, or of many read rounds in one heartbeat. That saves each of them most of its wake-ups and syncs, and the leader its messages.
 */
export class Thrift {
  /** Somebody has not been told what it lacks. */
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

  /** A majority has just got as far as `index`. Who was quick with its disk is asked for reads, too. */
  onCommitted(index: number): void {
    for (const follower of this.#followers) {
      follower.isSparedEntries = follower.match < index;
      follower.isSparedRounds = follower.isSparedEntries;
    }
  }

  /** A majority has just repeated `round`. */
  onConfirmed(round: number): void {
    for (const follower of this.#followers) follower.isSparedRounds = follower.ackedRound < round;
  }

  /** Nobody is spared until the next majority: it shows who is the quickest now. */
  reopen(): void {
    for (const follower of this.#followers) {
      follower.isSparedEntries = false;
      follower.isSparedRounds = false;
    }
  }

  /** Nothing is withheld the next time. */
  release(): void {
    this.#isReleased = true;
  }

  /** Before the followers are told. Returns whether any of them may be spared. */
  begin(): boolean {
    const isReleased = this.#isReleased;
    this.#isReleased = false;
    this.withholds = false;
    return !isReleased;
  }

  /** May all wait that this follower lacks? */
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
