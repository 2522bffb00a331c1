// The key-value service of a node. It receives request frames from client connections, forwarding peers and in-process
// clients, and produces response frames.
//
// The key space is divided into shards, and one Raft group serves each shard. The meta group (group 1) stores the
// cluster's metadata, and all keys until the first split. Every node has a replica of it.
//
// Commands are opaque bytes here: the storage engine validates and executes them. Sockets belong to ts/server, and
// elections to ts/multiraft. This module may import ts/multiraft and the layers below it.
//
// kv-node.ts assembles a whole node from storage, network, `MultiRaft` and this service. shard.ts holds the request
// state of one group, and local-shards.ts the state that all groups share. write-pipeline.ts proposes writes and
// responds to them in log order.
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
import { withErrorHandler } from '../base/clock.js';
import { ERRORS, EraftError } from '../base/errors.js';
import type { MultiRaft, MultiRaftService } from '../multiraft/multi-raft.js';
import type { Replica } from '../multiraft/replica.js';
import type { ReplicaListener } from '../multiraft/replica-handle.js';
import { FEATURE, type Hello } from '../proto/connection-frames.js';
import { FRAME } from '../proto/frame.js';
import { decodeForward, PEER_FRAME } from '../proto/peer-frames.js';
import type { ReplicaId } from '../raft/messages.js';
import type { TlsContext } from '../tls/tls.js';
import type { JoinRequest } from '../transport/network.js';
import { Autopilot } from './admin/autopilot.js';
import { MembershipHandler } from './admin/membership-handler.js';
import { PlacementHandler } from './admin/placement-handler.js';
import type { AccessControl } from './auth/access-control.js';
import { handleJoinRequest } from './auth/join.js';
import type { UserOptions } from './auth/user-handler.js';
import { UserHandler } from './auth/user-handler.js';
import { BackupHandler } from './backup/backup-handler.js';
import { BackupSource } from './backup/backup-source.js';
import { CompactionHandler } from './backup/compaction-handler.js';
import { SnapshotHandler } from './backup/snapshot-handler.js';
import { clusterKindOf } from './bootstrap-id.js';
import type { KvContext } from './context.js';
import { CrossShardSnapshotHandler } from './cross-shard-snapshot/handler.js';
import { InternalClient } from './internal-client.js';
import { LocalShards } from './local-shards.js';
import { DeadlineWheel, type PendingRequest } from './pending-request.js';
import type { CachedValue } from './reads/cached-reads.js';
import { CachedReads } from './reads/cached-reads.js';
import type { Requester } from './requester.js';
import { Forwarder } from './routing/forwarder.js';
import type { HandshakeOptions } from './routing/handshake.js';
import { HandshakeHandler } from './routing/handshake.js';
import type { LeaderHint, LeaderListener } from './routing/leader-hints.js';
import { LeaderTracker } from './routing/leader-tracker.js';
import { explainNoLeader, explainNoRemoteLeader } from './routing/no-leader.js';
import { PeerRequesters } from './routing/peer-requesters.js';
import { RemoteShardRouter } from './routing/remote-shards.js';
import { Router } from './routing/router.js';
import { AutoSplitter } from './split/splitter.js';
import type { Gauges } from './status/metrics.js';
import { Readiness } from './status/readiness.js';
import type { ClusterStatus, NodeStatus } from './status/status.js';
import { StatusCollector } from './status/status-collector.js';
import type { VitalSigns } from './status/vital-signs.js';

export type { LeaderHint } from './routing/leader-hints.js';

import { SnapshotCoordinator } from './cross-shard-snapshot/coordinator.js';
import { SnapshotParticipant } from './cross-shard-snapshot/participant.js';

const STATUS_TIMEOUT_MS = 1_000;

export interface KvServiceOptions
  extends Omit<KvContext, 'client' | 'submit' | 'reroute' | 'hasLeader' | 'reject' | 'rejectNotLeader'>,
    HandshakeOptions {
  readonly users: UserOptions;
  /**
   * The hash that identifies the initial cluster, as stored in the data directory. It also encodes whether the cluster
   * is a key-value store or runs an application's own state machine.
   */
  readonly bootstrapId: string;
  /** The TLS configurations of all ports on which the node listens. */
  readonly certificates: ReadonlySet<TlsContext>;
  /**
   * Measures this machine's health for the node's status. Undefined in the simulator, where such measurements would
   * break determinism.
   */
  readonly vitals: VitalSigns | undefined;
  /** The size of a WAL segment. */
  readonly segmentBytes: number;
  /** The maximum number of open read snapshots (RocksDB snapshots that scans have pinned). */
  readonly readSnapshotsMax: number;
  /** The idle time after which a read snapshot is released. */
  readonly readSnapshotIdleMs: number;
  /** Called when the node's role or term in the meta group changes. */
  readonly onRoleChange: (role: NodeStatus['role'], term: number) => void;
  readonly onFailed: (error: EraftError) => void;
}

/**
 * Creates and owns the node's request handlers, and connects them to two kinds of callers. The *listeners* (the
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
  readonly #backupSource: BackupSource;
  readonly #backups: BackupHandler;
  readonly #crossShardSnapshots: CrossShardSnapshotHandler;
  readonly #snapshotParticipant: SnapshotParticipant;
  readonly #compactions: CompactionHandler;
  readonly #options: KvServiceOptions;
  readonly #multiRaft: MultiRaft;
  readonly #context: KvContext;
  readonly #shards: LocalShards;
  readonly #forwarder: Forwarder;
  /** Sends the responses to requests that peers have forwarded to this node. */
  readonly #peerRequesters: PeerRequesters;
  /** Times out the pending requests. */
  readonly #deadlines: DeadlineWheel;
  readonly #statusCollector: StatusCollector;
  readonly #readiness: Readiness;
  readonly #handshakes: HandshakeHandler;
  readonly #router: Router;
  readonly #placement: PlacementHandler;
  readonly #autopilot: Autopilot;
  readonly #splitter: AutoSplitter;
  readonly #users: UserHandler;
  /** Tracks the groups' leaders, and sends clients *leader hints*, which name a leader and its address. */
  readonly #leaderTracker: LeaderTracker;
  #closed = false;

  constructor(options: KvServiceOptions) {
    this.nodeId = options.nodeId;
    this.snapshots = new SnapshotHandler(options.multiRaft);
    this.#options = options;
    this.#multiRaft = options.multiRaft;
    this.#context = {
      ...options,
      // A timer callback can run into a storage failure before `MultiRaft` has noticed it. Any exception in a timer
      // therefore stops the node in an orderly way.
      clock: withErrorHandler(options.clock, (error) => this.#multiRaft.fail(error)),
      client: new InternalClient({
        handleInternal: (frame, requester) => this.#router.handle(frame, requester, /* isInternal */ true),
        sendToPeer: (frame, requester, node, timeoutMs) => this.#router.sendToPeer(frame, requester, node, timeoutMs),
      }),
      // `isInternal`: this node sent the frame itself, so the frame is allowed to be a step of a two-phase commit.
      submit: (frame, requester) => this.#router.handle(frame, requester, /* isInternal */ true),
      reroute: (frame, pending) => this.#router.reroute(frame, pending),
      hasLeader: (group) =>
        Boolean(this.#multiRaft.shardMap.find(group)?.leader || this.#shards.byGroup.get(group)?.replica.raft.leader),
      reject: (pending, error) => this.#reject(pending, error),
      rejectNotLeader: (pending) => this.#reject(pending, this.#leaderTracker.notLeaderError(pending.group)),
    };
    this.#shards = new LocalShards(this.#context);
    this.cachedReads = new CachedReads(this.#context, this.#shards.byGroup);
    this.#leaderTracker = new LeaderTracker(options, this.#shards);
    this.#forwarder = new Forwarder(this.#context);
    this.#peerRequesters = new PeerRequesters(this.#context, () => this.#shards.resumeReads());
    this.#deadlines = new DeadlineWheel(options.clock.now());
    const sendToPeer: Router['sendToPeer'] = (frame, requester, to, deadlineMs) =>
      this.#router.sendToPeer(frame, requester, to, deadlineMs);
    // A cluster that runs an application's own state machine is never split, because each of its nodes needs all
    // commands. Its splitter is therefore given no shards.
    this.#splitter = new AutoSplitter(
      this.#context,
      clusterKindOf(options.bootstrapId) === 'stateMachine' ? new Map() : this.#shards.byGroup,
    );
    const shardProblems = () => ({
      blockedSplits: this.#splitter.blockedSplits,
      blockedTransactions: this.#shards.blockedTransactions,
    });
    this.#statusCollector = new StatusCollector(options, shardProblems, sendToPeer);
    const { multiRaft: cluster, client, stateMachine, clock, random, reject } = this.#context;
    this.#snapshotParticipant = new SnapshotParticipant(cluster, client, stateMachine, clock, () =>
      cluster.requestTurn(),
    );
    const snapshotCoordinator = new SnapshotCoordinator(cluster, client, this.#snapshotParticipant, clock, random);
    this.#crossShardSnapshots = new CrossShardSnapshotHandler(
      cluster,
      snapshotCoordinator,
      this.#snapshotParticipant,
      this.#forwarder,
      this.#shards.metaShard.reads,
      clock,
      reject,
      options.readSnapshotsMax,
      options.readSnapshotIdleMs,
    );
    this.#backupSource = new BackupSource(this.#context, this.snapshots, snapshotCoordinator);
    this.#backups = new BackupHandler(this.#context, this.#backupSource);
    this.#compactions = new CompactionHandler(this.#context, this.snapshots, sendToPeer);
    // Called after a client's handshake. A "direct" client routes its own requests, and wants a rejection instead of
    // forwarding. Any other client is sent the leader's address.
    const onWelcome = ({ requester }: PendingRequest, { features }: Hello): void => {
      if ((features & FEATURE.direct) === 0n) this.#leaderTracker.metaGroupHints.sendHintOnce(requester);
      else this.#router.markDirect(requester);
    };
    this.#handshakes = new HandshakeHandler(
      options,
      this.#context,
      onWelcome,
      () => this.#leaderTracker.noLeaderReason,
    );
    this.#placement = new PlacementHandler(this.#context, options.segmentBytes);
    this.#autopilot = new Autopilot(this.#context, this.#placement);
    this.#users = new UserHandler(this.#context, options.users, sendToPeer);
    this.access = this.#users.access;
    this.#readiness = new Readiness({
      multiRaft: options.multiRaft,
      clock: options.clock,
      role: () => this.role,
      canServeUsers: () => this.#users.canServeUsers,
    });
    this.#router = new Router({
      multiRaft: options.multiRaft,
      context: this.#context,
      handshakes: this.#handshakes,
      shards: this.#shards.byGroup,
      remoteShards: new RemoteShardRouter(
        this.#context,
        this.#forwarder,
        this.#shards.shared.leaderWaitBudget,
        (node) => this.#leaderTracker.addressOf(node),
      ),
      forwarder: this.#forwarder,
      deadlines: this.#deadlines,
      statusCollector: this.#statusCollector,
      backups: this.#backups,
      crossShardSnapshots: this.#crossShardSnapshots,
      compactions: this.#compactions,
      members: new MembershipHandler(this.#context, this.#placement, options.bootstrapId),
      placement: this.#placement,
      users: this.#users,
      readSnapshotsMax: options.readSnapshotsMax,
      readSnapshotIdleMs: options.readSnapshotIdleMs,
    });
  }

  // ---- Requests

  /**
   * Handles one client frame, whose bytes are valid only during the call. Responses are sent to `requester`, usually in
   * a later event-loop turn. An invalid frame causes an error response, not an exception.
   */
  handle(frame: Uint8Array, requester: Requester): void {
    this.#router.handle(frame, requester);
  }

  /** Reads a key synchronously from memory. Returns undefined if the key does not exist, and null on a cache miss. */
  getCached(key: Bytes): CachedValue {
    this.#router.assertOpen();
    return this.cachedReads.getCached(key);
  }

  /** Resumes the reads that were paused by backpressure. Call it when a connection can accept more response bytes. */
  resumeReads(): void {
    this.#shards.resumeReads();
  }

  /**
   * Streams a backup that contains every write acknowledged before this call.
   *
   * @param shouldRetry - Called while a leader is unavailable, to decide whether to try again.
   */
  backup(shouldRetry: () => boolean): AsyncGenerator<Uint8Array, void, undefined> {
    return this.#backupSource.streamAll(shouldRetry);
  }

  /**
   * Fails all pending and future requests with the error that `makeError` returns. `inDoubt` is true for a request that
   * may have been applied.
   */
  close(makeError: (inDoubt: boolean) => EraftError): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#router.close(makeError);
    this.#crossShardSnapshots.close(makeError(/* inDoubt */ false));
    this.#statusCollector.onStorageClosed();
    // Fail the requests that the shards hold before all others. Only a shard knows which of its writes were never
    // proposed, and so are not in doubt.
    for (const shard of this.#shards.byGroup.values()) shard.failAll(makeError);
    this.#deadlines.failAll(makeError);
    const { code, message } = makeError(/* inDoubt */ false);
    // `tags` holds the callbacks that still wait for the storage engine. They receive the error's numeric code.
    this.#multiRaft.tags.failAll(ERRORS[code].wire, message);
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
    return this.#multiRaft.membership.clusterId;
  }

  /** The leader of the meta group. */
  get leader(): LeaderHint {
    return this.#leaderTracker.metaGroupHints.leader;
  }

  /** True if this node can reach the leader of any group. Shards keep serving while the meta group has no leader. */
  get canReachLeader(): boolean {
    return this.#leaderTracker.canReachAnyLeader;
  }

  /** The reason why this node cannot serve its users, for the readiness probe. Undefined if it can. */
  get notReadyReason(): string | undefined {
    return this.#readiness.check();
  }

  get shardCount(): number {
    return this.#multiRaft.shardMap.shards.length;
  }

  /**
   * Returns the current Unix time in milliseconds, as far as the nodes agree on it. Undefined if this node is not alone
   * in its cluster, but has not heard the clock of any other.
   */
  unixMs(): number | undefined {
    const { wallClocks, membership } = this.#multiRaft;
    return wallClocks.knowsAnyPeer || membership.ids.length === 1 ? wallClocks.now().earliest : undefined;
  }

  /** Returns whether the shard of `key` has no known leader. Always false before the first split. */
  isShardLeaderless(key: Bytes): boolean {
    return this.#leaderTracker.isShardLeaderless(key);
  }

  /** The client addresses of the members, as a comma-separated list of `host:port`. */
  get endpoints(): string {
    return this.#leaderTracker.metaGroupHints.endpoints;
  }

  /**
   * Sets this node's client address, and announces it to peers and clients. An empty address means that the node serves
   * no clients.
   */
  advertise(address: string): void {
    this.#multiRaft.advertiseClientAddress(address);
    this.#leaderTracker.refreshAddresses();
  }

  /** Sets a function whose result is merged into this node's status. */
  setExtraStatusFields(fields: () => object): void {
    this.#statusCollector.extraFields = fields;
  }

  /**
   * Calls `listener` when the meta group's leader or a member's client address changes. Returns a function that
   * unsubscribes.
   */
  onLeaderChange(listener: LeaderListener): () => void {
    return this.#leaderTracker.metaGroupHints.subscribe(listener);
  }

  /** Calls `listener` whenever `canReachLeader` may have changed. Returns a function that unsubscribes. */
  onLeaderReachability(listener: () => void): () => void {
    return this.#leaderTracker.subscribe(listener);
  }

  /** Explains why the meta group has no leader, for use in timeout errors. */
  get noLeaderReason(): string {
    return this.#leaderTracker.noLeaderReason;
  }

  /** Calls `callback` once the cluster has an id, or immediately if it already has one. */
  whenFormed(callback: () => void): void {
    this.#handshakes.whenFormed(callback);
  }

  /** This node's Raft role in the meta group, or a state such as 'removed' if it does not participate. */
  get role(): NodeStatus['role'] {
    return this.#statusCollector.role;
  }

  status(): NodeStatus {
    return this.#statusCollector.localStatus();
  }

  /**
   * Collects the status of every node over the peer connections. Nodes that do not respond in time are marked
   * unreachable. Never rejects.
   */
  clusterStatus(timeoutMs = STATUS_TIMEOUT_MS): Promise<ClusterStatus> {
    return this.#statusCollector.clusterStatus(timeoutMs);
  }

  /**
   * Returns only the `nodes` of the cluster status. This is much cheaper than `clusterStatus` if there are many shards.
   */
  nodeStatuses(): Promise<readonly NodeStatus[]> {
    return this.#statusCollector.nodeStatuses(STATUS_TIMEOUT_MS);
  }

  /** The current numbers of pending requests, for metrics. */
  get gauges(): Gauges {
    return this.#shards.gauges(this.#forwarder.pendingCount);
  }

  // ---- MultiRaftService: called by the multi-Raft layer

  onReplicaAdded(replica: Replica): ReplicaListener {
    return this.#shards.add(replica);
  }

  onReplicaRemoved({ groupId }: Replica): void {
    this.#shards.remove(groupId);
  }

  /** Called at the start of each event-loop turn, before the replicas process their Raft `Ready`. */
  beforeTurn(): void {
    this.#placement.beforeTurn();
    this.#shards.beforeTurn();
  }

  /**
   * Responds to the requests whose entries have been applied. Returns true if a request still waits for entries that
   * are committed but not applied. The replica has then been asked to apply them immediately.
   */
  afterApply(): boolean {
    this.#handshakes.sweep();
    const applyRequested = this.#snapshotParticipant.afterApply();
    return this.#shards.afterApply() || applyRequested || this.#handshakes.applyNowIfNotFormed();
  }

  onRoleChange(replica: Replica): void {
    const shard = this.#shards.byGroup.get(replica.groupId);
    if (shard === undefined) return;
    shard.onRoleChange();
    this.#leaderTracker.refreshHints(shard);
    if (replica === this.#multiRaft.metaReplica) {
      if (replica.raft.role !== 'leader')
        this.#placement.failAll(() => this.#leaderTracker.metaGroupHints.notLeaderError());
      this.#options.onRoleChange(this.#statusCollector.role, replica.raft.term);
    }
    this.#router.onRoleChange(shard);
  }

  onTick(now: number): void {
    this.#backups.sweep(now);
    this.#crossShardSnapshots.tick(now);
    this.#compactions.sweep(now);
    this.#deadlines.advance(now, (pending) => {
      const shard = this.#shards.byGroup.get(pending.group);
      // Fail the request with a timeout. `code` is null if it already had a response.
      const code = pending.expire(
        shard === undefined
          ? explainNoRemoteLeader(this.#options, pending.group)
          : explainNoLeader(this.#options, shard.replica),
      );
      if (code !== null) this.#options.counters.countRejection(code);
    });
    this.#leaderTracker.tick();
    this.#readiness.tick();
    this.#forwarder.tick();
    this.#handshakes.sweep();
    this.#router.sweepReadSnapshots();
    this.#router.retryRemoteRequests();
    this.#placement.tick(now);
    this.#autopilot.tick(now);
    this.#splitter.tick(now);
    this.#users.tick(now);
    if (this.#multiRaft.wallClocks.hasJumped)
      for (const { expiry } of this.#shards.byGroup.values()) expiry.onWallClockJump();
    // `releaseWaiting` routes the requests that were waiting for a leader, if the shard now has one.
    this.#shards.tick((shard) => this.#router.releaseWaiting(shard));
  }

  /**
   * Handles a request that `peer` has forwarded to this node, or its response to a request that this node forwarded.
   * `kind` is a `PEER_FRAME` that tells which. `head` is the forwarding header, and `frame` the client's request or
   * response.
   */
  onForward(peer: ReplicaId, kind: number, head: Uint8Array, frame: Uint8Array): void {
    if (kind === PEER_FRAME.forwardReply) {
      this.#forwarder.onResponse(peer, head, frame);
      return;
    }
    const { requestId: forwardId, deadlineMs, relayTo } = decodeForward(head);
    if (frame[0] !== FRAME.status) this.#options.counters.forwardsReceived++;
    const requester = this.#peerRequesters.create(peer, forwardId);
    if (relayTo === undefined) this.#router.handleForwarded(frame, requester, deadlineMs);
    else this.#router.relay(frame, requester, relayTo, deadlineMs);
  }

  /** Handles a new node's request to be added to the cluster. */
  onJoinRequest(frame: Uint8Array, connection: JoinRequest): void {
    handleJoinRequest(
      { access: this.access, handle: (request, requester) => this.#router.handle(request, requester) },
      frame,
      connection,
    );
  }

  /** Called when the connection to peer `id` is established or lost. */
  onConnected(id: ReplicaId, connected: boolean): void {
    if (!connected) {
      this.#forwarder.onDisconnected(id);
      this.#peerRequesters.onDisconnected(id);
    }
    for (const shard of this.#shards.byGroup.values()) {
      this.#leaderTracker.refreshHints(shard);
      if (connected && id === shard.leaderHints.leader.id) this.#router.releaseWaiting(shard);
    }
  }

  onFailed(error: EraftError): void {
    const message = error.message;
    const makeError = (inDoubt: boolean) =>
      new EraftError('ERAFT_FAILED', message, { cause: error, outcome: inDoubt ? 'unknown' : 'not-applied' });
    this.#statusCollector.onFailed();
    this.close(makeError);
    this.#options.onFailed(error);
  }

  #reject(pending: PendingRequest, error: EraftError): void {
    // A lock conflict is retried, so it is not counted as a rejection.
    if (error.code !== 'ERAFT_KEY_LOCKED') this.#options.counters.countRejection(error.code);
    pending.fail(error);
  }
}
