import type { Clock } from '../base/clock.js';
import type { ReplicaId } from '../raft/messages.js';
import type { SnapshotPosition } from '../raft/ready.js';
import type { LogStore, StateMachine } from '../storage/index.js';
import type { GroupCommit } from './log/group-commit.js';
import type { BufferPool } from './log/staging.js';
import type { ConfEntriesOptions } from './members/conf-entries.js';
import type { NodeLimits } from './options.js';
import type { Outbox } from './peers/outbox.js';
import type { CoalescingTimer } from './coalescing-timer.js';

/** The settings and dependencies of one replica's `RaftDriver`. */
export interface RaftDriverOptions extends ConfEntriesOptions {
  readonly id: number;
  readonly log: LogStore;
  readonly stateMachine: StateMachine;
  readonly outbox: Outbox;
  readonly bufferPool: BufferPool;
  readonly clock: Clock;
  readonly applyTimer: CoalescingTimer;
  readonly commitNoticeTimer: CoalescingTimer;
  readonly deferredFollowerTimer: CoalescingTimer;
  readonly groupCommit: GroupCommit;
  readonly limits: NodeLimits;
  readonly tickMs: number;
  readonly electionTicks: number;
  /** False if the replica may start from an empty state. See the option of the same name in `RaftConfig`. */
  readonly needsState: boolean;
  readonly heartbeatTicks: number;
  readonly electionJitter: () => number;
  readonly catchUpGroups: (follower: ReplicaId) => number;
  /** Adds the replica to the next turn, and requests that turn. */
  readonly schedule: () => void;
  /** Adds the replica to the current or next turn, without requesting one. */
  readonly enqueue: () => void;
  /** Like `schedule`, but does not unquiesce the replica. */
  readonly scheduleQuietly: () => void;
  /** Called with the followers that cannot catch up from the log. */
  readonly onNeedSnapshot: (followers: readonly ReplicaId[]) => void;
  /** Asks for the state machine and log to be replaced by a snapshot. The callee then calls `onSnapshotInstalled`. */
  readonly onInstall: (point: SnapshotPosition) => void;
}
