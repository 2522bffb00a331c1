/** A replica that has proposed an entry in the current batch (see `GroupCommit`). */
export interface GroupCommitMember {
  /** True if the replica is the leader, and its last entry is *in flight*: neither durable locally nor committed. */
  readonly hasEntryInFlight: boolean;
}

/**
 * Group commit across Raft groups. Tracks the batch of entries that a node's replicas proposed in one turn (one
 * iteration of the event loop).
 *
 * All groups share one WAL. An entry proposed right after the batch would only queue behind it, and would cost each
 * peer another message, write and response. Commands of all groups therefore accumulate while the batch is in flight,
 * and are then proposed together.
 */
export class GroupCommit {
  #members: GroupCommitMember[] = [];
  #isInFlight = false;

  /**
   * Whether all entries of the batch were still in flight at the start of this turn. Replicas delay new proposals while
   * it is true.
   */
  get isInFlight(): boolean {
    return this.#isInFlight;
  }

  /**
   * Called at the start of each turn. Ends the batch if any group's entry is durable or committed, so that a group with
   * a slow quorum cannot delay the others.
   */
  update(): void {
    if (this.#members.length === 0) return;
    this.#isInFlight = this.#members.every((member) => member.hasEntryInFlight);
    if (!this.#isInFlight) this.#members = [];
  }

  /** Adds a replica that is proposing an entry in this turn to the batch. */
  add(member: GroupCommitMember): void {
    this.#members.push(member);
  }

  /**
   * Ends the batch. Called on each Raft tick, so that a stalled local disk delays proposals by at most one tick. Groups
   * can then still commit on their followers' disks.
   */
  reset(): void {
    this.#members = [];
    this.#isInFlight = false;
  }
}
