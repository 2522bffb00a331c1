// The key-value service of a node. It receives request frames from client connections, forwarding peers and in-process
// clients, and produces response frames.
//
// The key space is divided into shards, and one Raft group serves each shard. The meta group (group 1) stores the
// cluster's metadata, and all keys until the first split. Every node has a replica of it.
//
// Commands are opaque bytes here: the storage engine validates and executes them. Sockets belong to ts/server, and
// elections to ts/multiraft. This module may import ts/multiraft and the layers below it.
//
// kv-node.ts builds a whole node from storage, network, `MultiRaft` and this service, whose parts assembly.ts creates.
// All other files know the Raft layer only through `ReplicaHandle` and `ClusterView`. shard-requests.ts shows the path
// of a write or a read. shard.ts holds the request state of one group, and local-shards.ts the state that all groups
// share. The node sends its own requests through internal-client.ts, and raft-events.ts receives the Raft layer's
// events.
//
// - ts/kv/routing: sends each frame to a local handler, to the leader, or to a queue.
// - ts/kv/reads: linearizable and stale reads, and scans.
// - ts/kv/watch: requests that wait for changes.
// - ts/kv/txn: cross-shard transactions.
// - ts/kv/cross-shard-snapshot: point-in-time views of several shards.
// - ts/kv/split: splits shards that are too large or too busy.
// - ts/kv/auth: users, authentication and authorization.
// - ts/kv/admin: membership and shard placement requests.
// - ts/kv/backup: backups and compaction requests.
// - ts/kv/status: status and metrics.
import type { Bytes } from '../base/bytes.js';
import type { EraftError } from '../base/errors.js';
import type { ClusterView } from '../multiraft/cluster-view.js';
import type { WallClocks } from '../multiraft/peers/wall-clocks.js';
import type { ReplicaId } from '../raft/messages.js';
import type { AccessControl } from './auth/access-control.js';
import type { BackupSource } from './backup/backup-source.js';
import type { SnapshotHandler } from './backup/snapshot-handler.js';
import type { LocalShards } from './local-shards.js';
import type { RaftEvents } from './raft-events.js';
import type { CachedReads, CachedValue } from './reads/cached-reads.js';
import type { Requester } from './requester.js';
import type { Forwarder } from './routing/forwarder.js';
import type { HandshakeHandler } from './routing/handshake.js';
import type { LeaderDispatcher } from './routing/leader-dispatcher.js';
import type { LeaderHint, LeaderListener } from './routing/leader-hints.js';
import type { LeaderTracker } from './routing/leader-tracker.js';
import type { Router } from './routing/router.js';
import type { Gauges } from './status/metrics.js';
import type { Readiness } from './status/readiness.js';
import type { ClusterStatus, NodeStatus } from './status/status.js';
import type { StatusCollector } from './status/status-collector.js';

export type { LeaderHint } from './routing/leader-hints.js';

interface KvServiceDeps {
  readonly cluster: ClusterView;
  readonly wallClocks: WallClocks;
  readonly router: Router;
  readonly forwarder: Forwarder;
  readonly dispatcher: LeaderDispatcher;
  readonly leaders: LeaderTracker;
  readonly localShards: LocalShards;
  readonly cachedReads: CachedReads;
  readonly handshakes: HandshakeHandler;
  readonly snapshots: SnapshotHandler;
  readonly backupSource: BackupSource;
  readonly statusCollector: StatusCollector;
  readonly readiness: Readiness;
  readonly advertiseClientAddress: (address: string) => void;
  readonly access: AccessControl;
  readonly raftEvents: RaftEvents;
}

/** What a node offers to its *listeners* (the WebSocket, HTTP, Redis and IPC servers) and to in-process clients. */
export class KvService {
  readonly nodeId: ReplicaId;
  /** Listeners must authorize each request with this object, because `handle` does not check access. */
  readonly access: AccessControl;
  /** Creates Raft snapshots on request. */
  readonly snapshots: SnapshotHandler;
  readonly cachedReads: CachedReads;
  readonly #deps: KvServiceDeps;

  constructor(deps: KvServiceDeps) {
    this.#deps = deps;
    this.nodeId = deps.cluster.nodeId;
    this.access = deps.access;
    this.snapshots = deps.snapshots;
    this.cachedReads = deps.cachedReads;
  }

  // ---- Requests

  /**
   * Handles one client frame, whose bytes are valid only during the call. Responses are sent to `requester`, usually in
   * a later event-loop turn. An invalid frame causes an error response, not an exception.
   */
  handle(frame: Uint8Array, requester: Requester): void {
    this.#deps.router.handle(frame, requester);
  }

  /** Reads a key synchronously from memory. Returns undefined if the key does not exist, and null on a cache miss. */
  getCached(key: Bytes): CachedValue {
    this.#deps.router.assertOpen();
    return this.cachedReads.getCached(key);
  }

  /** Resumes the reads that were paused by backpressure. Call it when a connection can accept more response bytes. */
  resumeReads(): void {
    this.#deps.localShards.resumeReads();
  }

  /**
   * Streams a backup that contains every write acknowledged before this call.
   *
   * @param shouldRetry - Called while a leader is unavailable, to decide whether to try again.
   */
  backup(shouldRetry: () => boolean): AsyncGenerator<Uint8Array, void, undefined> {
    return this.#deps.backupSource.streamAll(shouldRetry);
  }

  /**
   * Fails all pending and future requests with the error that `makeError` returns. `inDoubt` is true for a request that
   * may have been applied.
   */
  close(makeError: (inDoubt: boolean) => EraftError): void {
    this.#deps.raftEvents.close(makeError);
  }

  // ---- Cluster state and status

  /** True once the node has closed or failed. */
  get isStopped(): boolean {
    return this.#deps.router.isClosed;
  }

  /**
   * Empty until the cluster has formed, which means that the log entry that carries the cluster id has been applied.
   */
  get clusterId(): string {
    return this.#deps.cluster.membership.clusterId;
  }

  /** The leader of the meta group. */
  get leader(): LeaderHint {
    return this.#deps.leaders.metaGroupHints.leader;
  }

  /** True if this node can reach the leader of any group. Shards keep serving while the meta group has no leader. */
  get canReachLeader(): boolean {
    return this.#deps.leaders.canReachAnyLeader;
  }

  /** The reason why this node cannot serve its users, for the readiness probe. Undefined if it can. */
  get notReadyReason(): string | undefined {
    return this.#deps.readiness.check();
  }

  get shardCount(): number {
    return this.#deps.cluster.shardMap.shards.length;
  }

  /**
   * Returns the current Unix time in milliseconds, as far as the nodes agree on it. Undefined if this node is not alone
   * in its cluster, but has not heard the clock of any other.
   */
  unixMs(): number | undefined {
    const { wallClocks, cluster } = this.#deps;
    return wallClocks.knowsAnyPeer || cluster.membership.ids.length === 1 ? wallClocks.now().earliest : undefined;
  }

  /** Returns whether the shard of `key` has no known leader. Always false before the first split. */
  isShardLeaderless(key: Bytes): boolean {
    return this.#deps.leaders.isShardLeaderless(key);
  }

  /** The client addresses of the members, as a comma-separated list of `host:port`. */
  get endpoints(): string {
    return this.#deps.leaders.metaGroupHints.endpoints;
  }

  /**
   * Sets this node's client address, and announces it to peers and clients. An empty address means that the node serves
   * no clients.
   */
  advertise(address: string): void {
    this.#deps.advertiseClientAddress(address);
    this.#deps.leaders.refreshAddresses();
  }

  /** Sets a function whose result is merged into this node's status. */
  setExtraStatusFields(fields: () => object): void {
    this.#deps.statusCollector.extraFields = fields;
  }

  /**
   * Calls `listener` when the meta group's leader or a member's client address changes. Returns a function that
   * unsubscribes.
   */
  onLeaderChange(listener: LeaderListener): () => void {
    return this.#deps.leaders.metaGroupHints.subscribe(listener);
  }

  /** Calls `listener` whenever `canReachLeader` may have changed. Returns a function that unsubscribes. */
  onLeaderReachability(listener: () => void): () => void {
    return this.#deps.leaders.subscribe(listener);
  }

  /** Explains why the meta group has no leader, for use in timeout errors. */
  get noLeaderReason(): string {
    return this.#deps.leaders.noLeaderReason;
  }

  /** Calls `callback` once the cluster has an id, or immediately if it already has one. */
  whenFormed(callback: () => void): void {
    this.#deps.handshakes.whenFormed(callback);
  }

  /** This node's Raft role in the meta group, or a state such as 'removed' if it does not participate. */
  get role(): NodeStatus['role'] {
    return this.#deps.statusCollector.role;
  }

  status(): NodeStatus {
    return this.#deps.statusCollector.localStatus();
  }

  /**
   * Collects the status of every node over the peer connections. Nodes that do not respond in time are marked
   * unreachable. Never rejects.
   */
  clusterStatus(timeoutMs?: number): Promise<ClusterStatus> {
    return this.#deps.statusCollector.clusterStatus(timeoutMs);
  }

  /**
   * Returns only the `nodes` of the cluster status. This is much cheaper than `clusterStatus` if there are many shards.
   */
  nodeStatuses(): Promise<readonly NodeStatus[]> {
    return this.#deps.statusCollector.nodeStatuses();
  }

  /** The current numbers of pending requests, for metrics. */
  get gauges(): Gauges {
    const { localShards, dispatcher, forwarder } = this.#deps;
    return {
      ...localShards.gauges,
      framesWaitingForLeader: dispatcher.queuedCount,
      forwardsPending: forwarder.pendingCount,
    };
  }
}
