// The key-value service of a node. It receives request frames from client connections, forwarding peers and in-process
// clients, and produces response frames.
//
// Commands are opaque bytes here: the storage engine validates and executes them. Sockets belong to ts/server, and
// elections to ts/multiraft. This module may import ts/multiraft and the layers below it.
//
// kv-node.ts builds a whole node from storage, network, `MultiRaft` and this service. All other files know the Raft
// layer only through the interfaces in replica-handle.ts and cluster-view.ts. local-shards.ts shows the path of a write
// or a read, and shard.ts holds the request state of one group. The node sends its own requests through
// internal-client.ts. features.ts defines how Redis and backups extend the service.
//
// - ts/kv/routing: sends each frame to a local handler, to the leader, or to a queue.
// - ts/kv/reads: linearizable and stale reads, and scans.
// - ts/kv/watch: requests that wait for changes.
// - ts/kv/txn: cross-shard transactions.
// - ts/kv/locks: the queue of requests for keys that such transactions have locked.
// - ts/kv/cross-shard-snapshot: point-in-time views of several shards.
// - ts/kv/split: splits shards that are too large or too busy.
// - ts/kv/auth: users, authentication and authorization.
// - ts/kv/admin: membership, shard placement and compaction requests.
// - ts/kv/events: the cluster's event log.
// - ts/kv/status: status and metrics.

import type { EventEmitter } from 'node:events';
import { type Bytes, keyText } from '../base/bytes.js';
import { type Clock, withErrorHandler } from '../base/clock.js';
import { CPU_SAMPLE_INTERVAL_MS, type CpuMonitor } from '../base/cpu-monitor.js';
import { EraftError, type NodeAddress } from '../base/errors.js';
import { memoryShares } from '../base/memory-budget.js';
import { Pool, usageOf } from '../base/pool.js';
import { emitSafely } from '../base/user-callbacks.js';
import type { NodeCommands } from '../multiraft/cluster-view.js';
import type { MultiRaftService } from '../multiraft/dependencies.js';
import type { LocalReplicas, ReplicaHandle, ReplicaListener } from '../multiraft/replica-handle.js';
import type { ShardMapCache } from '../placement/shard-map-cache.js';
import type { LeaderNotice } from '../proto/connection-frames.js';
import { decodeConsistencyRequest, encodeConsistencyReply } from '../proto/consistency.js';
import type { LoadReport } from '../proto/control-messages.js';
import { type CostBudgets, effectiveCostBudgets } from '../proto/cost-budgets.js';
import { FRAME, frameBody, META_GROUP, readRequestId } from '../proto/frame.js';
import { decodeForward, PEER_FRAME } from '../proto/peer-frames.js';
import type { StopSafety } from '../proto/replication.js';
import { encodeShardMap, type ShardMap } from '../proto/shard-map.js';
import type { Storage } from '../storage/index.js';
import { clientCertsOf } from '../tls/status.js';
import type { TlsContext } from '../tls/tls.js';
import type { NodeId } from '../transport/address.js';
import type { JoinConnection } from '../transport/network.js';
import { Autopilot } from './admin/autopilot.js';
import { CompactionHandler } from './admin/compaction-handler.js';
import type { Decommissioner } from './admin/decommissioner.js';
import { LoadReporter } from './admin/load-reporter.js';
import { MembershipHandler } from './admin/membership-handler.js';
import { PlacementHandler } from './admin/placement-handler.js';
import { ReadLeaseOption } from './admin/read-lease-option.js';
import type { AccessControl } from './auth/access-control.js';
import { handleJoinRequest } from './auth/join.js';
import { UserHandler } from './auth/user-handler.js';
import { UserStore } from './auth/user-store.js';
import { clusterKindOf } from './bootstrap-id.js';
import { SnapshotCoordinator } from './cross-shard-snapshot/coordinator.js';
import { CrossShardSnapshotHandler } from './cross-shard-snapshot/handler.js';
import { SnapshotParticipant } from './cross-shard-snapshot/participant.js';
import { ClusterEvents } from './events/cluster-events.js';
import type { RecordEvent } from './events/event.js';
import { EventLog } from './events/event-log.js';
import { recordingLogger } from './events/recording-logger.js';
import { RequestEvents } from './events/request-events.js';
import { KeyExpiry } from './expiry.js';
import type { BackupProvider, ControlTurnTask, KvFeatures, ServiceParts, SnapshotProvider } from './features.js';
import { GrowthLimiter, type ReservePolicy } from './growth.js';
import { InternalClient } from './internal-client.js';
import { LocalShards } from './local-shards.js';
import { BlockedRequests } from './locks/blocked-requests.js';
import { LockQueue } from './locks/lock-queue.js';
import type { NodeDeps } from './node-deps.js';
import type { NodeSettings } from './node-options.js';
import type { PendingRequest } from './pending-request.js';
import { createRequestPools, type RequestPools } from './pools.js';
import { CachedReads } from './reads/cached-reads.js';
import { LeasedReads } from './reads/leased-reads.js';
import type { ReadBarrier } from './reads/plain-reads.js';
import { ReadExecutor } from './reads/read-executor.js';
import { ReadQueue } from './reads/read-queue.js';
import type { QueuedPlainRead } from './reads/read-round.js';
import { ReadRoutePublisher } from './reads/read-routes.js';
import type { ReadSnapshotTracker } from './reads/read-snapshots.js';
import { RevisionWaits } from './reads/revision-waits.js';
import { ScanHandler } from './reads/scan-handler.js';
import type { Requester } from './requester.js';
import { Forwarder } from './routing/forwarder.js';
import { HandshakeHandler } from './routing/handshake.js';
import { LeaderDispatcher } from './routing/leader-dispatcher.js';
import type { LeaderListener } from './routing/leader-hints.js';
import { LeaderTracker } from './routing/leader-tracker.js';
import { PeerRequesters } from './routing/peer-requesters.js';
import { type PlainRequestHandler, Router } from './routing/router.js';
import { LocalShard } from './shard.js';
import { skipTime } from './skip-time.js';
import { LoadMeter } from './split/load-meter.js';
import { AutoSplitter } from './split/splitter.js';
import { checkSafeToStop } from './status/availability.js';
import type { Counters } from './status/metrics.js';
import { Readiness } from './status/readiness.js';
import { ShardUsageMonitor } from './status/shard-usage.js';
import { type FullClusterStatus, type FullNodeStatus, type NodeRole, roleOf } from './status/status.js';
import { StatusCollector } from './status/status-collector.js';
import type { VitalSigns } from './status/vital-signs.js';
import { StepSender } from './txn/steps.js';
import { Transactions } from './txn/transactions.js';
import { ChangeFeed } from './watch/change-feed.js';
import { LeaderWritePipeline, ResultDispatcher } from './write-pipeline.js';

export interface KvNodeEvents {
  /** The leader's node id or client address has changed. */
  leader: [leader: NodeAddress | undefined];
  state: [role: NodeRole, term: number];
  failed: [error: EraftError];
}

interface KvServiceDeps
  extends NodeDeps<'cluster' | 'turns' | 'metaReplica' | 'tags' | 'bufferPool' | 'wallClocks' | 'network'> {
  readonly features: KvFeatures;
  readonly commands: NodeCommands;
  readonly replicas: LocalReplicas;
  /** For the placement controller, which merges descriptors into it. All other parts read `cluster.shardMap`. */
  readonly shardMap: ShardMapCache;
  readonly snapshots: SnapshotProvider;
  readonly storage: Pick<Storage, 'leases' | 'log' | 'stateMachine' | 'identity' | 'usersFile' | 'incarnations'>;
  readonly counters: Counters;
  readonly events: EventEmitter<KvNodeEvents>;
  /** The TLS configurations of all ports on which the node listens. */
  readonly certificates: ReadonlySet<TlsContext>;
  /** Measures this machine's health for the node's status. Undefined in the simulator. */
  readonly vitals: VitalSigns | undefined;
  readonly cpu: CpuMonitor | undefined;
}

/**
 * Creates and owns the parts that handle requests, and gives each of them only what it uses. Listeners and in-process
 * clients call it from above, and the Raft layer from below.
 */
export class KvService implements MultiRaftService {
  /** Lets commands use the disk reserve. Set it only on a node without client ports: any client could use it up. */
  reservePolicy: ReservePolicy = () => 0;
  readonly nodeId: NodeId;
  /** Listeners must authorize each request with this object, because `handle` does not check access. */
  readonly access: AccessControl;
  readonly users: Pick<UserHandler, 'setRootToken' | 'share'>;
  /** Reads the state of local replicas, and compacts their logs. */
  readonly snapshots: SnapshotProvider;
  readonly eventLog: EventLog;
  readonly backups: BackupProvider;
  readonly frameRules: KvFeatures['frameRules'];
  readonly cachedReads: CachedReads;
  readonly readRoutes: ReadRoutePublisher;
  readonly #deps: KvServiceDeps;
  readonly #settings: NodeSettings;
  readonly #clock: Clock;
  readonly #pools: RequestPools;
  /**
   * Steps of the two-phase commit are only counted, because the client requests that cause them are already limited. In
   * a shared pool, the writes that wait for a transaction's locks could block the steps that release them.
   */
  readonly #txnStepPool = new Pool(Number.POSITIVE_INFINITY);
  readonly #leaders: LeaderTracker;
  readonly #forwarder: Forwarder;
  readonly #router: Router;
  readonly #client: InternalClient;
  readonly #controlTurnTask: ControlTurnTask;
  readonly #dispatcher: LeaderDispatcher;
  readonly #handshakes: HandshakeHandler;
  readonly #peerRequesters: PeerRequesters;
  /** The shards that have a replica on this node, by group. */
  readonly #shards = new Map<number, LocalShard>();
  readonly #results: ResultDispatcher;
  readonly #readExecutor: ReadExecutor;
  readonly #readSnapshots: ReadSnapshotTracker;
  readonly #snapshotParticipant: SnapshotParticipant;
  readonly #crossShardSnapshots: CrossShardSnapshotHandler;
  readonly #localShards: LocalShards;
  readonly #placement: PlacementHandler;
  readonly #statusCollector: StatusCollector;
  readonly #clusterEvents: ClusterEvents;
  readonly #readiness: Readiness;
  /** The parts that have periodic work, in the order in which they do it. */
  readonly #tickers: { tick(now: number): void }[];

  /** Creates each part after those that it uses. The router gets its handlers last, because they send through it. */
  constructor(deps: KvServiceDeps, settings: NodeSettings) {
    const { cluster, turns, commands, replicas, metaReplica, snapshots, features } = deps;
    const { splitRule, frameRules } = features;
    const { tags, bufferPool, wallClocks, storage, network, counters } = deps;
    const { random, unixMs, limits, tls, inflightBatchesMax } = settings;
    const { readSnapshotsMax, readSnapshotIdleMs, segmentBytes } = settings.storage;
    const { stateMachine, usersFile, incarnations } = storage;
    // A timer callback can run into a storage failure before `MultiRaft` has noticed it. Any exception in a timer
    // therefore stops the node in an orderly way.
    const fail = (error: unknown): void => commands.fail(error);
    const clock = withErrorHandler(settings.clock, fail);
    this.nodeId = cluster.nodeId;
    this.#deps = deps;
    this.#settings = settings;
    this.#clock = clock;
    const pools = createRequestPools(memoryShares(settings.memoryBytes), limits);
    this.#pools = pools;
    const recordEvent: RecordEvent = (event) => this.eventLog.record(event);
    const logger = recordingLogger(settings.logger, recordEvent);
    const requestEvents = new RequestEvents(recordEvent, frameRules);
    const onRequest = requestEvents.onRequest.bind(requestEvents);

    // ---- Routing
    const leaders = new LeaderTracker({ cluster, network, clock, counters });
    const forwarder = new Forwarder({ cluster, turns, network, clock, random, limits, pools, counters });
    const onCancel = (requester: Requester, requestId: number): void => this.#dispatcher.recall(requester, requestId);
    const tryPlainRequest: PlainRequestHandler = (frame, header, from, deadline, mustNotForward) =>
      this.#localShards.tryPlainRequest(frame, header, from, deadline, mustNotForward);
    const router = new Router({
      cluster,
      clock,
      counters,
      leaders,
      forwarder,
      onRequest,
      onCancel,
      fail,
      tryPlainRequest,
    });
    const client = new InternalClient(router);
    const { leaderWaits: leaderWaitPool, parkedReads: parkedPool } = pools;
    const dispatcher = new LeaderDispatcher({ cluster, turns, network, router, forwarder, leaders, leaderWaitPool });
    this.#leaders = leaders;
    this.#forwarder = forwarder;
    this.#router = router;
    this.#client = client;
    this.#dispatcher = dispatcher;
    this.#handshakes = new HandshakeHandler({ cluster, metaReplica, clock, router, leaders, inflightBatchesMax });

    // Several parts receive all of these, but the type of each exposes only those that it uses.
    const common = { cluster, turns, tags, stateMachine, network, clock, wallClocks, random, logger, limits, client };

    // ---- Shards
    const shards = this.#shards;
    const results = new ResultDispatcher(stateMachine);
    const readExecutor = new ReadExecutor({ cluster, turns, tags, bufferPool, stateMachine, clock }, parkedPool);
    const scanDeps = { cluster, stateMachine, clock, client, forwarder, dispatcher };
    const scans = new ScanHandler(scanDeps, readSnapshotsMax, readSnapshotIdleMs);
    const participant = new SnapshotParticipant({ replicas, client, stateMachine, clock, turns });
    const coordinator = new SnapshotCoordinator({ cluster, client, participant, clock, random });
    const snapshotDeps = { ...common, coordinator, participant, forwarder, readSnapshotsMax, readSnapshotIdleMs };
    const crossShardSnapshots = new CrossShardSnapshotHandler({ ...snapshotDeps, shards });
    this.#results = results;
    this.#readExecutor = readExecutor;
    this.#readSnapshots = scans.readSnapshots;
    this.#snapshotParticipant = participant;
    this.#crossShardSnapshots = crossShardSnapshots;
    const handlers = { dispatcher, results, readExecutor, scans, crossShardSnapshots };
    this.#localShards = new LocalShards({ cluster, shards, ...handlers });
    this.#peerRequesters = new PeerRequesters({ network, turns, onCapacity: () => readExecutor.resume() });
    this.cachedReads = new CachedReads({ cluster, stateMachine, counters }, shards);
    this.readRoutes = new ReadRoutePublisher(cluster, counters);
    // A cluster that runs an application's own state machine is never split, because each node needs all commands.
    const { bootstrapId } = storage.identity;
    const toSplit = clusterKindOf(bootstrapId) === 'stateMachine' ? new Map() : shards;
    const splitter = new AutoSplitter({ ...common, splitRule }, toSplit);

    // ---- Administration
    this.eventLog = new EventLog({ cluster, client, clock, random, unixMs }, settings.recordsEvents);
    this.#clusterEvents = new ClusterEvents(cluster, network, recordEvent, clock.now());
    const userStore = new UserStore({ cluster, turns, tags, stateMachine, logger, client });
    const acceptsCertificates = (): boolean => clientCertsOf(deps.certificates) !== 'off';
    const users = new UserHandler(
      { ...common, userStore, usersFile, recordEvent, acceptsCertificates },
      settings.users,
    );
    this.access = users.access;
    this.users = users;
    this.snapshots = snapshots;
    const leaderOrForward = (frame: Uint8Array, pending: PendingRequest) =>
      this.#localShards.leaderOrForward(frame, pending)?.replica;
    const parts = { ...common, router, forwarder, incarnations, userStore, snapshots, coordinator, leaderOrForward };
    this.frameRules = frameRules;
    this.backups = features.createBackups(parts);
    this.#controlTurnTask = features.createControlTurnTask(parts);
    const compactions = new CompactionHandler({ cluster, clock, client, snapshots });
    const loadReportIntervalMs = deps.cpu?.intervalMs ?? CPU_SAMPLE_INTERVAL_MS;
    const loadReporter = new LoadReporter({ cpu: deps.cpu, shards, send: (report) => commands.sendLoadReport(report) });
    this.#placement = new PlacementHandler(
      { ...common, splitRule, dispatcher, loadReportIntervalMs },
      deps.shardMap,
      segmentBytes,
      (command) => commands.sendPlacementCommand(command),
    );
    const members = new MembershipHandler(
      { cluster, metaReplica, network, tls, clock, dispatcher, backups: this.backups },
      this.#placement,
      bootstrapId,
    );
    const autopilot = new Autopilot({ cluster, metaReplica, network, clock, logger, limits }, this.#placement);
    const usage = new ShardUsageMonitor({ shards, cluster, turns, tags, stateMachine, clock, logger });
    this.#statusCollector = this.#createStatusCollector(parts, splitter, users, usage, members.decommissioner);
    this.#readiness = new Readiness({ cluster, clock, canServeUsers: () => users.canServeUsers });

    this.#tickers = [
      loadReporter,
      this.#clusterEvents,
      members.decommissioner,
      this.backups,
      crossShardSnapshots,
      router,
      leaders,
      this.#readiness,
      forwarder,
      this.#handshakes,
      this.#readSnapshots,
      dispatcher,
      this.#placement,
      autopilot,
      new ReadLeaseOption({ membership: cluster.membership, metaReplica, logger }, settings.readLeaseMs),
      splitter,
      users,
    ];
    this.#registerHandlers(users, members, compactions);
    let lastLeader = this.leader;
    this.onLeaderChange(() => {
      const { leader } = this;
      if (leader === lastLeader) return;
      lastLeader = leader;
      emitSafely(deps.events, 'leader', leader);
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

  /** Runs a ReadIndex round for the reads of another thread; see `LocalShards.readBarrier`. */
  async readBarrier(group: number): Promise<ReadBarrier | undefined> {
    return this.isStopped ? undefined : await this.#localShards.readBarrier(group);
  }

  /** Adds the keys that another thread has read to a shard's load. `sample` is the ReadBatch of one of its reads. */
  meterReads(group: number, sample: Uint8Array, keyCount: number): void {
    this.#shards.get(group)?.meter.onRead(sample, keyCount);
  }

  /** Resumes the reads that were paused by backpressure. Call it when a connection can accept more response bytes. */
  resumeReads(): void {
    this.#readExecutor.resume();
  }

  /**
   * Streams a backup that contains every write acknowledged before this call.
   *
   * @param shouldRetry - Called while a leader is unavailable, to decide whether to try again.
   */
  backup(shouldRetry: () => boolean): AsyncGenerator<Uint8Array, void, undefined> {
    return this.backups.stream(shouldRetry);
  }

  /** Moves the time of a standalone node forward; see skip-time.ts. */
  skipTime(ms: number, advanceWallClock: () => void): Promise<void> {
    const { stateMachine } = this.#deps.storage;
    const deps = { shards: this.#shards, client: this.#client, clock: this.#settings.clock, stateMachine };
    return skipTime(deps, ms, advanceWallClock);
  }

  /**
   * Fails all pending and future requests with the error that `makeError` returns. `inDoubt` is true for a request that
   * may have been applied.
   */
  close(makeError: (inDoubt: boolean) => EraftError): void {
    if (this.#router.isClosed) return;
    this.eventLog.close();
    this.#router.close(makeError);
    this.backups.close();
    this.readRoutes.stop();
    this.#crossShardSnapshots.close(makeError(/* inDoubt */ false));
    // Fail the requests that the shards hold before all others. Only a shard knows which of its writes were never
    // proposed, and so are not in doubt.
    for (const shard of this.#shards.values()) shard.failAll(makeError);
    this.#router.failAll(makeError);
    this.#deps.tags.failAll(makeError(/* inDoubt */ false));
  }

  // ---- Cluster state and status

  /** True once the node has closed or failed. */
  get isStopped(): boolean {
    return this.#router.isClosed;
  }

  /** Undefined until the cluster has formed. */
  get clusterId(): string | undefined {
    return this.#deps.cluster.membership.clusterId;
  }

  /** Where this node tells clients to connect. Undefined if it serves none. */
  get clientAddress(): string | undefined {
    return this.#deps.cluster.clientAddressOf(this.nodeId);
  }

  /** The leader of the meta group. */
  get leader(): NodeAddress | undefined {
    return this.#leaders.metaGroupHints.leader;
  }

  /** True if this node can reach the leader of any group. Shards keep serving while the meta group has no leader. */
  get canReachLeader(): boolean {
    return this.#leaders.canReachAnyLeader;
  }

  /** The free part of the disk reserve on a quorum of the meta group. Infinity while that group accepts new data. */
  get reserveLeftBytes(): number {
    return this.#createGrowthLimiter(this.#deps.metaReplica).reserveLeftBytes;
  }

  get isAnyDiskFull(): boolean {
    return this.#deps.cluster.nodeReports.leastRoomBytes === 0;
  }

  /** True if this node is in contact with the quorum of a shard that holds client keys. */
  get reachesQuorum(): boolean {
    return !this.isStopped && this.#readiness.reachesQuorum();
  }

  /** The reason why this node cannot serve its users, for the readiness probe. Undefined if it can. */
  get notReadyReason(): string | undefined {
    return this.#readiness.check();
  }

  /** The reason why a quorum cannot count on this node, for the strict readiness probe. Undefined if it can. */
  get notReplicatingReason(): string | undefined {
    return this.#readiness.checkReplication();
  }

  /** Asks all nodes for their state, and decides whether every group keeps a working quorum without node `id`. */
  async safeToStop(id: number): Promise<StopSafety> {
    return checkSafeToStop(this.#deps.cluster, await this.nodeStatuses(), id);
  }

  /** True once the meta group has handed its client keys to other shards, as far as this node knows. */
  get isSplit(): boolean {
    return this.shardMap.shards[0]?.group !== META_GROUP;
  }

  /** This node's copy, which may lack the latest splits. */
  get shardMap(): ShardMap {
    return this.#deps.cluster.shardMap.map;
  }

  get costBudgets(): CostBudgets {
    return effectiveCostBudgets(this.#deps.cluster.membership.conf.costBudgets);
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
    const { shardMap } = this.#deps.cluster;
    const shard = shardMap.shards.length > 1 ? shardMap.shardOf(keyText(key)) : undefined;
    return shard !== undefined && shard.leader === undefined;
  }

  /** The first key of each shard for which `isShardLeaderless` holds, and that of the next shard, in latin1. */
  get leaderlessRanges(): [start: string, end: string | undefined][] {
    const { shards } = this.#deps.cluster.shardMap;
    if (shards.length < 2) return [];
    return shards.flatMap(({ leader, start }, i) => (leader === undefined ? [[start, shards[i + 1]?.start]] : []));
  }

  /** Tells clients to which node they should connect, and which others exist. */
  get leaderNotice(): LeaderNotice {
    return this.#leaders.metaGroupHints.notice;
  }

  /**
   * Sets this node's client address, and announces it to peers and clients. An empty address means that the node serves
   * no clients.
   */
  advertise(address: string): void {
    this.#deps.commands.advertiseClientAddress(address);
    this.#leaders.refreshAddresses();
  }

  /** Sets a listener's function whose result is merged into this node's status. */
  setExtraStatusFields(listener: 'http' | 'redis', fields: () => object): void {
    this.#statusCollector.setExtraFields(listener, fields);
  }

  /**
   * Calls `listener` when the meta group's leader or a member's client address changes. Returns a function that
   * unsubscribes.
   */
  onLeaderChange(listener: LeaderListener): () => void {
    return this.#leaders.metaGroupHints.subscribe(listener);
  }

  /** Calls `listener` whenever `canReachLeader` may have changed. Returns a function that unsubscribes. */
  onLeaderReachability(listener: () => void): () => void {
    return this.#leaders.subscribe(listener);
  }

  /** Explains why the meta group has no leader, for use in timeout errors. */
  get noLeaderReason(): string {
    return this.#leaders.noLeaderReason;
  }

  /** Calls `callback` once the cluster has an id, or immediately if it already has one. */
  whenFormed(callback: () => void): void {
    this.#handshakes.whenFormed(callback);
  }

  /** Calls `tick` at each of the node's ticks. */
  onEachTick(tick: () => void): void {
    this.#tickers.push({ tick });
  }

  /** This node's Raft role in the meta group, or a state such as 'removed' if it does not participate. */
  get role(): NodeRole {
    return roleOf(this.#deps.cluster);
  }

  status(): FullNodeStatus {
    return this.#statusCollector.localStatus();
  }

  /**
   * Collects the status of every node over the peer connections. Nodes that do not respond in time are marked
   * unreachable. Never rejects.
   */
  clusterStatus(timeoutMs?: number, withUsage?: boolean): Promise<FullClusterStatus> {
    return this.#statusCollector.clusterStatus(timeoutMs, withUsage);
  }

  /**
   * Returns only the `nodes` of the cluster status. This is much cheaper than `clusterStatus` if there are many shards.
   */
  nodeStatuses(timeoutMs?: number): Promise<readonly FullNodeStatus[]> {
    return this.#statusCollector.nodeStatuses(timeoutMs);
  }

  /** The current numbers of pending requests, and their memory, for metrics. */
  get gauges() {
    const { writes, reads, parkedReads, watches, leaderWaits } = this.#pools;
    return {
      proposalsInFlight: writes.items,
      txnStepsInFlight: this.#txnStepPool.items,
      readsWaiting: reads.items + parkedReads.items,
      watchers: watches.items,
      framesWaitingForLeader: leaderWaits.items,
      forwardsPending: this.#forwarder.pendingCount,
      memoryBudgetBytes: this.#settings.memoryBytes,
      pools: usageOf(this.#pools),
    };
  }

  /** True while a request waits for a leader, a commit or the response of another node. */
  get hasRequestsInFlight(): boolean {
    const { leaderWaits, writes } = this.#pools;
    const forwarded = this.#forwarder.pendingCount + this.#forwarder.internalPendingCount;
    return leaderWaits.items + writes.items + this.#txnStepPool.items + forwarded > 0;
  }

  // ---- Events of the Raft layer, which `MultiRaftService` documents

  onReplicaAdded(replica: ReplicaHandle): ReplicaListener {
    const shard = this.#shards.get(replica.groupId) ?? this.#createShard(replica);
    this.#shards.set(replica.groupId, shard);
    return shard;
  }

  onReplicaRemoved({ groupId }: ReplicaHandle): void {
    const shard = this.#shards.get(groupId);
    this.#shards.delete(groupId);
    this.readRoutes.revoke(groupId);
    this.#leaders.untrack(groupId);
    shard?.onRemoved();
  }

  beforeTurn(): void {
    this.#localShards.beforeTurn();
  }

  afterApply(): boolean {
    return this.#localShards.afterApply();
  }

  serveReads(): boolean {
    return this.#localShards.serveReadsBetweenTurns();
  }

  beforeControlTurn(): void {
    this.#placement.beforeControlTurn();
  }

  afterControlApply(): boolean {
    this.readRoutes.sync();
    this.#handshakes.tick();
    return this.#snapshotParticipant.afterApply() || this.#handshakes.applyNowIfNotFormed();
  }

  get needsControlTurns(): boolean {
    return this.#snapshotParticipant.isWaiting;
  }

  onRoleChange(replica: ReplicaHandle): void {
    const shard = this.#shards.get(replica.groupId);
    if (shard === undefined) return;
    shard.onRoleChange();
    this.#clusterEvents.onRoleChange(replica);
    this.#leaders.refreshHints(shard.replica);
    if (replica.groupId === META_GROUP) {
      if (replica.role !== 'leader') this.#placement.failAll(() => this.#leaders.metaGroupHints.notLeaderError());
      emitSafely(this.#deps.events, 'state', this.role, replica.term);
    }
    // Peers that forward a scan will request its next pages from the new leader, so release the RocksDB snapshots that
    // this node pinned for those scans.
    if (replica.role !== 'leader') this.#readSnapshots.closeForwarded(replica.groupId);
    this.#dispatcher.release(replica);
  }

  get needsTicks(): boolean {
    return this.#localShards.mayHavePlainWrites || this.#router.needsTicks;
  }

  onTick(now: number): void {
    this.#localShards.convertPlainRequests();
    for (const ticker of this.#tickers) ticker.tick(now);
    const { wallClocks } = this.#deps;
    if (wallClocks.hasJumped) for (const { expiry } of this.#shards.values()) expiry.onWallClockJump();
    this.#localShards.tick();
  }

  onLoadReport(from: number, report: LoadReport): void {
    this.#placement.onLoadReport(from, report);
  }

  onForward(peer: NodeId, kind: number, head: Uint8Array, frame: Uint8Array): void {
    if (kind === PEER_FRAME.forwardReply) {
      this.#forwarder.onResponse(peer, head, frame);
      return;
    }
    const { requestId: forwardId, deadlineMs, relayTo, user } = decodeForward(head);
    this.#router.handleForwarded(frame, this.#peerRequesters.create(peer, forwardId, user), deadlineMs, relayTo);
  }

  onJoinRequest(frame: Uint8Array, connection: JoinConnection): void {
    handleJoinRequest(this.access, this.#router, frame, connection);
  }

  onConnected(id: NodeId, connected: boolean): void {
    if (!connected) {
      this.#forwarder.onDisconnected(id);
      this.#peerRequesters.onDisconnected(id);
    }
    for (const shard of this.#shards.values()) {
      this.#leaders.refreshHints(shard.replica);
      if (connected && id === shard.leaderHints.notice.target?.id) this.#dispatcher.release(shard.replica);
    }
  }

  onFailed(error: EraftError): void {
    const message = error.message;
    const makeError = (inDoubt: boolean) =>
      new EraftError('ERAFT_FAILED', message, { cause: error, outcome: inDoubt ? 'unknown' : 'not-applied' });
    this.close(makeError);
    emitSafely(this.#deps.events, 'failed', error);
  }

  // ---- Construction

  #registerHandlers(users: UserHandler, members: MembershipHandler, compactions: CompactionHandler): void {
    const { shardMap } = this.#deps.cluster;
    const router = this.#router;
    const shards = this.#localShards;
    router.register(FRAME.write, (frame, pending) => shards.write(frame, pending));
    router.register(FRAME.read, (frame, pending) => shards.read(frame, pending));
    router.register(FRAME.scan, (frame, pending) => shards.scan(frame, pending));
    router.register(FRAME.closeReadSnapshot, (frame, pending) => shards.closeReadSnapshot(frame, pending));
    router.register(FRAME.watch, (frame, pending) => shards.watch(frame, pending));
    router.register(FRAME.crossShardSnapshot, (frame, pending) => shards.crossShardSnapshot(frame, pending));
    router.register(FRAME.consistency, (frame, pending) => this.#checkConsistency(frame, pending));
    router.register(FRAME.hello, (frame, pending) => this.#handshakes.handle(frameBody(frame), pending));
    router.register(FRAME.events, (frame, pending) => this.eventLog.handle(frameBody(frame), pending));
    router.register(FRAME.users, (frame, pending) => users.handle(frameBody(frame), pending));
    router.register(FRAME.members, (frame, pending) => members.handle(frame, pending));
    router.register(FRAME.placement, (frame, pending) => this.#placement.handle(frame, pending));
    router.register(FRAME.compact, (_, pending) => compactions.handle(pending));
    router.register(FRAME.status, (frame, pending) => this.#statusCollector.handle(frame, pending));
    router.register(FRAME.shards, (_, pending) =>
      pending.reply(encodeShardMap(shardMap.map, pending.group, pending.requestId)),
    );
  }

  /** Starts or polls a consistency check, or the rebuild of a replica. */
  #checkConsistency(frame: Uint8Array, pending: PendingRequest): void {
    if (this.#localShards.leaderOrForward(frame, pending) === undefined) return;
    const reply = this.#deps.commands.pollConsistency(pending.group, decodeConsistencyRequest(frameBody(frame)));
    if (reply === undefined) throw this.#leaders.notLeaderError(pending.group);
    pending.reply(encodeConsistencyReply(reply, pending.group, pending.requestId));
  }

  #createShard(replica: ReplicaHandle): LocalShard {
    const { cluster, turns, tags, bufferPool, wallClocks, storage, network, counters } = this.#deps;
    const { log, stateMachine } = storage;
    const { random, limits, logger } = this.#settings;
    const { writes: proposalPool, lockWaits: lockWaitPool, reads: readPool, parkedReads, watches } = this.#pools;
    const txnStepPool = this.#txnStepPool;
    const { activeReads } = this.#localShards;
    const clock = this.#clock;
    const client = this.#client;
    const executor = this.#readExecutor;
    const meter = new LoadMeter(random);
    const costBudgets = () => this.costBudgets;
    const growth = this.#createGrowthLimiter(replica);
    const writes = new LeaderWritePipeline(
      { log, clock, logger, counters, costBudgets, proposalPool, txnStepPool, growth, router: this.#router },
      replica,
      meter,
    );
    const lockQueue = new LockQueue(replica.groupId, () => wallClocks.now().earliest);
    const blockedRequests = new BlockedRequests(replica, lockQueue, lockWaitPool, clock, this.#router);
    const transactions = new Transactions({
      replica,
      writes,
      stateMachine,
      steps: new StepSender(client, cluster),
      lockWaitPool,
      clock,
      random,
      lockQueue,
      blockedRequests,
      router: this.#router,
    });
    const expiry = new KeyExpiry({ tags, stateMachine, clock, counters, client }, replica);
    const revisionWaits = new RevisionWaits({ cluster, stateMachine, client }, replica, parkedReads);
    const toRequest = ({ frame, requester, group, deadline, mustNotForward }: QueuedPlainRead): PendingRequest => {
      const pending = this.#router.createRequest(requester, FRAME.read, group, readRequestId(frame), deadline);
      pending.mustNotForward = mustNotForward;
      if (transactions.isActive) blockedRequests.enableRetryIfBlocked(frame, pending);
      return pending;
    };
    const reads = new ReadQueue(
      {
        cluster,
        turns,
        client,
        bufferPool,
        log,
        stateMachine,
        counters,
        executor,
        readPool,
        toRequest,
        activeReads,
        revisionWaits,
        leasedReads: new LeasedReads(replica, storage.leases, this.#router),
        expiry,
        meter,
      },
      replica,
    );
    const feedDeps = { cluster, turns, tags, bufferPool, stateMachine, network, clock, limits, client };
    const createChangeFeed = () => new ChangeFeed(feedDeps, replica, executor, watches);
    const leaderHints = this.#leaders.track(replica);
    return new LocalShard(
      {
        writes,
        reads,
        transactions,
        blockedRequests,
        leaderHints,
        meter,
        expiry,
        controlTurnTask: this.#controlTurnTask,
        dispatcher: this.#dispatcher,
        results: this.#results,
        createChangeFeed,
        readRoutes: this.readRoutes,
      },
      replica,
    );
  }

  #createGrowthLimiter(replica: Pick<ReplicaHandle, 'latestConf'>): GrowthLimiter {
    const { cluster, features } = this.#deps;
    const reservePolicy: ReservePolicy = (command) => this.reservePolicy(command);
    return new GrowthLimiter(cluster, replica, { reservePolicy, checksOwnGrowth: features.checksOwnGrowth });
  }

  #createStatusCollector(
    parts: ServiceParts,
    splitter: AutoSplitter,
    users: UserHandler,
    usage: ShardUsageMonitor,
    decommissioner: Decommissioner,
  ): StatusCollector {
    const { certificates, vitals } = this.#deps;
    return new StatusCollector({
      ...parts,
      certificates,
      vitals,
      usage,
      hasAuth: this.#settings.users.auth,
      hasCertificateUsers: () => users.hasCertificateUsers,
      backupStatus: () => this.backups.status,
      removalProgress: (node) => decommissioner.progressOf(node),
      shardProblems: () => ({
        blockedSplits: splitter.blockedSplits,
        blockedTransactions: this.#localShards.blockedTransactions,
      }),
    });
  }
}
