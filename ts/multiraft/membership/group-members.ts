import type { Build } from '../../base/feature-level.js';
import type { GroupConf } from '../../proto/group-conf.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { KnownMembers } from './recovery-quorum.js';

/**
 * A replica's view of its group's members. `Membership` implements it for the meta group, whose members are the nodes
 * of the cluster. `ShardMembers` implements it for all other groups.
 */
export interface GroupMembers {
  /** The id of the local replica. */
  readonly id: ReplicaId;
  readonly build: Build;
  /** The payload of the no-op entries that this replica creates as leader. */
  readonly noopPayload: Uint8Array;
  /** The latest committed configuration. */
  readonly conf: GroupConf;
  /** The log index of `conf`. */
  readonly index: number;
  readonly knownMembers: KnownMembers;
  /**
   * Makes the committed configuration at `index` the current one. Returns the members for which this node had recorded
   * a different data directory id.
   */
  adopt(conf: GroupConf, index: number): readonly ReplicaId[];
  onBecomeLeader(): void;
  /**
   * Returns a configuration with updated member details for the leader to propose, or null if nothing has changed.
   * @param levelMaxOf - Returns the highest feature level that a member supports, or zero if it is disconnected.
   */
  pendingUpdate(levelMaxOf: (id: ReplicaId) => number): GroupConf | null;
  /** Called when this leader has proposed a configuration. */
  onConfProposed(): void;
}
