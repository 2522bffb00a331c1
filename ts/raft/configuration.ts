import { invariant } from '../base/invariant.js';
import type { ConfState, ReplicaId } from './messages.js';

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
// Tested:  test/unit/raft/configuration.test.ts; transcripts/members-*.txt; test/sim/kv/membership.test.ts, which
//          changes members under network faults.
/**
 * An immutable set of voters and learners, with the quorum calculations for it. A voter that is being demoted is in
 * both `outgoing` and `learners`: it votes until the joint configuration ends, like etcd's `LearnersNext`.
 */
export class RaftConfiguration implements ConfState {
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
  transitionTo({ voters, learners }: Members): RaftConfiguration {
    invariant(!this.isJoint, 'a configuration change must not start from a joint configuration');
    const sameVoters = voters.length === this.voters.length && voters.every((id) => this.voters.includes(id));
    return new RaftConfiguration({ voters, outgoing: sameVoters ? [] : this.voters, learners });
  }

  /** Returns the configuration that follows this joint one and completes the change. */
  leaveJoint(): RaftConfiguration {
    return new RaftConfiguration({ voters: this.voters, outgoing: [], learners: this.learners });
  }
}

function sortedIds(ids: readonly ReplicaId[]): readonly ReplicaId[] {
  return Object.freeze([...ids].sort((a, b) => a - b));
}

export type VoteResult = 'won' | 'lost' | 'pending';

/** Majority calculations for one set of voters. Raft's safety depends on any two majorities having a common member. */
export class Majority {
  readonly voters: readonly ReplicaId[];
  readonly #sortBuffer: Float64Array; // Reused by `quorumValue`, so that acknowledgements allocate nothing.

  constructor(voters: readonly ReplicaId[]) {
    this.voters = [...voters];
    this.#sortBuffer = new Float64Array(voters.length);
    invariant(this.voters.length > 0, 'the set of voters must not be empty');
  }

  /** The smallest number of voters that is a majority. */
  get quorumSize(): number {
    return (this.voters.length >>> 1) + 1;
  }

  /** Returns the highest value that a majority has reached. Uses insertion sort, because there are few voters. */
  quorumValue(getValue: (id: ReplicaId) => number): number {
    const sorted = this.#sortBuffer;
    let count = 0;
    for (const id of this.voters) {
      const value = getValue(id);
      let slot = count;
      while (slot > 0 && (sorted[slot - 1] as number) > value) {
        sorted[slot] = sorted[slot - 1] as number;
        slot -= 1;
      }
      sorted[slot] = value;
      count += 1;
    }
    return sorted[count - this.quorumSize] as number;
  }

  /**
   * Returns the result of a vote, which is lost as soon as a majority is out of reach. `voteOf` returns undefined for a
   * voter that has not responded.
   */
  voteResult(voteOf: (id: ReplicaId) => boolean | undefined): VoteResult {
    let granted = 0;
    let rejected = 0;
    for (const id of this.voters) {
      const vote = voteOf(id);
      if (vote === true) granted += 1;
      else if (vote === false) rejected += 1;
    }
    if (granted >= this.quorumSize) return 'won';
    return rejected > this.voters.length - this.quorumSize ? 'lost' : 'pending';
  }
}

interface ConfEntry {
  /** The log index of the configuration entry. Zero for the initial configuration. */
  readonly index: number;
  readonly configuration: RaftConfiguration;
}

/**
 * The configurations in a log. The latest one is in effect even before it is committed. If its entry is truncated, the
 * previous one takes effect again.
 */
export class ConfigurationHistory {
  /** In ascending order of index. The first one may already be compacted from the log. */
  #entries: ConfEntry[];
  #current: RaftConfiguration;

  /** @param entries - Configurations in ascending order of index. The first one must be committed. */
  constructor(entries: readonly (readonly [index: number, conf: ConfState])[]) {
    this.#entries = entries.map(([index, conf]) => ({ index, configuration: new RaftConfiguration(conf) }));
    this.#current = this.#last().configuration;
  }

  get current(): RaftConfiguration {
    return this.#current;
  }

  /** The log index of the current configuration. */
  get index(): number {
    return this.#last().index;
  }

  /** The log index of the oldest configuration. That entry is committed, even if the local commit index is lower. */
  get firstIndex(): number {
    return this.#entries[0]?.index ?? 0;
  }

  /** Returns the configuration that is in effect at `index`. */
  at(index: number): RaftConfiguration {
    let found = this.#entries[0] as ConfEntry;
    for (const entry of this.#entries) if (entry.index <= index) found = entry;
    return found.configuration;
  }

  /** Returns the configuration in the entry at `index`, or undefined if that is not a configuration entry. */
  recordedAt(index: number): RaftConfiguration | undefined {
    return this.#entries.find((entry) => entry.index === index)?.configuration;
  }

  /** Returns whether there is a configuration entry in `(after, last]`. */
  hasEntryIn(after: number, last: number): boolean {
    return this.index > after && this.#entries.some(({ index }) => index > after && index <= last);
  }

  append(index: number, conf: ConfState): void {
    invariant(index > this.index, 'configuration indexes must increase: new, latest', index, this.index);
    this.#entries.push({ index, configuration: new RaftConfiguration(conf) });
    this.#current = this.#last().configuration;
  }

  truncateAfter(index: number): void {
    if (this.index <= index) return;
    while (this.#entries.length > 1 && this.index > index) this.#entries.pop();
    this.#current = this.#last().configuration;
  }

  /** Drops the configurations that were superseded at or before `index`. */
  compactTo(index: number): void {
    while ((this.#entries[1]?.index ?? Number.POSITIVE_INFINITY) <= index) this.#entries.shift();
  }

  /** Replaces the history with the configuration of an installed snapshot. */
  restore(index: number, conf: ConfState): void {
    this.#entries = [{ index, configuration: new RaftConfiguration(conf) }];
    this.#current = this.#last().configuration;
  }

  #last(): ConfEntry {
    const last = this.#entries.at(-1);
    invariant(last !== undefined, 'the configuration history must not be empty');
    return last;
  }
}
