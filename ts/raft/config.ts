import { invariant } from '../base/invariant.js';
import type { ConfState, HardState, ReplicaId } from './messages.js';

/**
 * The settings of one Raft core (`RaftNode`). ts/multiraft supplies the values, and defines the defaults of the
 * required fields.
 */
export interface RaftConfig {
  readonly id: ReplicaId;
  /**
   * Ticks without a leader message before a follower campaigns. Also the length of the leader's check-quorum window.
   */
  readonly electionTicks: number;
  /** Ticks between two heartbeats. */
  readonly heartbeatTicks: number;
  /**
   * Returns the ticks to add to an election timeout: an integer in [0, electionTicks). The only source of randomness.
   */
  readonly electionJitter: () => number;
  /** The maximum number of unacknowledged appends per follower. */
  readonly inflightMessagesMax: number;
  /** The maximum unacknowledged log bytes per follower. One append may exceed it, so that large entries can be sent. */
  readonly inflightBytesMax: number;
  /** The maximum log bytes in one append. A larger entry is sent in an append of its own. */
  readonly appendBytesMax: number;
  /** The maximum log bytes that are proposed but not committed. A single entry is allowed regardless of its size. */
  readonly uncommittedBytesMax: number;
  /**
   * The maximum lag, in log bytes, up to which the leader retains the log for a member. Beyond it, the member may need
   * a snapshot. It is read on each use, and may change.
   */
  readonly catchUpBytesMax: number;
  /**
   * The catch-up rate of a lagging follower, in log bytes per tick on top of the log's growth. The limit applies only
   * while the group has a quorum without that follower.
   */
  readonly catchUpBytesPerTick: number;
  /**
   * Returns the number of Raft groups that have a lagging replica on the same node as `member`. Those groups share the
   * catch-up rate. Default: 1.
   */
  readonly laggingGroupCount?: (member: ReplicaId) => number;
  /**
   * Returns the highest index that a leader may commit, which is at most the `quorumIndex` that a quorum has. Read
   * leases use it. If it rises without an acknowledgement, the caller must call `RaftNode.onCommitLimitRaised`.
   */
  readonly commitLimit?: (quorumIndex: number) => number;
  /** Returns whether leadership may be transferred to a member. Default: true for all members. */
  readonly mayBeTransferee?: (member: ReplicaId) => boolean;
  /** The encoded size of the no-op entry that a new leader appends. */
  readonly noopEntryBytes: number;
  /**
   * True if the group started with existing data that is not in its log, as a shard that was split off another does. A
   * replica with an empty log has not received that data yet, and must not campaign. Default: false.
   */
  readonly needsInitialState?: boolean;
  /**
   * Returns true while this replica may be the only one that has received that data. It then campaigns even as a
   * learner, and leads until a quorum of voters has the data too. Default: a learner never campaigns.
   */
  readonly mayBeOnlySource?: () => boolean;
  /** Whether to run a pre-vote before incrementing the term. Default: true. */
  readonly preVote?: boolean;
  /**
   * Whether a leader steps down after an election timeout without responses from a quorum, and followers of a live
   * leader ignore vote requests. Default: true.
   */
  readonly checkQuorum?: boolean;
}

/** The state that a replica recovers from disk at startup. */
export interface InitialState {
  readonly hardState: HardState;
  /** The last entry that was removed by log compaction. The index and term are zero if there is none. */
  readonly compactedIndex: number;
  readonly compactedTerm: number;
  /** The first index and the term of each run of entries with the same term, ascending from compactedIndex + 1. */
  readonly termRuns: readonly (readonly [first: number, term: number])[];
  /** The encoded size of each entry in bytes, starting at compactedIndex + 1. */
  readonly sizes: ArrayLike<number>;
  /** A committed configuration, followed by each later configuration in the log, in ascending order of index. */
  readonly confs: readonly (readonly [index: number, conf: ConfState])[];
  /** The last index that was applied to the store, durably or by replay, before the Raft core starts. */
  readonly appliedIndex: number;
}

/** Throws `InvariantError` if a setting is invalid. Invalid values are never adjusted silently. */
export function validateRaftConfig(config: RaftConfig): void {
  invariant(Number.isSafeInteger(config.id) && config.id > 0, 'id must be a positive integer', config.id);
  invariant(config.heartbeatTicks >= 1, 'heartbeatTicks >= 1', config.heartbeatTicks);
  invariant(
    config.electionTicks > config.heartbeatTicks,
    'electionTicks > heartbeatTicks',
    config.electionTicks,
    config.heartbeatTicks,
  );
  invariant(
    config.inflightMessagesMax >= 1 && config.inflightBytesMax >= 1,
    'inflightMessagesMax >= 1 and inflightBytesMax >= 1',
  );
  invariant(
    config.appendBytesMax >= 1 && config.uncommittedBytesMax >= 1,
    'appendBytesMax >= 1 and uncommittedBytesMax >= 1',
  );
  invariant(config.catchUpBytesPerTick >= 1, 'catchUpBytesPerTick >= 1', config.catchUpBytesPerTick);
  invariant(config.catchUpBytesMax >= 0 && config.noopEntryBytes >= 1, 'catchUpBytesMax >= 0 and noopEntryBytes >= 1');
}
