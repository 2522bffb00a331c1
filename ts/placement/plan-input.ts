// The input of the placement planner (plan.ts), which decides which nodes hold and lead each shard.

export interface PlanInput {
  readonly nodes: readonly PlanNode[];
  readonly shards: readonly PlanShard[];
  readonly replicationFactor: number;
}

export interface PlanNode {
  readonly id: number;
  /**
   * The replicas of a shard are spread over machines first, and then over zones. An unlabeled node ('') counts as a
   * machine or zone of its own. Each machine is in exactly one zone.
   */
  readonly machine: string;
  readonly zone: string;
  /** False if the node is being removed or is permanently lost. Its replicas are then moved to other nodes. */
  readonly remainsInCluster: boolean;
  /** True if the node is decommissioning without force; see `pauseUnsafeDrains`. */
  readonly drainsOnlyIfSafe?: boolean;
  /** True if the node is decommissioning with force. Its replicas are then removed even without a replacement. */
  readonly isRemovalForced?: boolean;
  /** Whether the node may receive more replicas. False if it is unreachable, or its disk was recently full or slow. */
  readonly isHealthy: boolean;
  /** True if a first plan gave the node a shard for which it has no room. It then receives no replicas. */
  readonly lacksRoom?: boolean;
  /** The disk space that new data may use. Default: unlimited. */
  readonly roomBytes?: number;
  /** True if the node is down or cut off. Such a node is also not healthy. */
  readonly isUnreachable?: boolean;
  /** True if the node cannot reach some other node. It still gets replicas, but is not chosen as a leader. */
  readonly isPartiallyPartitioned?: boolean;
  /** The time in which each node acknowledges this node's entries (leader-latency.ts). Optional if none is slow. */
  readonly ackTimesMs?: Readonly<Record<number, number | undefined>> | undefined;
}

export interface PlanShard {
  /** The id of the shard's Raft group. */
  readonly group: number;
  /** The nodes that currently have a replica. */
  readonly nodes: readonly number[];
  /** The approximate size on disk. Default: 0. */
  readonly bytes?: number;
  /** The current leader's node, if there is a leader. */
  readonly leader?: number | undefined;
  /**
   * The nodes that must hold the shard, or null if the planner may choose. The planner substitutes other nodes for
   * removed or unhealthy ones.
   */
  readonly pinned: readonly number[] | null;
  /** The node that should lead whenever it has a replica and is healthy, regardless of leader balance. */
  readonly preferredLeader?: number | undefined;
  /** The node that should lead to relieve a saturated one (leader-load.ts). `preferredLeader` takes precedence. */
  readonly leaderByLoad?: number | undefined;
  /** True if the replicas disagree. Any of them may have the only correct data, so none is moved or removed by choice. */
  readonly isDisputed?: boolean | undefined;
  /** The nodes whose replica has diverged. A diverged replica must not lead, and is the first to be removed. */
  readonly diverged?: readonly number[] | undefined;
}
