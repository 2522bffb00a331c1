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
import type { ShardMapCache } from '../placement/shard-map-cache.js';
import type { ControlMessage } from '../proto/control-messages.js';
import type { ReplicaId } from '../raft/messages.js';
import type { StorageProgress } from '../storage/index.js';
import type { ClusterView } from './cluster-view.js';
import type { ConsistencyChecker } from './consistency/checker.js';
import type { MultiRaftOptions, MultiRaftService } from './dependencies.js';
import { emptyRecovery } from './empty-recovery.js';
import { BufferPool } from './log/staging.js';
import { Admission } from './membership/admission.js';
import type { MembershipChanges } from './membership/changes.js';
import type { Membership, MembershipState } from './membership/membership.js';
import { TICKS_PER_HEARTBEAT } from './options.js';
import { PeerEvents } from './peers/events.js';
import type { LinkMonitor } from './peers/link-monitor.js';
import { Outbox } from './peers/outbox.js';
import type { PeerInfo, PeerTable } from './peers/peer-table.js';
import { WallClocks } from './peers/wall-clocks.js';
import { type EntryCounts, type NodeContext, Replica } from './replica.js';
import { RequestTags } from './request-tags.js';
import { Scheduler } from './scheduler.js';
import { createSharedResources } from './shared-resources.js';
import type { SnapshotManager } from './snapshot/manager.js';
import { StorageResponses } from './storage-responses.js';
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
  /** The fatal error that stopped this node, or null. */
  failure: EraftError | null = null;
  readonly #options: MultiRaftOptions;
  /**
   * Decides whether this node and its peers may take part in Raft, by checking for wiped, copied or rolled-back data
   * directories. It also owns the membership, the peer table and log repair.
   */
  readonly #admission: Admission;
  /** Collects the Raft messages for peers until `#flush`. */
  readonly #outbox: Outbox;
  readonly #ticker: Ticker;
  readonly #context: NodeContext;
  /** This node's replica of the meta group, of which every node is a member. */
  readonly #metaReplica: Replica;
  readonly #scheduler: Scheduler;
  #service: MultiRaftService | null = null;
  #progress: StorageProgress;
  #turnRequested = false;
  #needsNetworkFlush = false;
  #stopped = false;

  constructor(options: MultiRaftOptions) {
    const { storage, times, nodeId, metaGroupId, clock } = options;
    this.#options = options;
    this.nodeId = nodeId;
    this.metaGroupId = metaGroupId;
    const tickMs = times.heartbeatIntervalMs / TICKS_PER_HEARTBEAT;
    this.#ticker = new Ticker(clock, tickMs, 2 * times.heartbeatIntervalMs, (now, afterPause) => {
      if (afterPause)
        options.logger.warn('this process was paused: a tick came late by more than two heartbeat intervals', {
          node: nodeId,
        });
      this.#tick(now, afterPause);
    });
    this.#outbox = new Outbox(options.network, storage.log, this.tags);
    this.#progress = storage.poll();
    this.storageResponses = new StorageResponses(storage, this.tags);
    const recovery =
      storage.recoveredGroups().find((candidate) => candidate.group === metaGroupId) ?? emptyRecovery(metaGroupId);
    this.#admission = new Admission(
      {
        ...options,
        onMembershipStateChange: () => this.#onMembershipStateChange(),
        onDataLossSuspected: () => this.#scheduler.lifecycle.stopAllReplicasAsLost(),
        term: () => this.metaReplica.raft.term,
        // The feature level is the version of replicated behaviour that a peer must support. A leader requires the
        // latest level in its log, even if uncommitted, because it sends that log to peers. Other nodes require the
        // committed level.
        level: () => (this.metaReplica.raft.role === 'leader' ? this.metaReplica.level : this.membership.conf.level),
        knownMembers: () => this.metaReplica.knownMembers,
        latestConf: () => this.metaReplica.raft.conf,
        isLeader: () => this.metaReplica.raft.role === 'leader',
      },
      recovery,
    );
    this.wallClocks = new WallClocks({
      ...options,
      send: (node, message) => this.#scheduler.controlMessages.send(node, message),
    });
    this.#context = {
      ...options,
      ...createSharedResources(options),
      tags: this.tags,
      wallClocks: this.wallClocks,
      outbox: this.#outbox,
      bufferPool: this.bufferPool,
      // The highest feature level that a peer supports, or zero if it is disconnected.
      levelMaxOf: (node) => (options.network.connected(node) ? this.#admission.peerTable.infoOf(node).levelMax : 0),
      labelsOf: (node) => this.labelsOf(node),
      schedule: (replica) => this.#scheduler.schedule(replica),
      // Like `schedule`, but does not request a turn.
      enqueue: (replica) => this.#scheduler.enqueue(replica),
      // Like `schedule`, but a quiescent replica stays quiescent.
      scheduleQuietly: (replica) => this.#scheduler.scheduleQuietly(replica),
      requestNetworkFlush: () => this.requestNetworkFlush(),
      fail: (error) => this.fail(error),
    };
    this.#metaReplica = new Replica(this.#context, {
      groupId: metaGroupId,
      recovery,
      membership: this.membership,
      // `corrected` holds the members whose locally recorded directory id the committed configuration has replaced.
      onConfCommitted: (corrected) => this.#admission.onConfCommitted(corrected),
      confForSnapshot: (conf) => this.#admission.confForSnapshot(conf),
      onSnapshotConfSaved: (index, conf) => this.#admission.onSnapshotConfSaved(index, conf),
    });
    this.#scheduler = new Scheduler({
      ...this.#context,
      metaReplica: this.#metaReplica,
      nodes: () => this.membership.ids,
      isParticipating: () => this.#admission.isParticipating,
      requestTurn: () => this.requestTurn(),
      isRepairing: () => this.#admission.repair.phase !== 'intact',
    });
    this.metaReplica.raft.setVotingEnabled(this.#admission.mayCampaign);
    this.#scheduler.open();
  }

  /**
   * Connects to the peers and starts ticking.
   * @throws EraftError if the network cannot be started.
   */
  async start(service: MultiRaftService): Promise<void> {
    this.#service = service;
    this.#scheduler.attachService(service);
    this.#admission.start();
    const { network } = this.#options;
    const [metaReplica, scheduler, admission] = [this.#metaReplica, this.#scheduler, this.#admission];
    await network.start(new PeerEvents(this, { ...this.#context, metaReplica, scheduler, admission, service }));
    this.#ticker.start();
    scheduler.schedule(metaReplica);
    if (this.membership.ids.length > 1) return;
    for (const replica of scheduler.all) {
      replica.raft.campaign(); // a single node need not wait for an election timeout
      scheduler.schedule(replica);
    }
  }

  get metaReplica(): Replica {
    return this.#metaReplica;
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

  get shardMap(): ShardMapCache {
    return this.#scheduler.shardMap;
  }

  get consistencyChecker(): ConsistencyChecker {
    return this.#scheduler.consistencyChecker;
  }

  /** The number of quiescent replicas. */
  get quiescentCount(): number {
    return this.#scheduler.quiescence.quiescentCount;
  }

  hasBrokenLink(node: number): boolean {
    return this.#scheduler.partitionDetector.hasBrokenLink(node);
  }

  get links(): LinkMonitor {
    return this.#scheduler.links;
  }

  /** The numbers of entries that all replicas have committed and applied since the process started. */
  get entryCounts(): EntryCounts {
    return this.#scheduler.entryCounts;
  }

  get statusNote(): string {
    return (
      this.problem ||
      ([...this.#scheduler.quiescence.activeReplicas].find(({ statusNote }) => statusNote !== '')?.statusNote ?? '')
    );
  }

  /** The queue of requested membership changes of the meta group. */
  get changes(): MembershipChanges {
    return this.#metaReplica.changes;
  }

  /** The snapshot manager of the meta group. */
  get snapshots(): SnapshotManager {
    return this.#metaReplica.snapshots;
  }

  get membership(): Membership {
    return this.#admission.membership;
  }

  get membershipState(): MembershipState {
    return this.#admission.membershipState;
  }

  disconnectedFor(node: ReplicaId): ReturnType<PeerTable['disconnectedFor']> {
    return this.#admission.peerTable.disconnectedFor(node);
  }

  labelsOf(node: number): Labels {
    return node === this.#options.nodeId ? this.#options.labels : this.#admission.peerTable.infoOf(node).labels;
  }

  clientAddressOf(node: number): string {
    return (node === this.#options.nodeId ? this.#admission : this.#admission.peerTable.infoOf(node)).clientAddress;
  }

  /** Sets the address at which this node serves clients, and announces it to the peers. */
  advertiseClientAddress(address: string): void {
    this.#admission.clientAddress = address;
    if (!this.#stopped) this.#options.network.announce();
  }

  get peers(): ReadonlyMap<ReplicaId, PeerInfo> {
    return this.#admission.peerTable.peers;
  }

  get problem(): string {
    if (this.failure !== null) return this.failure.message;
    const conflict = this.replicas.find(({ conflictWarning }) => conflictWarning !== '')?.conflictWarning;
    return this.#admission.warning || conflict || this.#scheduler.lifecycle.problem || this.#metaReplica.statusNote;
  }

  get isRepairingLog(): boolean {
    return this.#admission.repair.phase !== 'intact';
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
    this.#scheduler.sendPlacementCommand(command);
  }

  /** Requests a turn that flushes the network. Call it after queueing a frame outside a turn. */
  requestNetworkFlush(): void {
    this.#needsNetworkFlush = true;
    this.requestTurn();
  }

  stop(): void {
    this.#stopped = true;
    this.#ticker.stop();
    this.#scheduler.stop();
    for (const timer of [
      this.#context.applyTimer,
      this.#context.commitNoticeTimer,
      this.#context.deferredFollowerTimer,
    ])
      timer.stop();
  }

  /**
   * Stops the node permanently after a fatal error: it no longer responds, sends or writes. The process keeps running.
   */
  fail(cause: unknown): void {
    if (this.failure !== null || this.#stopped) return;
    const rootCause = this.#options.storage.failure() ?? cause;
    const message = rootCause instanceof Error ? rootCause.message : String(rootCause);
    const error = new EraftError('ERAFT_FAILED', `node ${this.#options.nodeId} has failed and stopped: ${message}`, {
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
   * Creates a snapshot of each replica and compacts its log, except for the newest entries.
   * @returns The meta group's snapshot, with `bytes` set to the total size of all snapshots.
   * @throws EraftError (as a rejection) if a snapshot cannot be created.
   */
  compact(): ReturnType<Replica['compact']> {
    return this.#scheduler.compact();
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
      this.metaReplica.isPersisted && (phase !== 'persisting' || this.#scheduler.lifecycle.tombstoneFirstShardIfLost());
    if (this.#admission.advanceRepair(this.metaReplica.raft, canFinishRepair))
      this.#scheduler.schedule(this.#metaReplica);
    for (const replica of scheduled) if (replica.detectRoleChange()) this.#service?.onRoleChange(replica);
    // If the shard map has changed, run another turn, because a request may be waiting for the change.
    if (this.#scheduler.descriptorBroadcast.broadcastChanges(scheduled)) this.requestTurn();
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
    const sentControlMessages = this.#scheduler.controlMessages.flush();
    // `controlMessages.flush` and `outbox.flush` only queue frames on the network, and return whether there were any.
    if (this.#outbox.flush() || sentControlMessages || this.#needsNetworkFlush) this.#options.network.flush();
    this.#needsNetworkFlush = false;
    this.#options.storage.log.startWrite();
    this.#options.storage.stateMachine.startDeferredApply();
  }

  #tick(now: number, afterPause: boolean): void {
    if (this.#stopped) return;
    this.#options.busyPoller?.endWait(/* isTick */ true);
    try {
      // Group commit holds proposals back until the WAL write in flight ends. Release them, so that a stalled disk
      // delays them by at most a tick.
      this.#context.groupCommit.reset();
      this.#admission.retryAdmission();
      this.#scheduler.tick(now, afterPause, this.#progress, this.#admission.isAdmitted);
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
      replica.raft.setVotingEnabled(replica === this.#metaReplica ? mayCampaign : isParticipating);
      // The Raft role is unchanged, but this node has stopped taking part in Raft, so the service must check the role
      // again.
      if (!isParticipating) this.#service?.onRoleChange(replica);
      this.#scheduler.schedule(replica);
    }
  }
}
