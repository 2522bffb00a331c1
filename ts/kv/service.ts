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
// share. The node sends its own requests through internal-client.ts.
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
import { ERRORS, EraftError } from '../base/errors.js';
import type { ClusterView } from '../multiraft/cluster-view.js';
import type { MultiRaftService } from '../multiraft/dependencies.js';
import type { WallClocks } from '../multiraft/peers/wall-clocks.js';
import type { ReplicaHandle, ReplicaListener } from '../multiraft/replica-handle.js';
import type { RequestTags } from '../multiraft/request-tags.js';
import { FRAME } from '../proto/frame.js';
import { decodeForward, PEER_FRAME } from '../proto/peer-frames.js';
import type { ReplicaId } from '../raft/messages.js';
import type { JoinRequest } from '../transport/network.js';
import type { Autopilot } from './admin/autopilot.js';
import type { PlacementHandler } from './admin/placement-handler.js';
import type { AccessControl } from './auth/access-control.js';
import { handleJoinRequest } from './auth/join.js';
import type { UserHandler } from './auth/user-handler.js';
import type { BackupHandler } from './backup/backup-handler.js';
import type { BackupSource } from './backup/backup-source.js';
import type { CompactionHandler } from './backup/compaction-handler.js';
import type { SnapshotHandler } from './backup/snapshot-handler.js';
import type { CrossShardSnapshotHandler } from './cross-shard-snapshot/handler.js';
import type { SnapshotParticipant } from './cross-shard-snapshot/participant.js';
import type { LocalShards } from './local-shards.js';
import type { CachedReads, CachedValue } from './reads/cached-reads.js';
import type { ReadSnapshotTracker } from './reads/read-snapshots.js';
import type { Requester } from './requester.js';
import type { Forwarder } from './routing/forwarder.js';
import type { HandshakeHandler } from './routing/handshake.js';
import type { LeaderDispatcher } from './routing/leader-dispatcher.js';
import type { LeaderHint, LeaderListener } from './routing/leader-hints.js';
import type { LeaderTracker } from './routing/leader-tracker.js';
import type { PeerRequesters } from './routing/peer-requesters.js';
import type { Router } from './routing/router.js';
import type { AutoSplitter } from './split/splitter.js';
import type { Counters, Gauges } from './status/metrics.js';
import type { Readiness } from './status/readiness.js';
import type { ClusterStatus, NodeStatus } from './status/status.js';
import type { StatusCollector } from './status/status-collector.js';

export type { LeaderHint } from './routing/leader-hints.js';

const STATUS_TIMEOUT_MS = 1_000;

interface KvServiceDeps {
  readonly cluster: ClusterView;
  readonly tags: RequestTags;
  readonly wallClocks: WallClocks;
  readonly counters: Counters;
  readonly router: Router;
  readonly forwarder: Forwarder;
  readonly dispatcher: LeaderDispatcher;
  readonly leaders: LeaderTracker;
  readonly peerRequesters: PeerRequesters;
  readonly localShards: LocalShards;
  readonly cachedReads: CachedReads;
  readonly readSnapshots: ReadSnapshotTracker;
  readonly crossShardSnapshots: CrossShardSnapshotHandler;
  readonly snapshotParticipant: SnapshotParticipant;
  readonly splitter: AutoSplitter;
  readonly handshakes: HandshakeHandler;
  readonly users: UserHandler;
  readonly snapshots: SnapshotHandler;
  readonly backupSource: BackupSource;
  readonly backups: BackupHandler;
  readonly compactions: CompactionHandler;
  readonly placement: PlacementHandler;
  readonly autopilot: Autopilot;
  readonly statusCollector: StatusCollector;
  readonly readiness: Readiness;
  readonly advertiseClientAddress: (address: string) => void;
  readonly onRoleChange: (role: NodeStatus['role'], term: number) => void;
  readonly onFailed: (error: EraftError) => void;
}

/**
 * Connects the node's request handlers, which assembly.ts creates, to two kinds of callers. The *listeners* (the
 * WebSocket, HTTP, Redis and IPC servers) pass in requests and query the cluster's state. `MultiRaft`, which runs the
 * node's Raft replicas, calls the `MultiRaftService` methods. Those pass Raft events, ticks and peer messages on to the
 * handlers.
 */
export class KvService implements MultiRaftService {
  readonly nodeId: ReplicaId;
  /** Listeners must authorize each request with this object, because `handle` does not check access. */
  readonly access: AccessControl;
  /** Creates Raft snapshots on request. */
  readonly snapshots: SnapshotHandler;
  readonly cachedReads: CachedReads;
  readonly #deps: KvServiceDeps;
  #closed = false;

  constructor(deps: KvServiceDeps) {
    this.#deps = deps;
    this.nodeId = deps.cluster.nodeId;
    this.access = deps.users.access;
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
    if (this.#closed) return;
    this.#closed = true;
    this.#deps.router.close(makeError);
    this.#deps.crossShardSnapshots.close(makeError(/* inDoubt */ false));
    this.#deps.statusCollector.onStorageClosed();
    // Fail the requests that the shards hold before all others. Only a shard knows which of its writes were never
    // proposed, and so are not in doubt.
    for (const shard of this.#deps.localShards.byGroup.values()) shard.failAll(makeError);
    this.#deps.router.failAll(makeError);
    const { code, message } = makeError(/* inDoubt */ false);
    // `tags` holds the callbacks that still wait for the storage engine. They receive the error's numeric code.
    this.#deps.tags.failAll(ERRORS[code].wire, message);
  }

  // ---- Cluster state and status

  /** True once the node has closed or failed. */
  get isStopped(): boolean {
    return this.#closed;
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
  clusterStatus(timeoutMs = STATUS_TIMEOUT_MS): Promise<ClusterStatus> {
    return this.#deps.statusCollector.clusterStatus(timeoutMs);
  }

  /**
   * Returns only the `nodes` of the cluster status. This is much cheaper than `clusterStatus` if there are many shards.
   */
  nodeStatuses(): Promise<readonly NodeStatus[]> {
    return this.#deps.statusCollector.nodeStatuses(STATUS_TIMEOUT_MS);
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

  // ---- MultiRaftService: called by the multi-Raft layer

  onReplicaAdded(replica: ReplicaHandle): ReplicaListener {
    return this.#deps.localShards.add(replica);
  }

  onReplicaRemoved({ groupId }: ReplicaHandle): void {
    this.#deps.localShards.remove(groupId);
  }

  /** Called at the start of each event-loop turn, before the replicas process their Raft `Ready`. */
  beforeTurn(): void {
    this.#deps.placement.beforeTurn();
    this.#deps.localShards.beforeTurn();
  }

  /**
   * Responds to the requests whose entries have been applied. Returns true if a request still waits for entries that
   * are committed but not applied. The replica has then been asked to apply them immediately.
   */
  afterApply(): boolean {
    this.#deps.handshakes.sweep();
    const applyRequested = this.#deps.snapshotParticipant.afterApply();
    return this.#deps.localShards.afterApply() || applyRequested || this.#deps.handshakes.applyNowIfNotFormed();
  }

  onRoleChange(replica: ReplicaHandle): void {
    const shard = this.#deps.localShards.byGroup.get(replica.groupId);
    if (shard === undefined) return;
    shard.onRoleChange();
    this.#deps.leaders.refreshHints(shard.replica);
    if (replica === this.#deps.cluster.metaReplica) {
      if (replica.role !== 'leader')
        this.#deps.placement.failAll(() => this.#deps.leaders.metaGroupHints.notLeaderError());
      this.#deps.onRoleChange(this.#deps.statusCollector.role, replica.term);
    }
    // Peers that forward a scan will request its next pages from the new leader, so release the RocksDB snapshots that
    // this node pinned for those scans.
    if (replica.role !== 'leader') this.#deps.readSnapshots.closeForwarded(replica.groupId);
    this.#deps.dispatcher.release(replica);
  }

  onTick(now: number): void {
    this.#deps.backups.sweep(now);
    this.#deps.crossShardSnapshots.tick(now);
    this.#deps.compactions.sweep(now);
    this.#deps.router.tick(now);
    this.#deps.leaders.tick();
    this.#deps.readiness.tick();
    this.#deps.forwarder.tick();
    this.#deps.handshakes.sweep();
    this.#deps.readSnapshots.sweep();
    this.#deps.dispatcher.tick();
    this.#deps.placement.tick(now);
    this.#deps.autopilot.tick(now);
    this.#deps.splitter.tick(now);
    this.#deps.users.tick(now);
    if (this.#deps.wallClocks.hasJumped)
      for (const { expiry } of this.#deps.localShards.byGroup.values()) expiry.onWallClockJump();
    this.#deps.localShards.tick();
  }

  /**
   * Handles a request that `peer` has forwarded to this node, or its response to a request that this node forwarded.
   * `kind` is a `PEER_FRAME` that tells which. `head` is the forwarding header, and `frame` the client's request or
   * response.
   */
  onForward(peer: ReplicaId, kind: number, head: Uint8Array, frame: Uint8Array): void {
    if (kind === PEER_FRAME.forwardReply) {
      this.#deps.forwarder.onResponse(peer, head, frame);
      return;
    }
    const { requestId: forwardId, deadlineMs, relayTo } = decodeForward(head);
    if (frame[0] !== FRAME.status) this.#deps.counters.forwardsReceived++;
    const requester = this.#deps.peerRequesters.create(peer, forwardId);
    if (relayTo === undefined) this.#deps.router.handleForwarded(frame, requester, deadlineMs);
    else this.#deps.router.relay(frame, requester, relayTo, deadlineMs);
  }

  /** Handles a new node's request to be added to the cluster. */
  onJoinRequest(frame: Uint8Array, connection: JoinRequest): void {
    handleJoinRequest(
      { access: this.access, handle: (request, requester) => this.#deps.router.handle(request, requester) },
      frame,
      connection,
    );
  }

  /** Called when the connection to peer `id` is established or lost. */
  onConnected(id: ReplicaId, connected: boolean): void {
    if (!connected) {
      this.#deps.forwarder.onDisconnected(id);
      this.#deps.peerRequesters.onDisconnected(id);
    }
    for (const shard of this.#deps.localShards.byGroup.values()) {
      this.#deps.leaders.refreshHints(shard.replica);
      if (connected && id === shard.leaderHints.leader.id) this.#deps.dispatcher.release(shard.replica);
    }
  }

  onFailed(error: EraftError): void {
    const message = error.message;
    const makeError = (inDoubt: boolean) =>
      new EraftError('ERAFT_FAILED', message, { cause: error, outcome: inDoubt ? 'unknown' : 'not-applied' });
    this.#deps.statusCollector.onFailed();
    this.close(makeError);
    this.#deps.onFailed(error);
  }
}
