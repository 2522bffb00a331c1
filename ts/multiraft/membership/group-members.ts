import type { Build } from '../../base/feature-level.js';
import type { GroupConf } from '../../proto/group-conf.js';
import type { ReplicaId } from '../../raft/messages.js';

/**
 * A replica's view of its group's members. `Membership` implements it for the meta group. `ShardMembers` implements it
 * for all other groups.
 */
export interface GroupMembers {
  /** The id of the local replica. */
  readonly id: ReplicaId;
  /** The version of this software, and the feature levels that it supports. */
  readonly build: Build;
  /** Undefined outside the meta group. */
  readonly meta: MetaGroupDetails | undefined;
  /** The latest committed configuration. */
  readonly conf: GroupConf;
  /** The log index of `conf`. */
  readonly confIndex: number;
  /**
   * Makes the committed configuration at `index` the current one. Returns the members whose data directory id in `conf`
   * differs from the one that this node had recorded, so that the caller can disconnect them.
   */
  adopt(conf: GroupConf, index: number): readonly ReplicaId[];
}

/** What only the meta group stores: the cluster id, and the details of nodes, which its leader publishes. */
export interface MetaGroupDetails {
  /** The random cluster id that this replica puts into its no-op entries. */
  readonly clusterIdCandidate: Uint8Array;
  /** Undefined until the entry that defines the cluster id is applied. */
  readonly clusterId: string | undefined;
  onBecomeLeader(): void;
  /**
   * Returns a configuration with updated member details (addresses, data directory ids or the feature level) for the
   * leader to propose, or null if nothing has changed.
   * @param levelMaxOf - Returns the highest feature level that a member supports, or undefined if it is disconnected.
   */
  pendingUpdate(levelMaxOf: (id: ReplicaId) => number | undefined): GroupConf | null;
}
