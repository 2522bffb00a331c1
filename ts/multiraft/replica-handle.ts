// The interface between one replica and the service above it.

import type { FeatureLevel } from '../base/feature-level.js';
import type { CostBudgets } from '../proto/cost-budgets.js';
import type { GroupConf } from '../proto/group-conf.js';
import type { SnapshotReadError } from '../proto/status.js';
import type { RaftConfiguration } from '../raft/configuration.js';
import type { Health, ReplicaId } from '../raft/messages.js';
import type { ProgressStatus } from '../raft/progress.js';
import type { Role } from '../raft/ready.js';
import type { ReplicaDamage } from './damage/replica-damage.js';
import type { PendingRecord } from './log/staging.js';
import type { MembershipChanges } from './membership/change-queue.js';

/** The state of one Raft group's replica on this node. Reading it has no effects. */
export interface ReplicaView {
  readonly groupId: number;
  readonly replicaId: ReplicaId;
  readonly role: Role;
  readonly term: number;
  /** The leader of the current term, or zero if it is unknown. */
  readonly leader: ReplicaId;
  /** The target of the leadership transfer in progress, or zero. */
  readonly transferee: ReplicaId;
  readonly commitIndex: number;
  readonly lastIndex: number;
  readonly appliedIndex: number;
  /** The highest index that may be applied. */
  readonly applyTarget: number;
  /** The last index whose results are computed. Undefined while another thread may be advancing it. */
  readonly executedIndex: number | undefined;
  /** True if `applyNow` would pass more entries to the state machine. */
  readonly hasEntriesToApply: boolean;
  readonly isInstallingSnapshot: boolean;
  /** The progress of an incoming snapshot, for the node's status. Undefined if no snapshot is being received. */
  readonly snapshotProgress: string | undefined;
  /** Undefined unless a member waits for a snapshot that this replica has failed to read. */
  readonly snapshotReadError: SnapshotReadError | undefined;
  /** The voters and learners at the end of the log, committed or not. */
  readonly latestConf: RaftConfiguration;
  /** The voters with full disks, if they prevent this leader from committing. */
  readonly blockingFullDisks: readonly ReplicaId[];
  /** True if the replica was removed from this node, or the node has stopped. */
  readonly isStopped: boolean;
  /**
   * True if this replica is the leader and has applied its no-op entry, and thus everything committed in earlier terms.
   */
  readonly isEstablishedLeader: boolean;
  /** True if the disk is full or stalled. */
  readonly isDiskUnhealthy: boolean;
  /**
   * A diverged replica still votes and replicates, because its log is intact, but nothing from its state machine may
   * leave the node.
   */
  readonly isDiverged: boolean;
  /** True if the replica serves nothing and hands over its leadership, because it has diverged or is damaged. */
  readonly isQuarantined: boolean;
  readonly damage: Readonly<
    Pick<ReplicaDamage, 'state' | 'isIntact' | 'affects' | 'canApply' | 'readError' | 'writeError' | 'quarantineError'>
  >;
  /** True if the replica is behind, and its disk cannot hold the entries or the snapshot that it needs. */
  readonly lacksSpaceToCatchUp: boolean;
  /** The revision of the last command in the log, committed or not. */
  readonly lastRevision: number;
  /** The log time of the last record, and the one that a new record would get now. */
  readonly logTime: { readonly last: number; readonly now: number };
  /** True while batches wait to become log entries. */
  readonly hasProposals: boolean;
  /** The latest committed configuration. */
  readonly conf: GroupConf;
  /** The log index of the latest committed configuration. */
  readonly confIndex: number;
  /** The feature level at the end of the log, committed or not. */
  readonly level: FeatureLevel;
  termAt(index: number): number;
  /** Returns a copy of the rarely needed parts of the state. */
  status(): ReplicaStatus;
  followerProgress(): readonly ProgressStatus[];
  healthOf(member: ReplicaId): Health;
  isCaughtUp(member: ReplicaId): boolean;
}

/** What the service can ask of a replica. */
export interface ReplicaHandle extends ReplicaView {
  /**
   * Copies the validated batch and its budgets into the next log entry, and schedules the replica.
   * `ReplicaListener.onProposed` or `onNotProposed` reports the outcome.
   */
  proposeBatch(batch: Uint8Array, budgets: CostBudgets, commandCount: number, rangeCount?: number): void;
  /** How long a new batch would wait for its log entry because compactions are behind. Usually zero. */
  readonly pacingDelayMs: number;
  /** Discards the batches that still wait for a log entry, and returns their number. They are never reported. */
  abandonBatches(): number;
  /** Makes the commands of the next entry receive revisions above `revision`, by skipping revisions if necessary. */
  raiseRevision(revision: number): void;
  /** Adds `ms` to the log time of the next record. Only for a group without followers, which would reject it. */
  skipLogTime(ms: number): void;
  /**
   * Lets commands accumulate instead of proposing them. The pause ends when the returned function is called (exactly
   * once), or when this replica loses or transfers leadership.
   */
  pauseProposing(): () => void;
  /**
   * Starts a ReadIndex round, which ends with `ReplicaListener.onReadIndex` or `onReadAborted`, possibly during this
   * call. Returns false if none can start now. `context` must not be negative. Call it from
   * `MultiRaftService.beforeTurn`.
   */
  readIndex(context: number): boolean;
  /**
   * Applies the committed entries in the current turn, because a request waits for them. Normally the write to RocksDB
   * is deferred, to batch entries.
   */
  applyNow(): void;
  /** This replica's read lease. The service calls `request` for each linearizable read, which is cheap. */
  readonly lease: { readonly isHeld: boolean; readonly leaderLogTime: number; request(): void };
  /** Requests a control turn for this replica. */
  schedule(): void;
  /** Requests a data turn for this replica. */
  scheduleData(): void;

  // ---- For the leader

  /** The queue of requested membership changes. */
  readonly changes: Pick<MembershipChanges, 'request' | 'failAll' | 'isEmpty'>;
  /** Asks a quorum whether this replica still leads. `done` may be called between two turns. */
  confirmLeadership(done: (isConfirmed: boolean) => void): void;
  /** Starts a leadership transfer, by default to the best follower. Returns false if it cannot take over now. */
  transferLeadership(transferee?: ReplicaId): boolean;
}

export interface LocalReplicas {
  readonly nodeId: number;
  find(groupId: number): ReplicaHandle | undefined;
}

export interface ReplicaStatus {
  readonly health: Health;
  readonly firstIndex: number;
  readonly durableIndex: number;
  /** The leader's commit index, as far as this replica knows it. */
  readonly leaderCommit: number;
  /** The target of this replica's latest leadership transfer, or zero. */
  readonly lastTransferee: ReplicaId;
  /** True if this replica handed over its leadership in the previous term. */
  readonly transferredLastTerm: boolean;
  /** The age of the oldest WAL write that is not durable yet. */
  readonly pendingWriteMs: number;
}

/**
 * Callbacks from a replica to the service that uses it. They must not throw. Batches are reported in the order of
 * `ReplicaHandle.proposeBatch`: each `record` stands for the oldest `record.batchCount` batches not reported yet.
 */
export interface ReplicaListener {
  /**
   * The command batches in `record` are now log entry (index, term). The entry is not committed yet, and may commit
   * under this leader or a later one.
   */
  onProposed(index: number, term: number, record: PendingRecord): void;
  /** The batches in `record` were rejected and will never be in any log. */
  onNotProposed(record: PendingRecord, reason: 'not-leader' | 'uncommitted-limit'): void;
  /** The linearizable read with the id `context` may be served once `index` is applied. */
  onReadIndex(context: number, index: number): void;
  onReadAborted(context: number): void;
  /** Returns whether a client waits for the results of the entries in (from, to]. */
  wantsResults(from: number, to: number): boolean;
  /** Called in each turn of the replica, after committed entries were passed to the state machine. */
  onApplied(): void;
  /** Called after `onApplied` in a control turn. */
  onControlTurn(): void;
  /** Called when `ReplicaHandle.isQuarantined` has become true. */
  onQuarantined(): void;
  /** Called when damage has stopped the replica from applying entries, so that the pending results will not come. */
  onApplyStopped(): void;
}
