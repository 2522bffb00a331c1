import type { RaftConfig } from './config.js';
import { Inflights } from './inflights.js';
import type { Health, ReplicaId } from './messages.js';
import { ownStatus, Progress, type ProgressStatus } from './progress.js';
import type { RaftLog } from './raft-log.js';

const NOBODY: readonly never[] = Object.freeze([]);

/** The leader's `Progress` for every other member of the group, for one term. */
export class Followers {
  readonly #config: RaftConfig;
  readonly #log: RaftLog;
  readonly #byId = new Map<ReplicaId, Progress>();
  #sessions = 0;
  #someFull = false;

  constructor(config: RaftConfig, log: RaftLog) {
    this.#config = config;
    this.#log = log;
    this.adjust();
  }

  get(id: ReplicaId): Progress | undefined {
    return this.#byId.get(id);
  }

  [Symbol.iterator](): Iterator<Progress> {
    return this.#byId.values();
  }

  /**
   * The highest replication session number that was assigned in this term. Each new `Progress` gets the next number.
   */
  get sessions(): number {
    return this.#sessions;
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
  adjust(): void {
    const { confs, commit } = this.#log;
    const committed = confs.at(commit);
    const belongs = (id: ReplicaId) => confs.current.decides(id) || committed.includes(id);
    for (const id of this.#byId.keys()) if (!belongs(id)) this.#byId.delete(id);
    for (const id of [...confs.current.electors, ...committed.electors, ...committed.learners]) {
      if (id !== this.#config.id && !this.#byId.has(id)) this.begin(id);
    }
  }

  /** Starts a new replication session with `id`, and discards any earlier progress. */
  begin(id: ReplicaId): void {
    this.#sessions += 1;
    const { inflightMessagesMax, inflightBytesMax } = this.#config;
    const inflights = new Inflights(inflightMessagesMax, inflightBytesMax);
    this.#byId.set(id, new Progress(id, this.#sessions, this.#log.last + 1, inflights));
  }

  heardHealth(follower: Progress, health: Health): void {
    if (follower.health === health) return;
    follower.health = health;
    this.#someFull = [...this].some((other) => other.health === 'full');
  }

  /**
   * Returns the voters whose disks are full, if they block writes: either the leader's disk is full, or the reachable
   * voters with free space are not a quorum. Otherwise returns an empty list.
   */
  roomless(health: Health): readonly ReplicaId[] {
    if (!this.#someFull && health !== 'full') return NOBODY;
    const { id } = this.#config;
    const { current } = this.#log.confs;
    const isFull = (elector: ReplicaId) => (elector === id ? health : this.get(elector)?.health) === 'full';
    const full = current.electors.filter(isFull);
    const hasRoom = (elector: ReplicaId) => !isFull(elector) && this.get(elector)?.reachable !== false;
    return health !== 'full' && current.verdict(hasRoom) === 'won' ? NOBODY : full;
  }

  /**
   * Returns the lowest match index among the followers for which the log is retained, capped at the leader's durable
   * and commit indexes.
   */
  leastMatch(): number {
    let least = Math.min(this.#log.durable, this.#log.commit);
    for (const follower of this) {
      if (follower.match < least && !this.#isOutrun(follower)) least = follower.match;
    }
    return least;
  }

  status(): ProgressStatus[] {
    const { id } = this.#config;
    const { current } = this.#log.confs;
    const all = [...current.electors, ...current.learners].sort((a, b) => a - b);
    return all.flatMap((member) => {
      if (member === id) return [ownStatus(id, this.#log)];
      const follower = this.get(member); // Undefined for a learner whose addition is not committed yet.
      return follower === undefined ? [] : [follower.status(this.#isOutrun(follower))];
    });
  }

  /**
   * Returns whether the follower lags so far that the log is no longer retained for it. It still receives any entries
   * that remain in the log.
   *
   * A new leader starts every match index at zero, so a follower does not count as lagging until its position is known,
   * or until it has been silent for a whole check-quorum window.
   */
  #isOutrun(follower: Progress): boolean {
    if (follower.state === 'snapshot') return true;
    if (!follower.settled && !follower.absent) return false;
    if (follower.settled && follower.match < this.#log.compacted) return true;
    return this.#log.bytesBetween(follower.match, this.#log.last) > this.#config.catchUpBytesMax;
  }
}
