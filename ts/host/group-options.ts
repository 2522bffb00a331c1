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

/** What a group is run with. */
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
  /** false: this group may begin with nothing (`RaftConfig.needsState`). */
  readonly needsState: boolean;
  readonly heartbeatTicks: number;
  readonly jitter: () => number;
  readonly catchUpGroups: (follower: ReplicaId) => number;
  /** Asks for a turn for this group. */
  readonly wake: () => void;
  /** Has the turn that is under way, or the next one, include it. */
  readonly join: () => void;
  /** Asks for a turn that does not end its rest. */
  readonly visit: () => void;
  /** The log no longer helps these followers. */
  readonly onNeedSnapshot: (followers: readonly ReplicaId[]) => void;
  /** State machine and log are to be replaced; `installed` is to be called then. */
  readonly onInstall: (point: SnapshotPoint) => void;
}
