import type { Clock } from '../base/clock.js';
import type { ReplicaId } from '../raft/messages.js';
import type { SnapshotPoint } from '../raft/ready.js';
import type { LogStore, StateMachine } from '../storage/index.js';
import type { Convoy } from './log/convoy.js';
import type { Buffers } from './log/stage.js';
import type { ConfRecordsOptions } from './members/conf-records.js';
import type { ReplicaLimits } from './options.js';
import type { Outbox } from './peers/outbox.js';
import type { Tide } from './tide.js';

/** The settings and dependencies of one replica's `RaftDriver`. */
export interface GroupOptions extends ConfRecordsOptions {
  readonly id: number;
  readonly log: LogStore;
  readonly machine: StateMachine;
  readonly outbox: Outbox;
  readonly buffers: Buffers;
  readonly clock: Clock;
  readonly writeTide: Tide;
  readonly newsTide: Tide;
  readonly spareTide: Tide;
  readonly convoy: Convoy;
  readonly limits: ReplicaLimits;
  readonly tickMs: number;
  readonly electionTicks: number;
  /** False if the replica may start from an empty state. See the option of the same name in `RaftConfig`. */
  readonly needsState: boolean;
  readonly heartbeatTicks: number;
  readonly jitter: () => number;
  readonly catchUpGroups: (follower: ReplicaId) => number;
  /** Adds the replica to the next turn, and requests that turn. */
  readonly wake: () => void;
  /** Adds the replica to the current or next turn, without requesting one. */
  readonly join: () => void;
  /** Like `schedule`, but does not unquiesce the replica. */
  readonly visit: () => void;
  /** Called with the followers that cannot catch up from the log. */
  readonly onNeedSnapshot: (followers: readonly ReplicaId[]) => void;
  /** Asks for the state machine and log to be replaced by a snapshot. The callee then calls `onSnapshotInstalled`. */
  readonly onInstall: (point: SnapshotPoint) => void;
}
