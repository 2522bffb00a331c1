import type { RaftConfig } from './config.js';
import type { Health, ReplicaId } from './messages.js';
import { Inflights, leaderProgressStatus, Progress, type ProgressStatus } from './progress.js';
import type { RaftLog } from './raft-log.js';

const EMPTY: readonly never[] = Object.freeze([]);

/** The leader's `Progress` for every other member of the group, for one term. */
export class ProgressTracker {
  readonly #config: RaftConfig;
  readonly #log: RaftLog;
  readonly #byId = new Map<ReplicaId, Progress>();
  #lastSession = 0;
  #anyDiskFull = false;

  constructor(config: RaftConfig, log: RaftLog) {
    this.#config = config;
    this.#log = log;
    this.syncWithConfiguration();
  }

  get(id: ReplicaId): Progress | undefined {
    return this.#byId.get(id);
  }

  [Symbol.iterator](): Iterator<Progress> {
    return this.#byId.values();
  }

  /**
   * The highest session number that was assigned in this term. Each new `Progress` gets the next number, and the
   * follower's replies echo it, so that replies from before a reset can be ignored.
   */
  get lastSession(): number {
    return this.#lastSession;
  }

  // SAFETY: a new member is not contacted until the entry that adds it is committed.
  // Claim:   the leader never contacts a replica under an id that is later assigned to a different replica.
  // Why:     an id is reused only if the entry that introduced it is overwritten. A new member starts as a learner, and
  //          learners are tracked only from the committed configuration. Every voter was a learner before, so its id is
  //          already committed.
  // Tested:  transcripts/members-truncated.txt
  /**
   * Tracks the voters of the current configuration and all members of the committed one, and drops all others. A
   * removed member thus receives messages until its removal is committed, so it usually learns of the removal.
   */
  syncWithConfiguration(): void {
    const { confs, commit } = this.#log;
    const committed = confs.at(commit);
    const isTracked = (id: ReplicaId) => confs.current.isVoter(id) || committed.includes(id);
    for (const id of this.#byId.keys()) if (!isTracked(id)) this.#byId.delete(id);
    for (const id of [...confs.current.allVoters, ...committed.allVoters, ...committed.learners]) {
      if (id !== this.#config.id && !this.#byId.has(id)) this.resetProgress(id);
    }
  }

  /** Starts a new replication session with `id`, and discards any earlier progress. */
  resetProgress(id: ReplicaId): void {
    this.#lastSession += 1;
    const { inflightMessagesMax, inflightBytesMax } = this.#config;
    const inflights = new Inflights(inflightMessagesMax, inflightBytesMax);
    this.#byId.set(id, new Progress(id, this.#lastSession, this.#log.last + 1, inflights));
  }

  updateHealth(follower: Progress, health: Health): void {
    if (follower.health === health) return;
    follower.health = health;
    this.#anyDiskFull = [...this].some((other) => other.health === 'full');
  }

  /**
   * Returns the voters whose disks are full, if they block writes: either the leader's disk is full, or the reachable
   * voters with free space are not a quorum. Otherwise returns an empty list.
   */
  blockingFullDisks(leaderHealth: Health): readonly ReplicaId[] {
    if (!this.#anyDiskFull && leaderHealth !== 'full') return EMPTY;
    const { id } = this.#config;
    const { current } = this.#log.confs;
    const isFull = (voter: ReplicaId) => (voter === id ? leaderHealth : this.get(voter)?.health) === 'full';
    const full = current.allVoters.filter(isFull);
    // The leader has no `Progress`, so `reachable` is undefined for it, and it counts as reachable.
    const canAppend = (voter: ReplicaId) => !isFull(voter) && this.get(voter)?.reachable !== false;
    return leaderHealth !== 'full' && current.voteResult(canAppend) === 'won' ? EMPTY : full;
  }

  /**
   * Returns the index up to which the log may be compacted: the lowest match index among the followers, capped at the
   * leader's durable and commit indexes. Followers that lag too far are ignored (see `#isBeyondRetention`).
   */
  minRetainedMatch(): number {
    let minMatch = Math.min(this.#log.durable, this.#log.commit);
    for (const follower of this) {
      if (follower.match < minMatch && !this.#isBeyondRetention(follower)) minMatch = follower.match;
    }
    return minMatch;
  }

  status(): ProgressStatus[] {
    const { id } = this.#config;
    const { current } = this.#log.confs;
    const members = [...new Set([...current.allVoters, ...current.learners])].sort((a, b) => a - b);
    return members.flatMap((member) => {
      if (member === id) return [leaderProgressStatus(id, this.#log)];
      const follower = this.get(member); // Undefined for a learner whose addition is not committed yet.
      return follower === undefined ? [] : [follower.status(this.#isBeyondRetention(follower))];
    });
  }

  /**
   * Returns whether the follower lags so far that the log is no longer retained for it. It still receives any entries
   * that remain in the log.
   *
   * A new leader starts every match index at zero, so a follower does not count as lagging until its position is known,
   * or until it has been silent for a whole check-quorum window.
   */
  #isBeyondRetention(follower: Progress): boolean {
    if (follower.state === 'snapshot') return true;
    if (!follower.positionKnown && !follower.inactiveLastWindow) return false;
    if (follower.positionKnown && follower.match < this.#log.compacted) return true;
    return this.#log.bytesBetween(follower.match, this.#log.last) > this.#config.catchUpBytesMax;
  }
}
