import { invariant } from '../base/invariant.js';
import type { ConfigurationHistory } from './configuration.js';
import type { HardState, ReplicaId } from './messages.js';
import type { RaftLog } from './raft-log.js';
import type { PersistMarker } from './ready.js';

/**
 * Tracks a replica's current term and vote, and whether they are durable.
 *
 * SAFETY: a replica acts in a term only after that term is durable (safety rule 1 in docs/internals/safety-rules.md).
 * Claim:   a term has at most one leader, even across crashes (Raft paper, §5.2).
 * Why:     suppose that a candidate is elected, crashes before its term and vote are durable, and restarts in the
 *          previous term. It could then vote for another candidate in the same term, or win that term again with a
 *          different log. A candidate therefore neither sends vote requests nor counts votes until this exact term and
 *          vote are durable, and so it cannot send anything as leader before then.
 * Assumes: every change of term or vote clears `durable`, and only a durability notification for that term and vote
 *          sets it. `ReadyMessages` holds messages that depend on the hard state while `durable` is false, and drops
 *          them if the term changes before a Ready takes them.
 * Tested:  transcripts/election.txt; safety-rules.test.ts (rule 1); random.test.ts, on every sent message.
 */
export class HardStateTracker {
  #term: number;
  #vote: ReplicaId;
  #durable = true;
  #lastEmitted: HardState;

  constructor(persisted: HardState) {
    this.#term = persisted.term;
    this.#vote = persisted.vote;
    this.#lastEmitted = persisted;
  }

  get term(): number {
    return this.#term;
  }

  get vote(): ReplicaId {
    return this.#vote;
  }

  /** Whether the current term and vote are on disk. */
  get durable(): boolean {
    return this.#durable;
  }

  /** Whether the term or vote has changed since the last Ready that carried a hard state. */
  get hasUnemittedChange(): boolean {
    return this.#lastEmitted.term !== this.#term || this.#lastEmitted.vote !== this.#vote;
  }

  /**
   * Returns whether the current vote permits voting for `candidate` in `term`. The caller compares the logs.
   *
   * @param leader - The leader of this replica's current term, or zero if none is known.
   */
  canVoteFor(candidate: ReplicaId, term: number, leader: ReplicaId): boolean {
    return term > this.#term || this.#vote === candidate || (this.#vote === 0 && leader === 0);
  }

  enterTerm(term: number, vote: ReplicaId): void {
    invariant(
      term > this.#term && Number.isSafeInteger(term),
      'the term must increase: new, current',
      term,
      this.#term,
    );
    this.#term = term;
    this.#vote = vote;
    this.#durable = false;
  }

  voteFor(candidate: ReplicaId): void {
    if (this.#vote === candidate) return;
    invariant(
      this.#vote === 0,
      'at most one vote per term: current vote, candidate, term',
      this.#vote,
      candidate,
      this.#term,
    );
    this.#vote = candidate;
    this.#durable = false;
  }

  /**
   * Records that the current term is on disk with `vote`. Returns true if this makes the current hard state durable.
   */
  markDurable(vote: ReplicaId): boolean {
    if (this.#durable || vote !== this.#vote) return false;
    this.#durable = true;
    return true;
  }

  // SAFETY: the commit index on disk may lag, but must never be too high.
  // Claim:   after a crash, every entry up to the recovered commit index is committed.
  // Why:     the hard state is written before the entries of the same Ready. If its commit index covered those entries,
  //          a crash between the two writes would mark as committed the stale suffix that they were about to replace.
  //          The commit index therefore covers only entries that are already durable.
  // Assumes: the caller passes `RaftLog.applicable`, which is min(commit index, durable index).
  // Tested:  safety-rules.test.ts, "after a torn write, the persisted commit index does not cover entries that were
  //          lost".
  /**
   * Returns the hard state for the next Ready, or null if no write is needed. A new commit index alone does not justify
   * a write, so it is included only if the Ready also has entries, or if it commits a configuration. A node saves each
   * committed configuration, and must be able to apply its log up to that entry after a restart without a quorum.
   */
  takeHardState(hasEntries: boolean, applicable: number, confs: ConfigurationHistory): HardState | null {
    const commit = Math.max(this.#lastEmitted.commit, applicable);
    const writesCommit = hasEntries
      ? commit > this.#lastEmitted.commit
      : confs.hasEntryIn(this.#lastEmitted.commit, commit);
    if (!this.hasUnemittedChange && !writesCommit) return null;
    this.#lastEmitted = { term: this.#term, vote: this.#vote, commit };
    return this.#lastEmitted;
  }

  /** Returns the marker that identifies the current term, vote and end of the log in a durability notification. */
  persistMarker({ epoch, last, lastTerm }: RaftLog): PersistMarker {
    return { epoch, term: this.#term, vote: this.#vote, lastIndex: last, lastTerm };
  }
}
