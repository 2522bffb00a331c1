// The status as this version produces it. ts/proto/status.ts describes it as a client may receive it, from any version.

import type { ClusterView } from '../../multiraft/cluster-view.js';
import type * as wire from '../../proto/status.js';

export type { NodeRole, PeerStatus } from '../../proto/status.js';

type AlwaysReported =
  | 'term'
  | 'commitIndex'
  | 'appliedIndex'
  | 'logBytes'
  | 'storeBytes'
  | 'installing'
  | 'diskFull'
  | 'shardReplicas'
  | 'shardsLed'
  | 'shardsBehind'
  | 'version'
  | 'featureLevelMax'
  | 'peers';

/**
 * The status of one node. Its role, term, leader, indexes and revision are those of the meta group. For an unreachable
 * node, only the id, the addresses, `reachable` and `role` are meaningful.
 */
export type FullNodeStatus = wire.NodeStatus &
  Required<Pick<wire.NodeStatus, AlwaysReported>> & {
    /** The node's address for connections from other nodes. */
    readonly peerAddress: string | undefined;
    /** Zero if the node knows no leader. */
    readonly leader: number;
    readonly lastIndex: number;
    readonly firstIndex: number;
    readonly revision: number;
    readonly directoryId: string;
  };

/** What a Redis listener adds to its node's status. */
export interface RedisStatusFields {
  /** The address that the node advertises to Redis clients. */
  readonly redisAddress: string;
  readonly hasRedisSubscribers: boolean;
}

export interface FullClusterStatus extends wire.ClusterStatus {
  readonly featureLevel: number;
  readonly nodes: readonly FullNodeStatus[];
}

/** Returns this node's Raft role in the meta group, or why it does not take part, for example 'removed'. */
export function roleOf(cluster: ClusterView): wire.NodeRole {
  if (cluster.failure !== null) return 'failed';
  const { membershipState } = cluster;
  return membershipState === 'member' ? cluster.metaReplica.role : membershipState;
}

export function unreachableNodeStatus(
  id: number,
  address: string | undefined,
  peerAddress: string | undefined,
): FullNodeStatus {
  return {
    id,
    address,
    peerAddress,
    reachable: false,
    role: 'unreachable',
    directoryId: '',
    version: '',
    featureLevelMax: 0,
    term: 0,
    leader: 0,
    commitIndex: 0,
    appliedIndex: 0,
    lastIndex: 0,
    firstIndex: 0,
    revision: 0,
    logBytes: 0,
    storeBytes: 0,
    installing: false,
    diskFull: false,
    shardReplicas: 0,
    shardsLed: 0,
    shardsBehind: 0,
    peers: [],
  };
}
