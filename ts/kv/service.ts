// The key-value service of a node. It receives client frames from connections, forwarding peers and in-process clients,
// and produces response frames.
//
// Commands are opaque bytes here: the storage engine validates and executes them. Sockets belong to ts/server, and
// elections to ts/host. This module may import ts/host and the layers below it.
//
// service.ts and desks.ts make up the service. kv-node.ts assembles a whole node from storage, network, `MultiRaft` and
// the service. shard.ts holds the request state of one group, and local-shards.ts the state that all groups share.
// write-pipeline.ts proposes writes and responds to them in log order.
//
// - ts/kv/routing: sends each frame to a local handler, to the leader, or to a queue.
// - ts/kv/reads: linearizable and stale reads, and scans.
// - ts/kv/watches: requests that wait for changes.
// - ts/kv/loans: cross-shard transactions.
// - ts/kv/cuts: cross-shard snapshots.
// - ts/kv/splitting: splits shards that are too large or too busy.
// - ts/kv/access: users, authentication and authorization.
// - ts/kv/admin: membership and placement requests.
// - ts/kv/backups: backups and compaction requests.
// - ts/kv/status: status and metrics.
import type { Bytes } from '../base/bytes.js';
import type { MultiRaft } from '../host/multi-raft.js';
import type { ReplicaId } from '../raft/messages.js';
import type { AccessControl } from './access/access-control.js';
import type { SnapshotHandler } from './backups/snapshot-handler.js';
import { Desks } from './desks.js';
import type { PendingRequest } from './pending-request.js';
import type { CachedValue, CachedReads } from './reads/cached-reads.js';
import type { Requester } from './requester.js';
import type { LeaderHint, LeaderListener } from './routing/leader-hints.js';
import type { KvServiceOptions } from './service-options.js';
import type { Gauges } from './status/metrics.js';
import type { ClusterStatus, NodeStatus } from './status/status.js';

export type { LeaderHint } from './routing/leader-hints.js';

const STATUS_TIMEOUT_MS = 1_000;

/** The service, as a node's listeners use it. */
export class KvService {
  readonly nodeId: ReplicaId;
  /** Listeners must authorize each request with this object, because `handle` does not check access. */
  readonly access: AccessControl;
  /** The internals of the service. For use by `KvNode` only. */
  readonly desks: Desks;
  readonly #multiRaft: MultiRaft<PendingRequest>;

  constructor(options: KvServiceOptions) {
    this.nodeId = options.nodeId;
    this.desks = new Desks(options);
    this.access = this.desks.users.access;
    this.#multiRaft = options.multiRaft;
  }

  get snapshots(): SnapshotHandler {
    return this.desks.snapshots;
  }

  get cachedReads(): CachedReads {
    return this.desks.cachedReads;
  }

  /** Empty until the cluster has formed. */
  get clusterId(): string {
    return this.#multiRaft.membership.clusterId;
  }

  get leader(): LeaderHint {
    return this.desks.leaders.metaGroupHints.leader;
  }

  /** True if this node can reach the leader of any group. Shards keep serving while the meta group has no leader. */
  get canReachLeader(): boolean {
    return this.desks.leaders.canReachAnyLeader;
  }

  get shardCount(): number {
    return this.#multiRaft.shardMap.shards.length;
  }

  /** The groups that this node leads and that have keys with a TTL. */
  get groupsWithTtls(): number[] {
    return [...this.desks.shards.byGroup].filter(([, { expiry }]) => expiry.hasRunningTtls).map(([group]) => group);
  }

  /** Returns whether the store is split and the shard of `key` has no known leader. */
  isShardLeaderless(key: Bytes): boolean {
    return this.desks.leaders.isShardLeaderless(key);
  }

  /** The client addresses of the members, as a comma-separated list of `host:port`. */
  get endpoints(): string {
    return this.desks.leaders.metaGroupHints.endpoints;
  }

  /**
   * Sets this node's client address, and announces it to peers and clients. An empty address means that the node serves
   * no clients.
   */
  advertise(address: string): void {
    this.#multiRaft.advertiseClientAddress(address);
    this.desks.leaders.refreshAddresses();
  }

  setExtraStatusFields(fields: () => object): void {
    this.desks.statusCollector.extraFields = fields;
  }

  /**
   * Calls `listener` when the meta group's leader or a member's client address changes. Returns a function that
   * unsubscribes.
   */
  onLeaderChange(listener: LeaderListener): () => void {
    return this.desks.leaders.metaGroupHints.subscribe(listener);
  }

  /** Calls `listener` whenever `canReachLeader` may have changed. Returns a function that unsubscribes. */
  onLeaderReachability(listener: () => void): () => void {
    return this.desks.leaders.subscribe(listener);
  }

  /**
   * Streams a backup that contains every write acknowledged before this call.
   *
   * @param shouldRetry - Called before each retry while a leader is unavailable.
   */
  backup(shouldRetry: () => boolean): AsyncGenerator<Uint8Array, void, undefined> {
    return this.desks.backupSource.streamAll(shouldRetry);
  }

  /** Explains why the meta group has no leader, for use in timeout errors. */
  get noLeaderReason(): string {
    return this.desks.leaders.noLeaderReason;
  }

  /** Calls `callback` once the cluster has an id, or immediately if it already has one. */
  whenFormed(callback: () => void): void {
    this.desks.handshakes.whenFormed(callback);
  }

  get role(): NodeStatus['role'] {
    return this.desks.statusCollector.role;
  }

  status(): NodeStatus {
    return this.desks.statusCollector.localStatus();
  }

  /**
   * Collects the status of every node over the peer connections. Nodes that do not respond in time are marked
   * unreachable. Never rejects.
   */
  clusterStatus(timeoutMs = STATUS_TIMEOUT_MS): Promise<ClusterStatus> {
    return this.desks.statusCollector.clusterStatus(timeoutMs);
  }

  /** Returns only the `nodes` of the cluster status, which is much cheaper if there are many shards. */
  nodeStatuses(): Promise<readonly NodeStatus[]> {
    return this.desks.statusCollector.nodeStatuses(STATUS_TIMEOUT_MS);
  }

  /** The current numbers of pending requests, for metrics. */
  get gauges(): Gauges {
    return this.desks.shards.gauges(this.desks.forwarder.pendingCount);
  }

  /**
   * Handles one client frame, which is valid only during the call. Responses are sent to `requester`, usually in a
   * later turn. An invalid frame causes an error response, not an exception.
   */
  handle(frame: Uint8Array, requester: Requester): void {
    this.desks.router.handle(frame, requester);
  }

  /** Resumes the reads that were paused by backpressure. Call it when a requester's send capacity has grown. */
  resumeReads(): void {
    this.desks.shards.resumeReads();
  }

  /** See `CachedReads.getCached`. */
  getCached(key: Bytes): CachedValue {
    this.desks.router.assertOpen();
    return this.desks.cachedReads.getCached(key);
  }
}
