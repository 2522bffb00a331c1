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
// - ts/multiraft/multi-raft.ts: the node's event loop, with turns, ticks and failure handling
// - ts/multiraft/replica-handle.ts, ts/multiraft/cluster-view.ts: what the service sees of a replica and of the cluster
// - ts/multiraft/scheduler.ts: all replicas of the node, and which of them run in a turn
// - ts/multiraft/replica.ts: one replica, and the handling of its `Ready`
// - ts/multiraft/log: building, writing, applying and compacting log entries
// - ts/multiraft/peers: incoming and outgoing messages, and the state of peers
// - ts/multiraft/membership: node admission, membership changes and log repair
// - ts/multiraft/snapshot: creating, sending, receiving and installing snapshots
// - ts/multiraft/shards: replica lifecycle, splits, quiescence and shard descriptors
// - ts/multiraft/consistency: comparing the replicas of a group, and rebuilding those that have diverged
//
// Start reading at `MultiRaft.#turn`, which shows the order of all steps.

import { EraftError } from '../base/errors.js';
import type { Labels } from '../base/labels.js';
import { ShardMapCache } from '../placement/shard-map-cache.js';
import type { ControlMessage } from '../proto/control-messages.js';
import { nodeOf } from '../proto/replica-ids.js';
import type { ReplicaId } from '../raft/messages.js';
import type { SplitChild, StorageProgress } from '../storage/index.js';
import type { ClusterView } from './cluster-view.js';
import { CoalescingTimer } from './coalescing-timer.js';
import { ConsistencyChecker } from './consistency/checker.js';
import type { MultiRaftOptions, MultiRaftService } from './dependencies.js';
import { DiskHealthLog } from './disk-health.js';
import { LogUsage } from './log/retention.js';
import { BufferPool } from './log/staging.js';
import { Admission } from './membership/admission.js';
import type { MembershipChanges } from './membership/changes.js';
import type { PeerView } from './membership/conf-entries.js';
import type { Membership, MembershipState } from './membership/membership.js';
import { TICKS_PER_HEARTBEAT } from './options.js';
import { LaggingFollowers } from './peers/catch-up.js';
import { ControlMessageSender } from './peers/control-messages.js';
import { PeerEvents } from './peers/events.js';
import { LinkMonitor } from './peers/link-monitor.js';
import { Outbox } from './peers/outbox.js';
import { PartitionDetector } from './peers/partial-partition.js';
import { type PeerInfo, PeerTable } from './peers/peer-table.js';
import { SlowLeaderDetector } from './peers/slow-leader.js';
import { WallClocks } from './peers/wall-clocks.js';
import { raiseCommitToSnapshot } from './raft-recovery.js';
import { type EntryCounts, Replica, type ReplicaInit, type ReplicaOptions, type ReplicaTimers } from './replica.js';
import { RequestTags, StorageResponses } from './request-tags.js';
import { Scheduler } from './scheduler.js';
import { AntiEntropy } from './shards/anti-entropy.js';
import { DescriptorBroadcast } from './shards/descriptor-broadcast.js';
import { ReplicaLifecycle } from './shards/lifecycle.js';
import { PlacementCommandHandler } from './shards/placement-commands.js';
import { Quiescence } from './shards/quiescence.js';
import { SnapshotManager } from './snapshot/manager.js';
import { SnapshotTraffic } from './snapshot/traffic.js';
import { Ticker } from './ticker.js';

export type { MultiRaftOptions, MultiRaftService } from './dependencies.js';
export type { PeerInfo } from './peers/peer-table.js';

export class MultiRaft implements ClusterView {
  readonly nodeId: number;
  readonly metaGroupId: number;
  /** Matches the responses of asynchronous storage requests to their callbacks. */
  readonly tags = new RequestTags();
  readonly storageResponses: StorageResponses;
  readonly bufferPool = new BufferPool();
  readonly wallClocks: WallClocks;
  readonly metaReplica: Replica;
  readonly shardMap: ShardMapCache;
  readonly links: LinkMonitor;
  readonly consistencyChecker: ConsistencyChecker;
  /** The fatal error that stopped this node, or null. */
  failure: EraftError | null = null;
  readonly #options: MultiRaftOptions;
  /**
   * Decides whether this node and its peers may take part in Raft, by checking for wiped, copied or rolled-back data
   * directories. It also owns the membership and log repair.
   */
  readonly #admission: Admission;
  /** Collects the Raft messages for peers until `#flush`. */
  readonly #outbox: Outbox;
  readonly #ticker: Ticker;
  readonly #scheduler: Scheduler;
  readonly #timers: ReplicaTimers;
  readonly #peerTable: PeerTable;
  /** Collects the messages for peers that are not part of the Raft protocol. */
  readonly #controlMessages: ControlMessageSender;
  /** Stops the ticks of idle groups. The other groups are *active*. */
  readonly #quiescence: Quiescence;
  /** Creates and destroys the replicas of shards. */
  readonly #lifecycle: ReplicaLifecycle;
  /** These two keep `shardMap` up to date. */
  readonly #descriptorBroadcast: DescriptorBroadcast;
  readonly #antiEntropy: AntiEntropy;
  /** Executes commands to split a shard, or to move its replicas or leader. */
  readonly #placementCommands: PlacementCommandHandler;
  /** These two give up this node's leaderships if its links are broken or slow. */
  readonly #partitionDetector: PartitionDetector;
  readonly #slowLeaderDetector: SlowLeaderDetector;
  readonly #laggingFollowers: LaggingFollowers;
  readonly #diskHealthLog: DiskHealthLog;
  /** The number of groups that splits have created, as of the last turn. */
  #splitCount = 0;
  #service: MultiRaftService | null = null;
  #progress: StorageProgress;
  #turnRequested = false;
  #needsNetworkFlush = false;
  #stopped = false;

  /** Builds the components from the bottom up: each one receives only components that are complete. */
  constructor(options: MultiRaftOptions) {
    const { nodeId, metaGroupId, storage, network, clock, unixMs, logger } = options;
    const { heartbeatIntervalMs, electionTimeoutMs } = options.times;
    const { stateMachine } = storage;
    this.#options = options;
    this.nodeId = nodeId;
    this.metaGroupId = metaGroupId;
    this.#progress = storage.poll();
    this.storageResponses = new StorageResponses(storage, this.tags);
    this.#diskHealthLog = new DiskHealthLog(nodeId, logger);

    const controlMessages = new ControlMessageSender(network, clock);
    const isConnected = (node: number) => network.connected(node);
    this.#controlMessages = controlMessages;
    this.#outbox = new Outbox(network, storage.log, this.tags);
    this.#peerTable = new PeerTable(clock);
    this.#laggingFollowers = new LaggingFollowers(options.limits.appendBytesMax);
    this.wallClocks = new WallClocks({ nodeId, metaGroupId, clock, unixMs, network, controlMessages });
    this.shardMap = new ShardMapCache(nodeId);

    const timer = () => new CoalescingTimer(clock);
    this.#timers = { apply: timer(), commitNotice: timer(), deferredFollower: timer() };
    this.#quiescence = new Quiescence({ electionTimeoutMs, clock, controlMessages, isConnected });
    this.#scheduler = new Scheduler(this.#quiescence, () => this.requestTurn());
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
    this.#placementCommands = new PlacementCommandHandler(metaGroupId, find, groupExists, stateMachine);
    this.#descriptorBroadcast = new DescriptorBroadcast({
      nodeId,
      shardMap,
      stateMachine,
      controlMessages,
      connectedPeers,
      find,
    });
    this.#antiEntropy = new AntiEntropy({ metaGroupId, shardMap, controlMessages, connectedPeers });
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
    this.links = new LinkMonitor({ nodeId, controlMessages, nodes, isConnected, onRelayChange, durablePosition });
    const hasBrokenLink = (node: number) => this.hasBrokenLink(node);
    this.#slowLeaderDetector = new SlowLeaderDetector({ nodeId, logger, links: this.links, hasBrokenLink, replicas });
    this.#lifecycle = this.#createLifecycle(createReplica);

    const tickMs = heartbeatIntervalMs / TICKS_PER_HEARTBEAT;
    this.#ticker = new Ticker(clock, tickMs, 2 * heartbeatIntervalMs, (now, afterPause) => this.#tick(now, afterPause));
    this.#admission.setListener({
      onMembershipStateChange: () => this.#onMembershipStateChange(),
      onDataLossSuspected: () => this.#lifecycle.stopAllReplicasAsLost(),
    });
    metaReplica.raft.setVotingEnabled(this.#admission.mayCampaign);
    this.#lifecycle.open();
  }

  /**
   * Connects to the peers and starts ticking.
   * @throws EraftError if the network cannot be started.
   */
  async start(service: MultiRaftService): Promise<void> {
    this.#service = service;
    const scheduler = this.#scheduler;
    for (const replica of scheduler.all) replica.setListener(service.onReplicaAdded(replica));
    this.#admission.start();
    await this.#options.network.start(this.#createPeerEvents(service));
    this.#ticker.start();
    scheduler.schedule(this.metaReplica);
    if (this.membership.ids.length > 1) return;
    for (const replica of scheduler.all) {
      replica.raft.campaign(); // a single node need not wait for an election timeout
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

  /** The number of quiescent replicas. */
  get quiescentCount(): number {
    return this.#quiescence.quiescentCount;
  }

  hasBrokenLink(node: number): boolean {
    return this.#partitionDetector.hasBrokenLink(node);
  }

  /** The numbers of entries that all replicas have committed and applied since the process started. */
  get entryCounts(): EntryCounts {
    return this.#scheduler.entryCounts;
  }

  get statusNote(): string {
    return (
      this.problem ||
      ([...this.#quiescence.activeReplicas].find(({ statusNote }) => statusNote !== '')?.statusNote ?? '')
    );
  }

  /** The queue of requested membership changes of the meta group. */
  get changes(): MembershipChanges {
    return this.metaReplica.changes;
  }

  /** The snapshot manager of the meta group. */
  get snapshots(): SnapshotManager {
    return this.metaReplica.snapshots;
  }

  get membership(): Membership {
    return this.#admission.membership;
  }

  get membershipState(): MembershipState {
    return this.#admission.membershipState;
  }

  disconnectedFor(node: ReplicaId): ReturnType<PeerTable['disconnectedFor']> {
    return this.#peerTable.disconnectedFor(node);
  }

  labelsOf(node: number): Labels {
    return node === this.nodeId ? this.#options.labels : this.#peerTable.infoOf(node).labels;
  }

  clientAddressOf(node: number): string {
    return (node === this.nodeId ? this.#admission : this.#peerTable.infoOf(node)).clientAddress;
  }

  /** Sets the address at which this node serves clients, and announces it to the peers. */
  advertiseClientAddress(address: string): void {
    this.#admission.clientAddress = address;
    if (!this.#stopped) this.#options.network.announce();
  }

  get peers(): ReadonlyMap<ReplicaId, PeerInfo> {
    return this.#peerTable.peers;
  }

  get problem(): string {
    if (this.failure !== null) return this.failure.message;
    const conflict = this.replicas.find(({ conflictWarning }) => conflictWarning !== '')?.conflictWarning;
    return this.#admission.warning || conflict || this.#lifecycle.problem || this.metaReplica.statusNote;
  }

  get isRepairingLog(): boolean {
    return this.#admission.isRepairing;
  }

  get isStopped(): boolean {
    return this.#stopped;
  }

  get electionTimeoutMs(): number {
    return this.#options.times.electionTimeoutMs;
  }

  get progress(): StorageProgress {
    return this.#progress;
  }

  /** Schedules a turn to run after the I/O events of the current event-loop iteration. */
  requestTurn(): void {
    if (this.#turnRequested || this.#stopped) return;
    this.#turnRequested = true;
    this.#options.busyPoller?.endWait();
    this.#options.clock.endOfTurn(() => this.#turn());
  }

  /**
   * Sends a command to split a shard, or to move its replicas or leader, to the shard's last known leader. Delivery is
   * not guaranteed.
   */
  sendPlacementCommand(command: ControlMessage): void {
    const leader = this.shardMap.find(command.group)?.leader ?? 0;
    if (leader === this.nodeId) this.#placementCommands.handle(command);
    else if (leader !== 0) this.#controlMessages.send(leader, command);
    this.requestTurn();
  }

  /** Requests a turn that flushes the network. Call it after queueing a frame outside a turn. */
  requestNetworkFlush(): void {
    this.#needsNetworkFlush = true;
    this.requestTurn();
  }

  stop(): void {
    this.#stopped = true;
    this.#ticker.stop();
    this.consistencyChecker.stop();
    for (const replica of this.#scheduler.all) replica.stop();
    for (const timer of Object.values(this.#timers)) timer.stop();
  }

  /**
   * Stops the node permanently after a fatal error: it no longer responds, sends or writes. The process keeps running.
   */
  fail(cause: unknown): void {
    if (this.failure !== null || this.#stopped) return;
    const rootCause = this.#options.storage.failure() ?? cause;
    const message = rootCause instanceof Error ? rootCause.message : String(rootCause);
    const error = new EraftError('ERAFT_FAILED', `node ${this.nodeId} has failed and stopped: ${message}`, {
      cause: rootCause,
      outcome: 'unknown',
    });
    this.failure = error;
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

  // ---- One turn

  #turn(): void {
    this.#turnRequested = false;
    if (this.#stopped) return;
    try {
      this.#pollStorage();
      const { scheduled } = this.#scheduler;
      this.#scheduler.resumeDelayedProposals();
      for (const replica of scheduled) replica.advanceSnapshots();
      this.#service?.beforeTurn();
      for (const replica of scheduled) replica.propose();
      this.#processScheduled();
      // Spin briefly instead of sleeping. The next event is a response from the disk or a peer, or else a new request.
      if (!this.#turnRequested)
        this.#options.busyPoller?.beginWait(this.#scheduler.awaitsDiskOrQuorum ? 'response' : 'request');
      this.#scheduler.endTurn();
    } catch (error) {
      this.fail(error);
    }
  }

  /** Processes what the storage engine has completed since the last turn. */
  #pollStorage(): void {
    const { storage } = this.#options;
    this.#progress = storage.poll();
    if (this.#progress.failureCode !== 0) throw storage.failure() ?? new Error('the storage engine has failed');
    this.#scheduler.onProgress(this.#progress);
    if (this.#progress.splitCount !== this.#splitCount) this.#onSplitsApplied(storage.takeSplitChildren());
    this.#splitCount = this.#progress.splitCount;
    this.#admission.onDurable(this.#progress.durableSeq);
    if (this.#progress.responsesBytes > 0) this.storageResponses.drain();
  }

  /** Handles each `Ready`, applies entries and lets the service respond, and repeats while that creates more work. */
  #processScheduled(): void {
    const { scheduled } = this.#scheduler;
    for (;;) {
      for (const replica of scheduled) replica.processReady();
      this.#flush();
      for (const replica of scheduled) replica.apply();
      // The cluster id becomes known when the meta group's first entry is applied.
      this.#admission.loadClusterId();
      const submittedWork = this.#service?.afterApply() ?? false;
      if (!this.#hasMoreWork(submittedWork)) break;
    }
    const { phase } = this.#admission.repair;
    // The damage may have erased shard replicas, which must not be created again. So `persisting`, the last phase of
    // log repair, waits for their tombstones. `tombstoneFirstShardIfLost` starts writing these, and returns true once
    // they are durable.
    const canFinishRepair =
      this.metaReplica.isPersisted && (phase !== 'persisting' || this.#lifecycle.tombstoneFirstShardIfLost());
    if (this.#admission.advanceRepair(canFinishRepair)) this.#scheduler.schedule(this.metaReplica);
    for (const replica of scheduled) if (replica.detectRoleChange()) this.#service?.onRoleChange(replica);
    // If the shard map has changed, run another turn, because a request may be waiting for the change.
    if (this.#descriptorBroadcast.broadcastChanges(scheduled)) this.requestTurn();
    this.#flush();
  }

  /**
   * Returns whether a replica of this turn must be processed again.
   * @param submittedWork - True if the service has just submitted something to the storage engine. That needs another
   *   pass to flush it, unless every replica is blocked by a full WAL queue.
   */
  #hasMoreWork(submittedWork: boolean): boolean {
    for (const replica of this.#scheduler.scheduled)
      if (replica.hasReady || (submittedWork && !replica.isBlocked)) return true;
    return false;
  }

  /**
   * Flushes to the network first and then to the disk. Replication takes longer than the local write, and waking the
   * WAL's writer thread may preempt this thread. Finally starts the applies that were queued as non-urgent.
   */
  #flush(): void {
    const sentControlMessages = this.#controlMessages.flush();
    // `controlMessages.flush` and `outbox.flush` only queue frames on the network, and return whether there were any.
    if (this.#outbox.flush() || sentControlMessages || this.#needsNetworkFlush) this.#options.network.flush();
    this.#needsNetworkFlush = false;
    this.#options.storage.log.startWrite();
    this.#options.storage.stateMachine.startDeferredApply();
  }

  #tick(now: number, afterPause: boolean): void {
    if (afterPause)
      this.#options.logger.warn('this process was paused: a tick came late by more than two heartbeat intervals', {
        node: this.nodeId,
      });
    if (this.#stopped) return;
    this.#options.busyPoller?.endWait(/* isTick */ true);
    try {
      // Group commit holds proposals back until the WAL write in flight ends. Release them, so that a stalled disk
      // delays them by at most a tick. Groups can then still commit on their followers' disks.
      this.#scheduler.endGroupCommit();
      this.#admission.retryAdmission();
      const { activeReplicas } = this.#quiescence;
      this.#quiescence.tick(now, /* mayQuiesce */ (replica) => replica !== this.metaReplica);
      this.#laggingFollowers.recount(activeReplicas);
      this.#scheduler.tick(now, afterPause, this.#progress, this.#admission.isAdmitted);
      this.#lifecycle.tick(activeReplicas);
      this.#descriptorBroadcast.measureSizes(now, activeReplicas);
      this.#antiEntropy.tick(now);
      this.#partitionDetector.tick(now);
      this.consistencyChecker.tick(now);
      this.links.tick(now);
      this.#slowLeaderDetector.tick(now);
      this.wallClocks.tick();
      this.#service?.onTick(now);
    } catch (error) {
      this.fail(error);
    }
    this.requestTurn();
  }

  #onMembershipStateChange(): void {
    const { mayCampaign, isParticipating } = this.#admission;
    for (const replica of this.#scheduler.all) {
      replica.raft.setVotingEnabled(replica === this.metaReplica ? mayCampaign : isParticipating);
      // The Raft role is unchanged, but this node has stopped taking part in Raft, so the service must check the role
      // again.
      if (!isParticipating) this.#service?.onRoleChange(replica);
      this.#scheduler.schedule(replica);
    }
  }

  #onSplitsApplied(children: readonly SplitChild[]): void {
    this.#lifecycle.onSplitsApplied(children);
    const changed = new Set(children.flatMap(({ group, parent }) => [group, parent]));
    const present = [...changed].map((groupId) => this.find(groupId));
    this.#descriptorBroadcast.onSplit(present.filter((replica): replica is Replica => replica !== undefined));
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
    const { metaGroupId, storage, snapshotFiles, network, clock, random, logger, limits, times } = this.#options;
    const logUsage = new LogUsage();
    const snapshotTraffic = new SnapshotTraffic(limits.snapshotBytesPerSecondMax, clock.now());
    const requestNetworkFlush = () => this.requestNetworkFlush();
    const fail = (error: unknown) => this.fail(error);
    const peers: PeerView = {
      isConnected: (member) => network.connected(nodeOf(member)),
      levelMaxOf: (member) => (network.connected(nodeOf(member)) ? this.#peerTable.infoOf(nodeOf(member)).levelMax : 0),
      labelsOf: (member) => this.labelsOf(nodeOf(member)),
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
        snapshotTraffic,
        requestNetworkFlush,
        fail,
      };
      const options: ReplicaOptions = {
        metaGroupId,
        storage,
        clock,
        random,
        logger,
        limits,
        times,
        peers,
        logUsage,
        scheduler: this.#scheduler,
        timers: this.#timers,
        outbox: this.#outbox,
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

  #createAdmission(createReplica: (init: ReplicaInit) => Replica): Admission {
    const { nodeId, metaGroupId, initialCluster, joined, clientAddress, labels, build } = this.#options;
    const { storage, network, clock, random, logger } = this.#options;
    return new Admission({
      nodeId,
      metaGroupId,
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
    });
  }

  #createConsistencyChecker(): ConsistencyChecker {
    const { nodeId, metaGroupId, storage, network, clock, unixMs, logger, limits } = this.#options;
    return new ConsistencyChecker({
      nodeId,
      metaGroupId,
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
    const { nodeId, metaGroupId, build, storage, clock, logger } = this.#options;
    return new ReplicaLifecycle({
      nodeId,
      metaGroupId,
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

  #createPeerEvents(service: MultiRaftService): PeerEvents {
    const { nodeId, clock, logger } = this.#options;
    return new PeerEvents(this, {
      nodeId,
      clock,
      logger,
      service,
      admission: this.#admission,
      peerTable: this.#peerTable,
      metaReplica: this.metaReplica,
      scheduler: this.#scheduler,
      lifecycle: this.#lifecycle,
      quiescence: this.#quiescence,
      shardMap: this.shardMap,
      descriptorBroadcast: this.#descriptorBroadcast,
      antiEntropy: this.#antiEntropy,
      placementCommands: this.#placementCommands,
      consistencyChecker: this.consistencyChecker,
      partitionDetector: this.#partitionDetector,
      links: this.links,
      wallClocks: this.wallClocks,
      laggingFollowers: this.#laggingFollowers,
    });
  }
}
