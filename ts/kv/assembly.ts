// Creates the parts of the key-value service, each after those that it uses. The router comes first and is given its
// handlers last, because handlers send requests of their own through it.

import { type Clock, type Random, withErrorHandler } from '../base/clock.js';
import type { EraftError } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import type { ClusterView, TurnRequests } from '../multiraft/cluster-view.js';
import type { MultiRaft } from '../multiraft/multi-raft.js';
import type { NodeLimits } from '../multiraft/options.js';
import type { ConsistencyReply, ConsistencyRequest } from '../proto/consistency.js';
import type { ControlMessage } from '../proto/control-messages.js';
import { FRAME, frameBody } from '../proto/frame.js';
import { encodeShardMap } from '../proto/shard-map.js';
import type { GroupRange, LogStore, StateMachine } from '../storage/index.js';
import type { TlsContext } from '../tls/tls.js';
import type { Network } from '../transport/network.js';
import { Autopilot } from './admin/autopilot.js';
import { MembershipHandler } from './admin/membership-handler.js';
import { PlacementHandler } from './admin/placement-handler.js';
import { UserHandler, type UserOptions } from './auth/user-handler.js';
import { UserStore } from './auth/user-store.js';
import { BackupHandler } from './backup/backup-handler.js';
import { BackupSource } from './backup/backup-source.js';
import { CompactionHandler } from './backup/compaction-handler.js';
import { SnapshotHandler } from './backup/snapshot-handler.js';
import { clusterKindOf } from './bootstrap-id.js';
import { SnapshotCoordinator } from './cross-shard-snapshot/coordinator.js';
import { CrossShardSnapshotHandler } from './cross-shard-snapshot/handler.js';
import { SnapshotParticipant } from './cross-shard-snapshot/participant.js';
import { InternalClient } from './internal-client.js';
import { LocalShards, type LocalShardsDeps } from './local-shards.js';
import type { PendingRequest } from './pending-request.js';
import { RaftEvents } from './raft-events.js';
import { CachedReads } from './reads/cached-reads.js';
import { ScanHandler } from './reads/scan-handler.js';
import { RequestBudget } from './request-budget.js';
import { Forwarder } from './routing/forwarder.js';
import { HandshakeHandler } from './routing/handshake.js';
import { LeaderDispatcher } from './routing/leader-dispatcher.js';
import { LeaderTracker } from './routing/leader-tracker.js';
import { PeerRequesters } from './routing/peer-requesters.js';
import { Rejections } from './routing/rejections.js';
import { Router } from './routing/router.js';
import { KvService } from './service.js';
import type { Shard } from './shard.js';
import { ShardRequests } from './shard-requests.js';
import { SizeSplitCheck } from './split/by-size.js';
import type { LoadMeter } from './split/load-meter.js';
import { ShardSplitMonitor } from './split/shard-monitor.js';
import { AutoSplitter } from './split/splitter.js';
import type { Counters } from './status/metrics.js';
import { Readiness } from './status/readiness.js';
import type { NodeStatus } from './status/status.js';
import { StatusCollector } from './status/status-collector.js';
import type { VitalSigns } from './status/vital-signs.js';
import { StepSender } from './txn/steps.js';
import { Transactions } from './txn/transactions.js';

export interface KvServiceOptions {
  readonly log: LogStore;
  readonly stateMachine: StateMachine;
  readonly network: Network;
  /** The TLS configuration of the peer network. */
  readonly tls: TlsContext | undefined;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly limits: NodeLimits;
  readonly counters: Counters;
  readonly version: string;
  readonly inflightBatchesMax: number;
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

export function createKvService(
  multiRaft: MultiRaft,
  options: KvServiceOptions,
): { service: KvService; raftEvents: RaftEvents } {
  const { log, stateMachine, network, tls, random, logger, limits, counters, version, certificates, vitals } = options;
  const { bootstrapId, inflightBatchesMax, readSnapshotsMax, readSnapshotIdleMs, onRoleChange, onFailed } = options;
  const { nodeId, tags, bufferPool, wallClocks } = multiRaft;
  const cluster: ClusterView = multiRaft.cluster;
  const turns: TurnRequests = multiRaft;
  // A timer callback can run into a storage failure before `MultiRaft` has noticed it. Any exception in a timer
  // therefore stops the node in an orderly way.
  const clock = withErrorHandler(options.clock, (error) => multiRaft.fail(error));

  // ---- Routing
  const leaders = new LeaderTracker({ cluster, network, clock, counters });
  const rejections = new Rejections(cluster, leaders, counters);
  const forwarder = new Forwarder({ cluster, turns, network, clock, random, limits, counters, rejections });
  const router = new Router({ nodeId, clock, rejections, forwarder });
  const client = new InternalClient(router);
  const leaderWaitBudget = new RequestBudget(limits.waitingFramesMax, limits.waitingBytesMax);
  const dispatcher = new LeaderDispatcher({
    cluster,
    network,
    rejections,
    router,
    forwarder,
    leaders,
    leaderWaitBudget,
  });

  // ---- Shards
  const reject = (pending: PendingRequest, error: EraftError) => rejections.reject(pending, error);
  const createTransactions: LocalShardsDeps['createTransactions'] = (replica, writes, lockWaitBudget) =>
    new Transactions({
      replica,
      writes,
      stateMachine,
      steps: new StepSender(client, cluster),
      lockWaitBudget,
      clock,
      random,
      unixMs: () => wallClocks.now().earliest,
      reroute: (frame, pending) => router.reroute(frame, pending),
      reject,
    });
  const localShards = new LocalShards({
    cluster,
    turns,
    tags,
    bufferPool,
    log,
    stateMachine,
    network,
    clock,
    random,
    limits,
    counters,
    client,
    rejections,
    dispatcher,
    leaders,
    createTransactions,
  });
  const shards = localShards.byGroup;
  const cachedReads = new CachedReads({ cluster, stateMachine, counters }, shards);
  const peerRequesters = new PeerRequesters({ network, turns, onCapacity: () => localShards.resumeReads() });
  const scans = new ScanHandler(
    { cluster, stateMachine, clock, client, forwarder, dispatcher },
    readSnapshotsMax,
    readSnapshotIdleMs,
  );
  const { readSnapshots } = scans;
  const snapshotParticipant = new SnapshotParticipant(cluster, client, stateMachine, clock, () => turns.requestTurn());
  const snapshotCoordinator = new SnapshotCoordinator(cluster, client, snapshotParticipant, clock, random);
  const crossShardSnapshots = new CrossShardSnapshotHandler(
    cluster,
    snapshotCoordinator,
    snapshotParticipant,
    forwarder,
    localShards.metaShard.reads,
    clock,
    reject,
    readSnapshotsMax,
    readSnapshotIdleMs,
  );
  const pollConsistency = (group: number, request: ConsistencyRequest): ConsistencyReply => {
    const replica = multiRaft.find(group);
    if (replica === undefined) throw leaders.notLeaderError(group);
    return multiRaft.consistencyChecker.poll(replica, request);
  };
  const requests = new ShardRequests({ cluster, dispatcher, shards, scans, crossShardSnapshots, pollConsistency });

  // ---- Automatic splits
  const createSizeCheck = (group: number, meter: LoadMeter, limitBytes: number) =>
    new SizeSplitCheck({ turns, tags, stateMachine, clock }, group, meter, limitBytes);
  const createMonitor = (shard: Shard, range: GroupRange) =>
    new ShardSplitMonitor({ cluster, clock, limits, client, createSizeCheck }, shard, range);
  // A cluster that runs an application's own state machine is never split, because each of its nodes needs all commands.
  const splittableShards = clusterKindOf(bootstrapId) === 'stateMachine' ? new Map() : shards;
  const splitter = new AutoSplitter({ stateMachine, clock, logger, limits, createMonitor }, splittableShards);

  // ---- Administration
  const handshakes = new HandshakeHandler(
    { cluster, clock, rejections, router, leaders },
    { nodeId, version, inflightBatchesMax },
  );
  const userStore = new UserStore({ cluster, turns, tags, stateMachine, logger, client });
  const users = new UserHandler(
    { cluster, wallClocks, stateMachine, clock, logger, client, rejections, userStore },
    options.users,
  );
  const snapshots = new SnapshotHandler(multiRaft);
  const backupSource = new BackupSource(
    { cluster, stateMachine, clock, random, client, userStore },
    snapshots,
    snapshotCoordinator,
  );
  const backups = new BackupHandler({ cluster, clock, rejections, forwarder }, backupSource);
  const compactions = new CompactionHandler({ cluster, clock, client, snapshots });
  const sendPlacementCommand = (command: ControlMessage) => multiRaft.sendPlacementCommand(command);
  const placement = new PlacementHandler(
    {
      cluster,
      turns,
      stateMachine,
      network,
      clock,
      logger,
      limits,
      client,
      rejections,
      dispatcher,
      sendPlacementCommand,
    },
    multiRaft.shardMap,
    options.segmentBytes,
  );
  const members = new MembershipHandler(
    { cluster, network, tls, clock, rejections, dispatcher },
    placement,
    bootstrapId,
  );
  const autopilot = new Autopilot({ cluster, network, clock, logger, limits }, placement);

  // ---- Status
  const statusCollector = new StatusCollector({
    nodeId,
    version,
    cluster,
    stateMachine,
    network,
    clock,
    client,
    certificates,
    vitals,
    hasAuth: options.users.auth,
    latestSnapshot: () => multiRaft.snapshots.latest,
    consistencyStatus: () => multiRaft.consistencyChecker.status,
    shardProblems: () => ({
      blockedSplits: splitter.blockedSplits,
      blockedTransactions: localShards.blockedTransactions,
    }),
  });
  const readiness = new Readiness({
    cluster,
    clock,
    role: () => statusCollector.role,
    canServeUsers: () => users.canServeUsers,
  });

  router.register(FRAME.write, (frame, pending) => requests.write(frame, pending));
  router.register(FRAME.read, (frame, pending) => requests.read(frame, pending));
  router.register(FRAME.scan, (frame, pending) => requests.scan(frame, pending));
  router.register(FRAME.closeReadSnapshot, (frame, pending) => requests.closeReadSnapshot(frame, pending));
  router.register(FRAME.watch, (frame, pending) => requests.watch(frame, pending));
  router.register(FRAME.crossShardSnapshot, (frame, pending) => requests.crossShardSnapshot(frame, pending));
  router.register(FRAME.consistency, (frame, pending) => requests.consistency(frame, pending));
  router.register(FRAME.hello, (frame, pending) => handshakes.handle(frameBody(frame), pending));
  router.register(FRAME.users, (frame, pending) => users.handle(frameBody(frame), pending));
  router.register(FRAME.members, (frame, pending) => members.handle(frame, pending));
  router.register(FRAME.placement, (frame, pending) => placement.handle(frame, pending));
  router.register(FRAME.backup, (frame, pending) => backups.handle(frame, pending));
  router.register(FRAME.compact, (frame, pending) => compactions.handle(frame, pending));
  router.register(FRAME.status, (_, pending) => statusCollector.handle(pending));
  router.register(FRAME.shards, (_, pending) =>
    pending.reply(encodeShardMap(cluster.shardMap.map, pending.group, pending.requestId)),
  );

  const advertiseClientAddress = (address: string) => multiRaft.advertiseClientAddress(address);
  const raftEvents = new RaftEvents({
    cluster,
    tags,
    wallClocks,
    counters,
    router,
    forwarder,
    dispatcher,
    leaders,
    peerRequesters,
    localShards,
    readSnapshots,
    crossShardSnapshots,
    snapshotParticipant,
    splitter,
    handshakes,
    users,
    backups,
    compactions,
    placement,
    autopilot,
    statusCollector,
    readiness,
    onRoleChange,
    onFailed,
  });
  const service = new KvService({
    cluster,
    wallClocks,
    router,
    forwarder,
    dispatcher,
    leaders,
    localShards,
    cachedReads,
    handshakes,
    snapshots,
    backupSource,
    statusCollector,
    readiness,
    advertiseClientAddress,
    access: users.access,
    raftEvents,
  });
  return { service, raftEvents };
}
