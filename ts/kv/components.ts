// Builds the components of the key-value service, each after those that it uses. A component that is built later is
// reached through a callback. shard-factory.ts builds the components of which each shard has its own.

import type { EventEmitter } from 'node:events';
import { withErrorHandler } from '../base/clock.js';
import { CPU_SAMPLE_INTERVAL_MS, type CpuMonitor } from '../base/cpu-monitor.js';
import type { EraftError, NodeAddress } from '../base/errors.js';
import { memoryShares } from '../base/memory-budget.js';
import { Pool } from '../base/pool.js';
import type { NodeCommands } from '../multiraft/cluster-view.js';
import type { LocalReplicas } from '../multiraft/replica-handle.js';
import type { TickTask } from '../multiraft/tick-tasks.js';
import type { ShardMapCache } from '../placement/shard-map-cache.js';
import { decodeConsistencyRequest, encodeConsistencyReply } from '../proto/consistency.js';
import { FRAME, frameBody } from '../proto/frame.js';
import { encodeShardMap } from '../proto/shard-map.js';
import type { Storage } from '../storage/index.js';
import { clientCertsOf } from '../tls/status.js';
import type { TlsContext } from '../tls/tls.js';
import { Autopilot } from './admin/autopilot.js';
import { CompactionHandler } from './admin/compaction-handler.js';
import { LoadReporter } from './admin/load-reporter.js';
import { MembershipHandler } from './admin/membership-handler.js';
import { PlacementHandler } from './admin/placement-handler.js';
import { ReadLeaseOption } from './admin/read-lease-option.js';
import { UserHandler } from './auth/user-handler.js';
import { UserStore } from './auth/user-store.js';
import { clusterKindOf } from './bootstrap-id.js';
import { CrossShardSnapshotHandler } from './cross-shard-snapshot/handler.js';
import { SnapshotInitiator } from './cross-shard-snapshot/initiator.js';
import { SnapshotParticipant } from './cross-shard-snapshot/participant.js';
import { ClusterEvents } from './events/cluster-events.js';
import type { RecordEvent } from './events/event.js';
import { EventLog } from './events/event-log.js';
import { recordingLogger } from './events/recording-logger.js';
import { RequestEvents } from './events/request-events.js';
import type { BackupProvider, KvFeatures, SnapshotProvider } from './features.js';
import { InternalClient } from './internal-client.js';
import { LocalShards } from './local-shards.js';
import type { NodeDeps } from './node-deps.js';
import type { NodeSettings } from './node-options.js';
import type { PendingRequest } from './pending-request.js';
import { createRequestPools } from './pools.js';
import { CachedReads } from './reads/cached-reads.js';
import { ReadExecutor } from './reads/read-executor.js';
import { ReadRoutePublisher } from './reads/read-routes.js';
import { ScanHandler } from './reads/scan-handler.js';
import type { Requester } from './requester.js';
import { Forwarder } from './routing/forwarder.js';
import { HandshakeHandler } from './routing/handshake.js';
import { LeaderDispatcher } from './routing/leader-dispatcher.js';
import { LeaderTracker } from './routing/leader-tracker.js';
import { PeerRequesters } from './routing/peer-requesters.js';
import { type PlainRequestHandler, Router } from './routing/router.js';
import type { LocalShard } from './shard.js';
import { AutoSplitter } from './split/splitter.js';
import type { Counters } from './status/metrics.js';
import { Readiness } from './status/readiness.js';
import { ShardUsageMonitor } from './status/shard-usage.js';
import type { NodeRole } from './status/status.js';
import { StatusCollector } from './status/status-collector.js';
import type { VitalSigns } from './status/vital-signs.js';
import { ResultDispatcher } from './write-pipeline.js';

export interface KvNodeEvents {
  /** The leader's node id or client address has changed. */
  leader: [leader: NodeAddress | undefined];
  state: [role: NodeRole, term: number];
  failed: [error: EraftError];
}

export interface KvServiceDeps
  extends NodeDeps<'cluster' | 'turns' | 'metaReplica' | 'tags' | 'bufferPool' | 'wallClocks' | 'network'> {
  readonly features: KvFeatures;
  readonly commands: NodeCommands;
  readonly replicas: LocalReplicas;
  /** For the placement controller, which merges descriptors into it. All other components read `cluster.shardMap`. */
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

export type KvComponents = Readonly<ReturnType<typeof createComponents>>;
type Base = ReturnType<typeof createBase>;
type Routing = ReturnType<typeof createRouting>;
type DataPath = ReturnType<typeof createDataPath>;
type UsersAndFeatures = ReturnType<typeof createUsersAndFeatures>;
type Administration = ReturnType<typeof createAdministration>;

export function createComponents(deps: KvServiceDeps, settings: NodeSettings) {
  const base = createBase(deps, settings, (event): void => eventLog.record(event));
  const tryPlainRequest: PlainRequestHandler = (frame, header, from, deadline, mustNotForward) =>
    dataPath.localShards.tryPlainRequest(frame, header, from, deadline, mustNotForward);
  const routing = createRouting(base, tryPlainRequest);
  const dataPath = createDataPath(base, routing);
  const { cluster, network, clock, random } = base.common;
  const { unixMs, recordsEvents } = settings;
  const eventLog: EventLog = new EventLog({ cluster, client: routing.client, clock, random, unixMs }, recordsEvents);
  const clusterEvents = new ClusterEvents(cluster, network, base.recordEvent, clock.now());
  const usersAndFeatures = createUsersAndFeatures(base, routing, dataPath);
  const admin = createAdministration(base, routing, dataPath, usersAndFeatures.backups);
  const status = createStatus(base, routing, dataPath, usersAndFeatures, admin);
  return { ...base, ...routing, ...dataPath, eventLog, clusterEvents, ...usersAndFeatures, ...admin, ...status };
}

function createBase(deps: KvServiceDeps, settings: NodeSettings, recordEvent: RecordEvent) {
  const { cluster, turns, tags, network, wallClocks, commands } = deps;
  const { stateMachine } = deps.storage;
  const { random, limits } = settings;
  // A timer callback can run into a storage failure before `MultiRaft` has noticed it. Any exception in a timer
  // therefore stops the node in an orderly way.
  const fail = (error: unknown): void => commands.fail(error);
  const clock = withErrorHandler(settings.clock, fail);
  const logger = recordingLogger(settings.logger, recordEvent);
  return {
    deps,
    settings,
    fail,
    recordEvent,
    /** Several components receive all of these, but the type of each exposes only those that it uses. */
    common: { cluster, turns, tags, stateMachine, network, clock, wallClocks, random, logger, limits },
    pools: createRequestPools(memoryShares(settings.memoryBytes), limits),
    /**
     * Steps of the two-phase commit are only counted, because the client requests that cause them are already limited.
     * In a shared pool, the writes that wait for a transaction's locks could block the steps that release them.
     */
    txnStepPool: new Pool(Number.POSITIVE_INFINITY),
  };
}

function createRouting(base: Base, tryPlainRequest: PlainRequestHandler) {
  const { pools, fail, recordEvent } = base;
  const { cluster, turns, network, clock, random, limits } = base.common;
  const { metaReplica, counters, features } = base.deps;
  const { inflightBatchesMax } = base.settings;
  const requestEvents = new RequestEvents(recordEvent, features.frameRules);
  const onRequest = requestEvents.onRequest.bind(requestEvents);
  const leaders = new LeaderTracker({ cluster, network, clock, counters });
  const forwarder = new Forwarder({ cluster, turns, network, clock, random, limits, pools, counters });
  const onCancel = (requester: Requester, requestId: number): void => dispatcher.recall(requester, requestId);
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
  const leaderWaitPool = pools.leaderWaits;
  const dispatcher = new LeaderDispatcher({ cluster, turns, network, router, forwarder, leaders, leaderWaitPool });
  const handshakes = new HandshakeHandler({ cluster, metaReplica, clock, router, leaders, inflightBatchesMax });
  return { leaders, forwarder, router, client, dispatcher, handshakes };
}

/** Builds the components that serve the reads and writes of all shards. */
function createDataPath({ deps, settings, common, pools }: Base, { client, forwarder, dispatcher }: Routing) {
  const { cluster, turns, tags, stateMachine, network, clock, random } = common;
  const { bufferPool, replicas, counters } = deps;
  // The shards that have a replica on this node, by group.
  const shards = new Map<number, LocalShard>();
  const results = new ResultDispatcher(stateMachine);
  const readExecutor = new ReadExecutor({ cluster, turns, tags, bufferPool, stateMachine, clock }, pools.parkedReads);
  const scanDeps = { cluster, stateMachine, clock, client, forwarder, dispatcher };
  const scans = new ScanHandler(scanDeps, settings.storage);
  const participant = new SnapshotParticipant({ replicas, client, stateMachine, clock, turns });
  const initiator = new SnapshotInitiator({ cluster, client, participant, clock, random });
  const snapshotDeps = { ...common, initiator, participant, forwarder, snapshotLimits: settings.storage };
  const crossShardSnapshots = new CrossShardSnapshotHandler({ ...snapshotDeps, shards });
  return {
    shards,
    results,
    readExecutor,
    crossShardSnapshots,
    readSnapshots: scans.readSnapshots,
    snapshotParticipant: participant,
    snapshotInitiator: initiator,
    localShards: new LocalShards({ cluster, shards, dispatcher, results, readExecutor, scans, crossShardSnapshots }),
    peerRequesters: new PeerRequesters({ network, turns, onCapacity: () => readExecutor.resume() }),
    cachedReads: new CachedReads({ cluster, stateMachine, counters }, shards),
    readRoutes: new ReadRoutePublisher(cluster, counters),
  };
}

function createUsersAndFeatures(
  { deps, settings, common, recordEvent }: Base,
  { client, router, forwarder }: Routing,
  { localShards, snapshotInitiator: initiator }: DataPath,
) {
  const { features, snapshots } = deps;
  const { usersFile, incarnations } = deps.storage;
  const userStore = new UserStore({ ...common, client });
  const acceptsCertificates = (): boolean => clientCertsOf(deps.certificates) !== 'off';
  const users = new UserHandler(
    { ...common, client, userStore, usersFile, recordEvent, acceptsCertificates },
    settings.users,
  );
  const leaderOrForward = (frame: Uint8Array, pending: PendingRequest) =>
    localShards.leaderOrForward(frame, pending)?.replica;
  const parts = {
    ...common,
    client,
    router,
    forwarder,
    incarnations,
    userStore,
    snapshots,
    initiator,
    leaderOrForward,
  };
  return { users, backups: features.createBackups(parts), controlTurnTask: features.createControlTurnTask(parts) };
}

function createAdministration(
  { deps, settings, common }: Base,
  { client, dispatcher }: Routing,
  { shards }: DataPath,
  backups: BackupProvider,
) {
  const { cluster, network, clock, logger, limits } = common;
  const { metaReplica, commands, snapshots } = deps;
  const { splitRule } = deps.features;
  const { tls, readLeaseMs } = settings;
  // A cluster that runs an application's own state machine is never split, because each node needs all commands.
  const { bootstrapId } = deps.storage.identity;
  const toSplit = clusterKindOf(bootstrapId) === 'stateMachine' ? new Map() : shards;
  const splitter = new AutoSplitter({ ...common, client, splitRule }, toSplit);
  const compactions = new CompactionHandler({ cluster, clock, client, snapshots });
  const loadReportIntervalMs = deps.cpu?.intervalMs ?? CPU_SAMPLE_INTERVAL_MS;
  const loadReporter = new LoadReporter({ cpu: deps.cpu, shards, send: (report) => commands.sendLoadReport(report) });
  const placement = new PlacementHandler(
    { ...common, metaReplica, client, splitRule, dispatcher, loadReportIntervalMs },
    deps.shardMap,
    settings.storage.segmentBytes,
    (command) => commands.sendPlacementCommand(command),
  );
  const members = new MembershipHandler(
    { cluster, metaReplica, network, tls, clock, dispatcher, backups },
    placement,
    bootstrapId,
  );
  const autopilot = new Autopilot({ cluster, metaReplica, network, clock, logger, limits }, placement);
  const readLeaseOption = new ReadLeaseOption({ membership: cluster.membership, metaReplica, logger }, readLeaseMs);
  return { splitter, compactions, loadReporter, placement, members, autopilot, readLeaseOption };
}

function createStatus(
  { deps, settings, common }: Base,
  { client }: Routing,
  { shards, localShards }: DataPath,
  { users, backups }: UsersAndFeatures,
  { splitter, members }: Administration,
) {
  const { certificates, vitals } = deps;
  const usage = new ShardUsageMonitor({ ...common, shards });
  const statusCollector = new StatusCollector({
    ...common,
    client,
    certificates,
    vitals,
    usage,
    hasAuth: settings.users.auth,
    hasCertificateUsers: () => users.hasCertificateUsers,
    backupStatus: () => backups.status,
    removalProgress: (node) => members.decommissioner.progressOf(node),
    shardProblems: () => ({
      blockedSplits: splitter.blockedSplits,
      blockedTransactions: localShards.blockedTransactions,
    }),
  });
  return { statusCollector, readiness: new Readiness({ ...common, canServeUsers: () => users.canServeUsers }) };
}

/** Returns the components whose periodic work has a deadline, in the order in which they do it. */
export function tickTasksOf(components: KvComponents): TickTask[] {
  return [
    components.loadReporter,
    components.clusterEvents,
    components.members.decommissioner,
    components.leaders,
    components.readiness,
    components.placement,
    components.autopilot,
    components.readLeaseOption,
    components.splitter,
  ];
}

/** The router gets its handlers last, because they send their own requests through it. */
export function registerHandlers(components: KvComponents): void {
  const { router, leaders, localShards, handshakes } = components;
  const { eventLog, users, members, placement, compactions, statusCollector } = components;
  const { cluster, commands } = components.deps;
  router.register(FRAME.write, (frame, pending) => localShards.write(frame, pending));
  router.register(FRAME.read, (frame, pending) => localShards.read(frame, pending));
  router.register(FRAME.scan, (frame, pending) => localShards.scan(frame, pending));
  router.register(FRAME.closeReadSnapshot, (frame, pending) => localShards.closeReadSnapshot(frame, pending));
  router.register(FRAME.watch, (frame, pending) => localShards.watch(frame, pending));
  router.register(FRAME.crossShardSnapshot, (frame, pending) => localShards.crossShardSnapshot(frame, pending));
  router.register(FRAME.hello, (frame, pending) => handshakes.handle(frameBody(frame), pending));
  router.register(FRAME.events, (frame, pending) => eventLog.handle(frameBody(frame), pending));
  router.register(FRAME.users, (frame, pending) => users.handle(frameBody(frame), pending));
  router.register(FRAME.members, (frame, pending) => members.handle(frame, pending));
  router.register(FRAME.placement, (frame, pending) => placement.handle(frame, pending));
  router.register(FRAME.compact, (_, pending) => compactions.handle(pending));
  router.register(FRAME.status, (frame, pending) => statusCollector.handle(frame, pending));
  router.register(FRAME.shards, (_, pending) =>
    pending.reply(encodeShardMap(cluster.shardMap.map, pending.group, pending.requestId)),
  );
  // Starts or polls a consistency check, or the rebuild of a replica.
  router.register(FRAME.consistency, (frame, pending) => {
    if (localShards.leaderOrForward(frame, pending) === undefined) return;
    const reply = commands.pollConsistency(pending.group, decodeConsistencyRequest(frameBody(frame)));
    if (reply === undefined) throw leaders.notLeaderError(pending.group);
    pending.reply(encodeConsistencyReply(reply, pending.group, pending.requestId));
  });
}
