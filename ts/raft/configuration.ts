import { invariant } from './invariant.js';
import type { ConfState, ReplicaId } from './messages.js';
import { Majority, type VoteResult } from './quorum.js';

/** The target of a configuration change. */
export type Members = Pick<ConfState, 'voters' | 'learners'>;

// SAFETY: configuration changes use joint consensus (Raft paper, §6; Raft thesis, §4.3).
// Claim:   a term has at most one leader and no committed entry is lost, however many voters change at once.
// Why:     a majority of the new voters need not intersect a majority of the old voters. The group therefore passes
//          through a joint configuration, in which elections, commits, reads and check-quorum need a majority of both
//          sets. A joint quorum intersects every old quorum and every new quorum.
// Assumes: a configuration takes effect as soon as it is appended, and is reverted if its entry is truncated
//          (`ConfigurationHistory`). The leader leaves the joint configuration only after that is committed
//          (`planLeaveJoint`).
// Tested:  test/raft/configuration.test.ts; transcripts/members-*.txt; test/kv/membership.test.ts, which changes
//          members under network faults.
/**
 * An immutable set of voters and learners, with the quorum calculations for it. A voter that is being demoted is in both
 * `outgoing` and `learners`: it votes until the joint configuration ends, like etcd's `LearnersNext`.
 */
export class Configuration implements ConfState {
  readonly voters: readonly ReplicaId[];
  readonly outgoing: readonly ReplicaId[];
  readonly learners: readonly ReplicaId[];
  /** The union of the incoming and outgoing voters, in ascending order. */
  readonly allVoters: readonly ReplicaId[];
  readonly #incoming: Majority;
  readonly #outgoing: Majority | null;

  constructor({ voters, outgoing, learners }: ConfState) {
    this.voters = sortedIds(voters);
    this.outgoing = sortedIds(outgoing);
    this.learners = sortedIds(learners);
    this.allVoters = sortedIds([...voters, ...outgoing.filter((id) => !voters.includes(id))]);
    this.#incoming = new Majority(this.voters);
    this.#outgoing = outgoing.length === 0 ? null : new Majority(this.outgoing);
    const members = [...this.allVoters, ...learners];
    invariant(
      members.every((id) => Number.isSafeInteger(id) && id > 0),
      'member ids must be positive integers',
    );
    invariant(new Set(voters).size === voters.length, 'voter ids must be unique: count', voters.length);
    invariant(
      new Set([...voters, ...learners]).size === voters.length + learners.length,
      'learner ids must be unique and differ from incoming voter ids: member count',
      members.length,
    );
  }

  get isJoint(): boolean {
    return this.#outgoing !== null;
  }

  /** Returns whether `id` is an incoming or outgoing voter. */
  isVoter(id: ReplicaId): boolean {
    return this.allVoters.includes(id);
  }

  includes(id: ReplicaId): boolean {
    return this.isVoter(id) || this.learners.includes(id);
  }

  /** Returns the highest value, such as a match index, that a quorum has reached. */
  quorumValue(getValue: (id: ReplicaId) => number): number {
    const incoming = this.#incoming.quorumValue(getValue);
    return this.#outgoing === null ? incoming : Math.min(incoming, this.#outgoing.quorumValue(getValue));
  }

  /**
   * Returns the result of a vote, which is lost as soon as either majority is out of reach. `voteOf` returns undefined
   * for a voter that has not responded.
   */
  voteResult(voteOf: (id: ReplicaId) => boolean | undefined): VoteResult {
    const incoming = this.#incoming.voteResult(voteOf);
    if (this.#outgoing === null || incoming === 'lost') return incoming;
    const outgoing = this.#outgoing.voteResult(voteOf);
    return outgoing === 'won' ? incoming : outgoing;
  }

  /** Returns the first configuration of a change to the given members. It is joint if the set of voters changes. */
  transitionTo({ voters, learners }: Members): Configuration {
    invariant(!this.isJoint, 'a configuration change must not start from a joint configuration');
    const sameVoters = voters.length === this.voters.length && voters.every((id) => this.voters.includes(id));
    return new Configuration({ voters, outgoing: sameVoters ? [] : this.voters, learners });
  }

  /** Returns the configuration that follows this joint one and completes the change. */
  leaveJoint(): Configuration {
    return new Configuration({ voters: this.voters, outgoing: [], learners: this.learners });
  }
}

function sortedIds(ids: readonly ReplicaId[]): readonly ReplicaId[] {
  return Object.freeze([...ids].sort((a, b) => a - b));
}
