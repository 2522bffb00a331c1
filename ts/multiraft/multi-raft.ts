// The multi-Raft layer runs all replicas of a node. It connects their Raft cores to the WAL, the state machine, the
// network and timers. It does not interpret commands or know about clients and sessions (ts/kv), and it leaves all
// protocol decisions to the Raft core (ts/raft).
//
// Each shard (key range) has its own Raft group. The *meta group* stores the cluster's metadata, and every node is a
// member of it. Work is done in *turns*: a turn is one event-loop iteration that processes all replicas with pending
// work. An idle group is *quiescent*: it stops ticking.
//
// Input: frames from peers, storage progress, and proposals and reads from the service above (`MultiRaftService`).
// Output: records to the WAL, frames to peers, committed entries to the state machine, and callbacks to the service.
// May import: ts/placement, ts/raft, ts/base, ts/proto, ts/storage, ts/transport.
//
// - ts/multiraft/multi-raft.ts: builds, starts and stops the components
// - ts/multiraft/event-loop.ts: the steps of a turn and of a tick
// - ts/multiraft/replica-handle.ts, ts/multiraft/cluster-view.ts: what the service sees of a replica and of the cluster
// - ts/multiraft/scheduler.ts: all replicas of the node, and which of them run in a turn
// - ts/multiraft/replica.ts: one replica, and the handling of its `Ready`
// - ts/multiraft/log: building, writing, applying and compacting log entries
// - ts/multiraft/leases: granting and holding read leases
// - ts/multiraft/peers: incoming and outgoing messages, and the state of peers
// - ts/multiraft/membership: node admission, membership changes and log repair
// - ts/multiraft/snapshot: creating, sending, receiving and installing snapshots
// - ts/multiraft/shards: replica lifecycle, splits, quiescence and shard descriptors
// - ts/multiraft/consistency: comparing the replicas of a group, and rebuilding those that have diverged
//
// Start reading at `EventLoop.turn`, which shows the order of all steps.

import { EraftError } from '../base/errors.js';
import { ShardMapCache } from '../placement/shard-map-cache.js';
import type { ConsistencyReply, ConsistencyRequest } from '../proto/consistency.js';
import type { ControlMessage, LoadReport } from '../proto/control-messages.js';
import { nodeOf } from '../proto/replica-ids.js';
import { ClusterView, type NodeCommands, type RunState, type TurnRequests } from './cluster-view.js';
import { CoalescingTimer } from './coalescing-timer.js';
import { ConsistencyChecker } from './consistency/checker.js';
import type { MultiRaftOptions, MultiRaftService } from './dependencies.js';
import { DiskHealthLog } from './disk-health.js';
import { EventLoop } from './event-loop.js';
import type { NodeLeaseOptions } from './leases/read-leases.js';
import { LogUsage } from './log/retention.js';
import { BufferPool } from './log/staging.js';
import { WalBatch } from './log/wal-batch.js';
import { Admission } from './membership/admission.js';
import type { PeerView } from './membership/conf-entries.js';
import type { Membership } from './membership/membership.js';
import { LaggingFollowers } from './peers/catch-up.js';
import { ControlMessageSender } from './peers/control-messages.js';
import { PeerEvents } from './peers/events.js';
import { LinkMonitor } from './peers/link-monitor.js';
import { Outbox } from './peers/outbox.js';
import { PartitionDetector } from './peers/partial-partition.js';
import { PeerTable } from './peers/peer-table.js';
import { SlowLeaderDetector } from './peers/slow-leader.js';
import { WallClocks } from './peers/wall-clocks.js';
import { raiseCommitToSnapshot } from './raft-recovery.js';
import { Replica, type ReplicaInit, type ReplicaOptions, type ReplicaTimers } from './replica.js';
import { RequestTags, StorageResponses } from './request-tags.js';
import { Scheduler } from './scheduler.js';
import { DescriptorBroadcast } from './shards/descriptor-broadcast.js';
import { ReplicaLifecycle } from './shards/lifecycle.js';
import { PlacementCommandHandler } from './shards/placement-commands.js';
import { Quiescence } from './shards/quiescence.js';
import { SnapshotManager } from './snapshot/manager.js';
import { SnapshotTraffic } from './snapshot/traffic.js';
import { TickPacer } from './tick-pacer.js';

export type { MultiRaftOptions, MultiRaftService } from './dependencies.js';
export type { PeerInfo } from './peers/peer-table.js';

/** Builds the components of the multi-Raft layer, and starts and stops them. */
export class MultiRaft implements TurnRequests, NodeCommands {
  readonly cluster: ClusterView;
  readonly requestTurn: () => void;
  readonly requestNetworkFlush: () => void;
  readonly nodeId: number;
  /** Matches the responses of asynchronous storage requests to their callbacks. */
  readonly tags = new RequestTags();
  readonly bufferPool = new BufferPool();
  readonly wallClocks: WallClocks;
  readonly metaReplica: Replica;
  readonly shardMap: ShardMapCache;
  readonly consistencyChecker: ConsistencyChecker;
  readonly #runState: RunState = { isStopped: false, failure: null };
  readonly #options: MultiRaftOptions;
  /**
   * Decides whether this node and its peers may take part in Raft, by checking for wiped, copied or rolled-back data
   * directories. It also owns the membership and log repair.
   */
  readonly #admission: Admission;
  /** Collects the Raft messages for peers until the event loop flushes them. */
  readonly #outbox: Outbox;
  readonly #walBatch: WalBatch;
  readonly #scheduler: Scheduler;
  readonly #timers: ReplicaTimers;
  readonly #peerTable: PeerTable;
  /** Collects the messages for peers that are not part of the Raft protocol. */
  readonly #controlMessages: ControlMessageSender;
  /** Stops the ticks of idle groups. The other groups are *active*. */
  readonly #quiescence: Quiescence;
  /** Creates and destroys the replicas of shards. */
  readonly #lifecycle: ReplicaLifecycle;
  /** Keeps `shardMap` up to date. */
  readonly #descriptorBroadcast: DescriptorBroadcast;
  /** Executes commands to split a shard, or to move its replicas or leader. */
  readonly #placementCommands: PlacementCommandHandler;
  readonly #links: LinkMonitor;
  /** These two give up this node's leaderships if its links are broken or slow. */
  readonly #partitionDetector: PartitionDetector;
  readonly #slowLeaderDetector: SlowLeaderDetector;
  readonly #laggingFollowers: LaggingFollowers;
  readonly #snapshotTraffic: SnapshotTraffic;
  readonly #diskHealthLog: DiskHealthLog;
  #tickPacer: TickPacer | undefined;
  #service: MultiRaftService | null = null;

  /** Builds the components from the bottom up: each one receives only components that are complete. */
  constructor(options: MultiRaftOptions) {
    const { nodeId, storage, network, clock, unixMs, logger } = options;
    const { electionTimeoutMs } = options.times;
    const { stateMachine } = storage;
    this.#options = options;
    this.nodeId = nodeId;
    this.#diskHealthLog = new DiskHealthLog(nodeId, logger);

    const controlMessages = new ControlMessageSender(network, clock);
    const isConnected = (node: number) => network.connected(node);
    this.#controlMessages = controlMessages;
    this.#outbox = new Outbox(network, storage.log, this.tags);
    this.#walBatch = new WalBatch(storage.log);
    this.#peerTable = new PeerTable(clock);
    this.#laggingFollowers = new LaggingFollowers(options.limits.appendBytesMax);
    this.wallClocks = new WallClocks({ nodeId, clock, unixMs, network, controlMessages });
    this.shardMap = new ShardMapCache(nodeId);

    const timer = () => new CoalescingTimer(clock);
    this.#timers = { apply: timer(), commitNotice: timer() };
    this.#quiescence = new Quiescence({ electionTimeoutMs, clock, controlMessages, isConnected });
    this.#scheduler = new Scheduler(this.#quiescence, clock, options.busyPoller, storage.poll());
    this.requestTurn = this.#scheduler.requestTurn;
    this.requestNetworkFlush = this.#scheduler.requestNetworkFlush;
    this.#snapshotTraffic = new SnapshotTraffic(options.limits.snapshotBytesPerSecondMax, clock.now());
    const createReplica = this.#replicaFactory();
    this.#admission = this.#createAdmission(createReplica);
    this.metaReplica = this.#admission.metaReplica;
    this.#scheduler.add(this.metaReplica);

    const { shardMap, metaReplica, membership } = this;
    const nodes = () => membership.ids;
    const connectedPeers = () => membership.ids.filter(isConnected);
    const find = (group: number) => this.find(group);
    const replicas = () => this.replicas;
    const groupExists = (group: number) => shardMap.find(group) !== undefined;
    this.#placementCommands = new PlacementCommandHandler(find, groupExists, stateMachine);
    this.#descriptorBroadcast = new DescriptorBroadcast({
      nodeId,
      shardMap,
      stateMachine,
      controlMessages,
      connectedPeers,
      find,
    });
    this.#partitionDetector = new PartitionDetector({
      nodeId,
      metaReplica,
      controlMessages,
      network,
      logger,
      nodes,
      replicas,
    });
    this.consistencyChecker = this.#createConsistencyChecker();
    const onRelayChange = (node: number, hasRelay: boolean) =>
      hasRelay ? shardMap.onNodeReachable(node) : shardMap.onNodeUnreachable(node);
    const durablePosition = () => this.#scheduler.durablePosition;
    this.#links = new LinkMonitor({ nodeId, controlMessages, nodes, isConnected, onRelayChange, durablePosition });
    const hasBrokenLink = (node: number) => this.#partitionDetector.hasBrokenLink(node);
    this.#slowLeaderDetector = new SlowLeaderDetector({ nodeId, logger, links: this.#links, hasBrokenLink, replicas });
    this.#lifecycle = this.#createLifecycle(createReplica);

    this.cluster = new ClusterView({
      nodeId,
      runState: this.#runState,
      checker: this.consistencyChecker,
      snapshotTraffic: this.#snapshotTraffic,
      labels: options.labels,
      electionTimeoutMs,
      shardMap,
      links: this.#links,
      admission: this.#admission,
      peerTable: this.#peerTable,
      scheduler: this.#scheduler,
      quiescence: this.#quiescence,
      lifecycle: this.#lifecycle,
      hasBrokenLink,
    });
    metaReplica.setVotingEnabled(this.#admission.mayCampaign);
    this.#lifecycle.open();
  }

  /**
   * Connects to the peers and starts ticking.
   * @throws EraftError if the network cannot be started.
   */
  async start(service: MultiRaftService): Promise<void> {
    this.#service = service;
    const scheduler = this.#scheduler;
    const { clock, times } = this.#options;
    const loop = this.#createEventLoop(service);
    const tickPacer = new TickPacer({
      clock,
      times,
      metaReplica: this.metaReplica,
      needsTicks: () => this.#needsTicks || service.needsTicks,
      tick: (tick) => loop.tick(tick),
    });
    this.#tickPacer = tickPacer;
    scheduler.start(() => {
      loop.turn();
      tickPacer.afterTurn();
    });
    for (const replica of scheduler.all) replica.setListener(service.onReplicaAdded(replica));
    this.#admission.start();
    await this.#options.network.start(this.#createPeerEvents(service, tickPacer));
    if (!this.isStopped) tickPacer.start();
    scheduler.schedule(this.metaReplica);
    if (this.membership.ids.length > 1) return;
    for (const replica of scheduler.all) {
      replica.campaign(); // a single node need not wait for an election timeout
      scheduler.schedule(replica);
    }
  }

  find(groupId: number): Replica | undefined {
    return this.#scheduler.find(groupId);
  }

  /** Returns the snapshot manager of a group's local replica, or undefined if this node has none. */
  snapshotsOf(groupId: number): SnapshotManager | undefined {
    return this.#scheduler.find(groupId)?.snapshots;
  }

  get replicas(): readonly Replica[] {
    return [...this.#scheduler.all];
  }

  /** The number of quiescent replicas, for tests. */
  get quiescentCount(): number {
    return this.#quiescence.quiescentCount;
  }

  get isStopped(): boolean {
    return this.#runState.isStopped;
  }

  get membership(): Membership {
    return this.#admission.membership;
  }

  advertiseClientAddress(address: string): void {
    this.#admission.clientAddress = address;
    if (!this.isStopped) this.#options.network.announce();
  }

  pollConsistency(groupId: number, request: ConsistencyRequest): ConsistencyReply | undefined {
    const replica = this.find(groupId);
    return replica && this.consistencyChecker.poll(replica, request);
  }

  sendPlacementCommand(command: ControlMessage): void {
    const leader = this.shardMap.find(command.group)?.leader;
    if (leader === this.nodeId) this.#placementCommands.handle(command);
    else if (leader !== undefined) this.#controlMessages.send(leader, command);
    this.requestTurn();
  }

  sendLoadReport(report: LoadReport): void {
    const { leader } = this.metaReplica;
    if (leader === this.nodeId) this.#service?.onLoadReport(leader, report);
    else if (leader !== 0) this.#controlMessages.send(leader, report);
    this.requestTurn();
  }

  afterNextTurn(callback: () => void): void {
    this.#scheduler.afterNextTurn(callback);
  }

  /** Gives up all read leases before a graceful stop. The caller must flush the network. */
  returnLeases(): void {
    if (this.isStopped) return;
    for (const replica of this.#scheduler.all) replica.lease.returnLease();
    this.#controlMessages.flush();
  }

  stop(): void {
    this.#runState.isStopped = true;
    this.#scheduler.stop();
    this.#tickPacer?.stop();
    this.consistencyChecker.stop();
    for (const replica of this.#scheduler.all) replica.stop();
    for (const timer of Object.values(this.#timers)) timer.stop();
  }

  fail(cause: unknown): void {
    if (this.isStopped) return;
    const rootCause = this.#options.storage.failure() ?? cause;
    const root = EraftError.is(rootCause)
      ? rootCause.explanation
      : { summary: rootCause instanceof Error ? rootCause.message : String(rootCause) };
    const code = EraftError.is(rootCause) && rootCause.code !== 'ERAFT_FAILED' ? ` (${rootCause.code})` : '';
    const explanation = { ...root, summary: `node ${this.nodeId} has failed and stopped: ${root.summary}${code}` };
    const error = new EraftError('ERAFT_FAILED', explanation, { cause: rootCause, outcome: 'unknown' });
    this.#runState.failure = error;
    this.stop();
    this.#options.logger.error('the node has failed', { error: rootCause });
    this.#service?.onFailed(error);
    void this.#options.network.close();
  }

  /**
   * Creates a snapshot of each replica and compacts its log. Returns the meta group's snapshot, with `bytes` set to the
   * total size of all snapshots. If one shard fails, the others are still compacted and the first error is thrown at
   * the end.
   */
  async compact(): ReturnType<Replica['compact']> {
    const metaSnapshot = await this.metaReplica.compact();
    let { bytes } = metaSnapshot;
    let failure: unknown;
    for (const replica of this.replicas) {
      if (replica === this.metaReplica || replica.isStopped || replica.appliedIndex === 0) continue;
      try {
        bytes += (await replica.compact()).bytes;
      } catch (error) {
        // Ignore the error if the replica was removed in the meantime.
        if (this.find(replica.groupId) === replica) failure ??= error;
      }
    }
    if (failure !== undefined) throw failure;
    return { ...metaSnapshot, bytes };
  }

  /** The meta replica is always active, so only a second active replica counts. */
  get #needsTicks(): boolean {
    const { activeReplicas } = this.#quiescence;
    return activeReplicas.size > 1 || this.#scheduler.hasAfterTurnCallbacks || !this.#admission.mayCampaign;
  }

  #onMembershipStateChange({ mayCampaign, isParticipating, metaReplica }: Admission): void {
    for (const replica of this.#scheduler.all) {
      replica.setVotingEnabled(replica === metaReplica ? mayCampaign : isParticipating);
      // The Raft role is unchanged, but this node has stopped taking part in Raft, so the service must check the role
      // again.
      if (!isParticipating) this.#service?.onRoleChange(replica);
      this.#scheduler.schedule(replica);
    }
  }

  #onReplicaAdded(replica: Replica): void {
    this.#scheduler.add(replica);
    if (this.#service !== null) replica.setListener(this.#service.onReplicaAdded(replica));
  }

  #onReplicaRemoved(replica: Replica): void {
    this.#scheduler.remove(replica);
    this.#diskHealthLog.onReplicaRemoved(replica.groupId);
    this.#descriptorBroadcast.onReplicaRemoved(replica.groupId);
    this.#service?.onReplicaRemoved(replica);
  }

  // ---- Construction of the larger components

  /** Returns the function that creates replicas. They share the node's limits on log size and snapshot traffic. */
  #replicaFactory(): (init: ReplicaInit) => Replica {
    const { storage, snapshotFiles, network, clock, random, logger, limits, times } = this.#options;
    const logUsage = new LogUsage();
    const leases = this.#leaseOptions();
    const { requestNetworkFlush } = this.#scheduler;
    const fail = (error: unknown) => this.fail(error);
    const peers: PeerView = {
      isConnected: (member) => network.connected(nodeOf(member)),
      levelMaxOf: (member) => (network.connected(nodeOf(member)) ? this.#peerTable.infoOf(nodeOf(member)).levelMax : 0),
      labelsOf: (member) =>
        (nodeOf(member) === this.nodeId ? this.#options : this.#peerTable.infoOf(nodeOf(member))).labels,
    };
    return (init) => {
      const files = snapshotFiles(init.groupId, this.tags);
      const snapshotOptions = {
        files,
        network,
        clock,
        random,
        logger,
        limits,
        snapshotTraffic: this.#snapshotTraffic,
        requestNetworkFlush,
        fail,
      };
      const options: ReplicaOptions = {
        storage,
        clock,
        random,
        logger,
        limits,
        times,
        peers,
        leases,
        logUsage,
        scheduler: this.#scheduler,
        timers: this.#timers,
        outbox: this.#outbox,
        walBatch: this.#walBatch,
        wallClocks: this.wallClocks,
        bufferPool: this.bufferPool,
        laggingFollowers: this.#laggingFollowers,
        diskHealthLog: this.#diskHealthLog,
        createSnapshotManager: (target) => new SnapshotManager(target, snapshotOptions),
      };
      // Everything in the latest snapshot is committed, even if the commit index on disk is lower.
      return new Replica(options, { ...init, recovery: raiseCommitToSnapshot(init.recovery, files.latest()) });
    };
  }

  #leaseOptions(): NodeLeaseOptions {
    return {
      store: this.#options.storage.leases,
      leasesSoleVoter: this.#options.leasesSoleVoter === true,
      clusterLeaseMs: () => this.metaReplica.conf.readLeaseMs,
      isParticipating: () => this.#admission.isParticipating,
      send: (node, message) => {
        this.#controlMessages.send(node, message);
        this.requestTurn();
      },
    };
  }

  #createAdmission(createReplica: (init: ReplicaInit) => Replica): Admission {
    const { nodeId, initialCluster, joined, clientAddress, labels, build } = this.#options;
    const { storage, network, clock, random, logger } = this.#options;
    return new Admission({
      nodeId,
      initialCluster,
      joined,
      clientAddress,
      labels,
      build,
      storage,
      network,
      clock,
      random,
      logger,
      peerTable: this.#peerTable,
      createReplica,
      onMembershipStateChange: (admission) => this.#onMembershipStateChange(admission),
    });
  }

  #createConsistencyChecker(): ConsistencyChecker {
    const { nodeId, storage, network, clock, unixMs, logger, limits } = this.#options;
    return new ConsistencyChecker({
      nodeId,
      network,
      clock,
      unixMs,
      logger,
      checkIntervalMs: limits.checkIntervalMs,
      snapshots: storage.snapshots,
      tags: this.tags,
      controlMessages: this.#controlMessages,
      shardMap: this.shardMap,
      scheduler: this.#scheduler,
      fail: (error) => this.fail(error),
    });
  }

  #createLifecycle(createReplica: (init: ReplicaInit) => Replica): ReplicaLifecycle {
    const { nodeId, build, storage, clock, logger } = this.#options;
    return new ReplicaLifecycle({
      nodeId,
      build,
      storage,
      clock,
      logger,
      createReplica,
      tags: this.tags,
      controlMessages: this.#controlMessages,
      scheduler: this.#scheduler,
      shardMap: this.shardMap,
      admission: this.#admission,
      onReplicaAdded: (replica) => this.#onReplicaAdded(replica),
      onReplicaRemoved: (replica) => this.#onReplicaRemoved(replica),
    });
  }

  #createEventLoop(service: MultiRaftService): EventLoop {
    const { nodeId, storage, network, logger, busyPoller } = this.#options;
    return new EventLoop({
      nodeId,
      storage,
      network,
      logger,
      busyPoller,
      service,
      scheduler: this.#scheduler,
      metaReplica: this.metaReplica,
      admission: this.#admission,
      lifecycle: this.#lifecycle,
      quiescence: this.#quiescence,
      laggingFollowers: this.#laggingFollowers,
      descriptorBroadcast: this.#descriptorBroadcast,
      storageResponses: new StorageResponses(storage, this.tags),
      outbox: this.#outbox,
      walBatch: this.#walBatch,
      controlMessages: this.#controlMessages,
      periodicTasks: [
        this.#descriptorBroadcast,
        this.#partitionDetector,
        this.consistencyChecker,
        this.#links,
        this.#slowLeaderDetector,
        this.wallClocks,
      ],
      fail: (error) => this.fail(error),
    });
  }

  #createPeerEvents(service: MultiRaftService, tickPacer: TickPacer): PeerEvents {
    const { nodeId, clock, logger } = this.#options;
    return new PeerEvents(this, {
      nodeId,
      clock,
      logger,
      service,
      tickPacer,
      admission: this.#admission,
      peerTable: this.#peerTable,
      metaReplica: this.metaReplica,
      scheduler: this.#scheduler,
      lifecycle: this.#lifecycle,
      quiescence: this.#quiescence,
      shardMap: this.shardMap,
      descriptorBroadcast: this.#descriptorBroadcast,
      placementCommands: this.#placementCommands,
      consistencyChecker: this.consistencyChecker,
      partitionDetector: this.#partitionDetector,
      links: this.#links,
      wallClocks: this.wallClocks,
      laggingFollowers: this.#laggingFollowers,
    });
  }
}
