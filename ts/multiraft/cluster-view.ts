import type { EraftError } from '../base/errors.js';
import type { Labels } from '../base/labels.js';
import type { ShardMapCache } from '../placement/shard-map-cache.js';
import type { ReplicaId } from '../raft/messages.js';
import type { StorageProgress } from '../storage/index.js';
import type { Membership, MembershipState } from './membership/membership.js';
import type { LinkMonitor } from './peers/link-monitor.js';
import type { PeerInfo, PeerTable } from './peers/peer-table.js';
import type { ReplicaHandle } from './replica-handle.js';

/** The committed membership of the cluster, without the methods that change it. */
export type MembershipView = Readonly<
  Pick<
    Membership,
    'id' | 'ids' | 'clusterId' | 'conf' | 'index' | 'state' | 'build' | 'directoryId' | 'directoryIdOf' | 'addressOf'
  >
>;

/** What this node currently knows about the cluster and about itself. Reading it has no effects. */
export interface ClusterView {
  readonly nodeId: number;
  /** The meta group stores the cluster's metadata. Every node is a member of it. */
  readonly metaGroupId: number;
  readonly membership: MembershipView;
  /**
   * This node's membership state for the operator. Unlike `membership.state`, it is also 'removed' if most peers refuse
   * this node as a non-member.
   */
  readonly membershipState: MembershipState;
  /** This node's cache of each shard's key range, members and leader. */
  readonly shardMap: ShardMapCache;
  /** The state and the round-trip times of the links between nodes. */
  readonly links: LinkMonitor;
  readonly peers: ReadonlyMap<ReplicaId, PeerInfo>;
  /**
   * Returns whether `node` is connected to fewer peers than some other node is, which indicates a partial network
   * partition.
   */
  hasBrokenLink(node: number): boolean;
  /** Returns how long a disconnected peer has been unreachable, and whether it was ever connected. */
  disconnectedFor(node: ReplicaId): ReturnType<PeerTable['disconnectedFor']>;
  /** Returns the labels, such as the zone, with which a node was configured. */
  labelsOf(node: number): Labels;
  /** Returns the address at which a node serves clients, or an empty string if none is known. */
  clientAddressOf(node: number): string;

  // ---- This node

  /** The local replica of the meta group. That group's members are the nodes of the cluster. */
  readonly metaReplica: ReplicaHandle;
  /** All replicas on this node. */
  readonly replicas: readonly ReplicaHandle[];
  /** Returns the local replica of a group, or undefined if this node has none. */
  find(groupId: number): ReplicaHandle | undefined;
  /** The reason why this node does not participate, or another warning for the operator. Empty if there is none. */
  readonly problem: string;
  /**
   * A note for the node's status: `this.problem` if there is one, or else the progress of an incoming shard snapshot.
   * Empty if there is neither.
   */
  readonly statusNote: string;
  /** True while this node receives the meta group's log again, after it was corrupted or rolled back. */
  readonly isRepairingLog: boolean;
  /** True after `stop` or `fail`. */
  readonly isStopped: boolean;
  readonly electionTimeoutMs: number;
  /** The storage engine's progress counters, as of the start of the last turn. */
  readonly progress: StorageProgress;
  /** The fatal error that stopped this node, or null. */
  readonly failure: EraftError | null;
}

/** Lets the service ask for work that belongs to no single replica. */
export interface TurnRequests {
  requestTurn(): void;
  /** Sends the queued peer messages at the end of this turn. */
  requestNetworkFlush(): void;
}
