import type { BlockedSplit, SplitLimits } from '../../proto/splitting.js';
import type { ConsistencyStatus, NodeRole, PeerStatus, ShardStatus } from '../../proto/status.js';
import type { Vitals } from '../../proto/vitals.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { TlsStatus } from '../../tls/status.js';

export type { NodeRole, PeerStatus };

/**
 * The status of one node. Its role, term, leader, indexes and revision are those of the meta group, the Raft group to
 * which all nodes belong. For an unreachable node, only the id, the addresses, `reachable` and `role` are meaningful.
 */
export interface NodeStatus {
  readonly id: ReplicaId;
  /** The node's client address. */
  readonly address: string;
  readonly reachable: boolean;
  readonly role: NodeRole;
  /** The node's address for connections from other nodes. */
  readonly peerAddress: string;
  readonly term: number;
  /** Zero if the node knows no leader. */
  readonly leader: ReplicaId;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  readonly lastIndex: number;
  readonly firstIndex: number;
  /** The sequence number of the last applied write. */
  readonly revision: number;
  readonly logBytes: number;
  /** The size of the key-value data on disk. */
  readonly storeBytes: number;
  /** The size of the node's latest complete Raft snapshot. Zero if it has none. */
  readonly snapshotBytes: number;
  /** The last log index that this snapshot covers. Zero if there is none. */
  readonly snapshotIndex: number;
  /** True while a snapshot is being installed. Until that finishes, the node serves reads from its previous state. */
  readonly installing: boolean;
  readonly diskFull: boolean;
  /** The number of the node's shard replicas that have applied at least one entry. */
  readonly shardReplicas: number;
  readonly shardsLed: number;
  /** The number of the node's replicas that have no known leader, or are still catching up with their leader. */
  readonly shardsBehind: number;
  /** The shards that the node leads and that exceed the size or load limit, but cannot be split. */
  readonly blockedSplits?: readonly BlockedSplit[];
  /**
   * The shards that the node leads and in which a cross-shard transaction has held locks for over two seconds.
   * `coordinator` is the shard that runs the transaction.
   */
  readonly blockedTransactions?: readonly { readonly shard: number; readonly coordinator: number }[];
  /** The random id of the node's data directory. */
  readonly directoryId: string;
  readonly version: string;
  /** The highest feature level (the cluster version, in etcd's terms) that the node supports. */
  readonly featureLevelMax: number;
  /** The node's labels, such as its zone. Absent if it has none. */
  readonly labels?: Readonly<Record<string, string>>;
  /** Absent without TLS. */
  readonly tls?: TlsStatus;
  /** True if access control is enabled, and absent otherwise. */
  readonly auth?: true;
  /** A warning for the operator, such as the reason why the node does not take part in Raft. */
  readonly problem?: string;
  readonly peers: readonly PeerStatus[];
  /** Health measurements for the diagnostic command `eraft doctor`. */
  readonly vitals?: Vitals;
  /** How far the node's wall clock is ahead of the clock of the node that collected the status. */
  readonly clockAheadMs?: number;
  /** Newer nodes may report additional fields. */
  readonly [field: string]: unknown;
}

export interface ClusterStatus {
  /** Empty until the cluster has been bootstrapped. */
  readonly clusterId: string;
  readonly leader: ReplicaId | null;
  /** The node that collected this status. */
  readonly answeredBy?: ReplicaId;
  /** The feature level (the cluster version, in etcd's terms) that is in use. */
  readonly featureLevel: number;
  readonly nodes: readonly NodeStatus[];
  /** The ids of the nodes that do not vote. */
  readonly learners?: readonly ReplicaId[];
  /** Present only after the first shard split. */
  readonly shards?: readonly ShardStatus[];
  /** The total number of shards. `shards` may be truncated. */
  readonly shardCount?: number;
  /** The size and the load above which a shard splits automatically. */
  readonly splitLimits?: SplitLimits;
  readonly consistency?: ConsistencyStatus;
}

export function unreachableNodeStatus(id: ReplicaId, address: string, peerAddress: string): NodeStatus {
  const indexes = { term: 0, leader: 0, commitIndex: 0, appliedIndex: 0, lastIndex: 0, firstIndex: 0, revision: 0 };
  const sizes = { logBytes: 0, storeBytes: 0, snapshotBytes: 0, snapshotIndex: 0, installing: false, diskFull: false };
  const shards = { shardReplicas: 0, shardsLed: 0, shardsBehind: 0 };
  const identity = {
    id,
    address,
    peerAddress,
    reachable: false,
    role: 'unreachable',
    directoryId: '',
    version: '',
    featureLevelMax: 0,
  } as const;
  return { ...identity, ...indexes, ...sizes, ...shards, peers: [] };
}
