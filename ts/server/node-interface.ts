// The interfaces through which the server uses a node; a `Served…` type is the part of an object that the server needs.
// They are structural, so that tests can substitute a fake node. Here, "the leader" is that of the meta group.
import type { Bytes } from '../base/bytes.js';
import type { NodeAddress } from '../base/errors.js';
import type { AccessControl } from '../kv/auth/access-control.js';
import type { EventLog } from '../kv/events/event-log.js';
import type { Requester } from '../kv/requester.js';
import type { MetricsSnapshot } from '../kv/status/metrics.js';
import type { FullClusterStatus, FullNodeStatus } from '../kv/status/status.js';
import type { LeaderNotice } from '../proto/connection-frames.js';
import type { StopSafety } from '../proto/replication.js';
import type { ShardMap } from '../proto/shard-map.js';

export interface NodeFrameHandler {
  /** True once the node has closed or failed. */
  readonly isStopped?: boolean;
  /** Serves one request frame of the binary protocol, and passes the response to `requester`. */
  handle(frame: Uint8Array, requester: Requester): void;
}

/** A read-only view of the node and its cluster. */
export interface NodeView {
  readonly nodeId: number;
  readonly leader: NodeAddress | undefined;
  /** The reason why the node cannot serve its users. Undefined if it can. */
  readonly notReadyReason: string | undefined;
  /** The reason why a quorum cannot count on the node. Undefined if it can. */
  readonly notReplicatingReason: string | undefined;
  safeToStop(id: number): Promise<StopSafety>;
  readonly shardMap: ShardMap;
  readonly shardCount: number;
  readonly leaderNotice: LeaderNotice;
  /** True if this node can reach the leader of any group. */
  readonly canReachLeader: boolean;
  /** True if this node is in contact with the quorum of a shard that holds client keys. */
  readonly reachesQuorum: boolean;
  /** True if some node has no room for new data. */
  readonly isAnyDiskFull: boolean;
  /** Returns true if the store has several shards and the shard of `key` has no leader. */
  isShardLeaderless(key: Bytes): boolean;
  /** Returns a function that unsubscribes `listener`. */
  onLeaderChange(listener: (notice: LeaderNotice) => void): () => void;
  /** Equals the role in `status`, which is too expensive for requests that need no token. */
  readonly role: FullNodeStatus['role'];
  status(): FullNodeStatus;
  /** The Unix time on which the nodes agree, or undefined if it is not known yet. */
  unixMs(): number | undefined;
  /** `withUsage` adds each node's `shardUsage`, and makes the nodes count keys for the next few seconds. */
  clusterStatus(timeoutMs?: number, withUsage?: boolean): Promise<FullClusterStatus>;
  /** Returns only the `nodes` field of `clusterStatus`. */
  nodeStatuses(): Promise<readonly FullNodeStatus[]>;
}

/** The part of KvService that the server uses. */
export interface ServedService extends NodeFrameHandler, NodeView {
  /** Authenticates clients. */
  readonly access: AccessControl;
  readonly eventLog: Pick<EventLog, 'list'>;
  /** Resumes the reads that were postponed because their clients had not yet consumed earlier responses. */
  resumeReads(): void;
  /** Sets the function that returns a listener's additional fields for the node's status. */
  setExtraStatusFields(listener: 'http' | 'redis', fields: () => object): void;
  /** `compact` creates a snapshot at the applied index, and compacts the log up to it. */
  readonly snapshots: { compact(): number };
  /**
   * Streams a backup that contains every write acknowledged before the call. The caller must exhaust the generator or
   * call its `return`.
   *
   * @param shouldWait - Polled while a shard has no leader. The backup fails once it returns false.
   */
  backup(shouldWait: () => boolean): AsyncGenerator<Uint8Array, void, undefined>;
}

/** The part of KvNode that the server uses. */
export interface ServedNode {
  readonly service: ServedService;
  metrics(): MetricsSnapshot;
}
