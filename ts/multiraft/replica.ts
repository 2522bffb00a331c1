import type { Clock, Random } from '../base/clock.js';
import type { FeatureLevel } from '../base/feature-level.js';
import { DEBUG_ASSERTIONS, invariant } from '../base/invariant.js';
import type { DamageNotice, LeaseMessage } from '../proto/control-messages.js';
import type { CostBudgets } from '../proto/cost-budgets.js';
import { META_GROUP } from '../proto/frame.js';
import { confStateOf, type GroupConf } from '../proto/group-conf.js';
import type { IncomingMessage } from '../proto/peer-frames.js';
import { nodeOf } from '../proto/replica-ids.js';
import type { SnapshotHeader } from '../proto/snapshot-header.js';
import type { ShardOrigin } from '../proto/splitting.js';
import type { SnapshotReadError } from '../proto/status.js';
import { malformed } from '../proto/table-reader.js';
import type { RaftConfig } from '../raft/config.js';
import type { RaftConfiguration } from '../raft/configuration.js';
import type { Append, Health, Message, ReadRoundMessage, ReplicaId } from '../raft/messages.js';
import type { ProgressStatus } from '../raft/progress.js';
import { RaftNode } from '../raft/raft-node.js';
import type { ReadIndexResult } from '../raft/read-only.js';
import type { Ready, Role } from '../raft/ready.js';
import type { GroupRecovery, Storage, StorageProgress } from '../storage/index.js';
import type { CoalescingTimer } from './coalescing-timer.js';
import type { ConfirmationsOptions } from './damage/confirmations.js';
import { type DataState, ReplicaDamage } from './damage/replica-damage.js';
import { type DiskHealthLog, DiskHealthMonitor, isUnhealthy } from './disk-health.js';
import type { LeaseHolder } from './leases/holder.js';
import { type NodeLeaseOptions, ReadLeases } from './leases/read-leases.js';
import { Applier } from './log/applier.js';
import { LogCompactor, type LogCompactorOptions } from './log/compaction.js';
import { LogTail } from './log/log-tail.js';
import { PendingWrites } from './log/pending-writes.js';
import { Proposals } from './log/proposals.js';
import { NOOP_ENTRY_BYTES, Proposer } from './log/proposer.js';
import type { BufferPool } from './log/staging.js';
import type { WalBatch } from './log/wal-batch.js';
import { groupBacklog, type NodePacer, ProposalPacer } from './log/write-pacer.js';
import { MembershipChanges } from './membership/change-queue.js';
import { ConfEntries, type PeerView } from './membership/conf-entries.js';
import type { GroupMembers } from './membership/group-members.js';
import { RemovalGuard } from './membership/removal-guard.js';
import { type RaftTimeouts, TICKS_PER_HEARTBEAT } from './options.js';
import { CommitPiggyback } from './peers/commit-piggyback.js';
import type { LaggingFollowers } from './peers/lagging-followers.js';
import type { AppendSource, Outbox } from './peers/outbox.js';
import { type ReadRoundOutbox, type ReadRoundTimer, ReplicaReadRounds } from './peers/read-rounds.js';
import { TermGuard } from './peers/term-guard.js';
import type { WallClocks } from './peers/wall-clocks.js';
import { initialRaftState } from './raft-recovery.js';
import type { ReplicaHandle, ReplicaListener, ReplicaStatus } from './replica-handle.js';
import { replicaOnNode } from './shards/shard-members.js';
import { SplitTracker } from './shards/splits.js';
import type { SnapshotManager, SnapshotTarget } from './snapshot/manager.js';

/** Decides in which turn a replica runs. `Scheduler` implements and documents it. */
export interface ReplicaScheduler {
  schedule(replica: Replica): void;
  scheduleData(replica: Replica): void;
  enqueue(replica: Replica): void;
  keepActive(replica: Replica): void;
  scheduleQuietly(replica: Replica): void;
  scheduleDataQuietly(replica: Replica): void;
  joinGroupCommit(replica: Replica): void;
  readonly isGroupCommitInFlight: boolean;
}

/** Each timer runs the callbacks of all replicas together, so that they share disk writes and network messages. */
export interface ReplicaTimers {
  /** Triggers the deferred write of committed entries to RocksDB. */
  readonly apply: CoalescingTimer;
  /** Sends the commit index to followers if no append has carried it. */
  readonly commitNotice: CoalescingTimer;
  readonly readRounds: ReadRoundTimer;
}

export interface ReplicaOptions extends LogCompactorOptions {
  readonly storage: Pick<Storage, 'log' | 'stateMachine' | 'damage'>;
  readonly clock: Clock;
  readonly random: Random;
  readonly times: RaftTimeouts;
  readonly scheduler: ReplicaScheduler;
  readonly timers: ReplicaTimers;
  readonly outbox: Outbox;
  readonly readRoundOutbox: ReadRoundOutbox;
  readonly walBatch: WalBatch;
  readonly peers: PeerView;
  readonly leases: NodeLeaseOptions;
  readonly wallClocks: WallClocks;
  readonly confirmations: ConfirmationsOptions;
  readonly bufferPool: BufferPool;
  readonly laggingFollowers: LaggingFollowers;
  readonly diskHealthLog: DiskHealthLog;
  readonly roomBytesOf: (node: number) => number;
  readonly nodePacer: NodePacer;
  readonly compactionBacklogOf: (node: number) => number;
  readonly shouldFallBehind: (groupId: number, raft: RaftNode, isFallingBehind: boolean) => boolean;
}

type SnapshotManagerFactory = (target: SnapshotTarget) => SnapshotManager;

/** The initial state of a replica, and the hooks that persist its membership. */
export interface ReplicaInit {
  readonly groupId: number;
  /** The log and Raft state that were read from disk. */
  readonly recovery: GroupRecovery;
  readonly membership: GroupMembers;
  /**
   * Called when a configuration commits. `corrected` names the members for which this node had recorded a different
   * directory id.
   */
  readonly onConfCommitted: (corrected: readonly ReplicaId[]) => void;
  /**
   * Returns the encoded membership to save when installing a snapshot whose membership is `conf`. The two differ if
   * this node knows details about the members that the snapshot lacks.
   */
  readonly confForSnapshot: (conf: Uint8Array | undefined) => Uint8Array;
  /** Called when the result of `confForSnapshot` is durable, as the configuration at `index`. */
  readonly onSnapshotConfSaved: (index: number, conf: Uint8Array) => void;
}

export interface EntryCounts {
  readonly committed: number;
  readonly applied: number;
}

/** Once this many bytes of commands have accumulated, they are proposed without waiting for the WAL write in flight. */
const GROUP_COMMIT_BYTES_MAX = 64 * 1024;

/**
 * One Raft group's replica on this node. It owns the Raft core (`RaftNode`, which does no I/O) and turns each `Ready`
 * into WAL writes, outgoing messages and applied entries. It also manages the group's snapshots and log compaction.
 *
 * In a data turn, `EventLoop` calls `onProgress`, `proposeCommands`, `batchReady`, `processReady`, `apply` and
 * `endTurn`. The Raft core sees only the index, term and size of an entry; its record is buffered here.
 */
export class Replica implements ReplicaHandle, AppendSource {
  readonly groupId: number;
  /** True if the next turn in which this replica runs must be a control turn. */
  needsControlTurn = true;
  /** True if a step of the current control turn may have had to wait for something that a later step has done. */
  #mustRepeatControlTurn = true;
  readonly #raft: RaftNode;
  readonly #applier: Applier;
  readonly #proposals: Proposals;
  readonly damage: ReplicaDamage;
  /** The WAL writes that are not durable yet, each with the messages that wait for it. */
  readonly #pendingWrites = new PendingWrites();
  readonly #splits = new SplitTracker();
  /** The queue of requested membership changes. */
  readonly changes: MembershipChanges;
  readonly removalGuard: RemovalGuard;
  #appliedObserver: ((applied: number) => void) | null = null;
  readonly #options: ReplicaOptions;
  readonly #membership: GroupMembers;
  readonly #createSnapshotManager: () => SnapshotManager;
  /** Created on first use, because most replicas never handle a snapshot. */
  #snapshots: SnapshotManager | undefined;
  readonly #logTail: LogTail;
  readonly #proposer: Proposer;
  readonly #pacer: ProposalPacer;
  readonly #confEntries: ConfEntries;
  readonly #commitPiggyback: CommitPiggyback;
  readonly #readRounds: ReplicaReadRounds;
  readonly #leases: ReadLeases;
  readonly #compactor: LogCompactor;
  readonly #diskHealth: DiskHealthMonitor;
  readonly #termGuard: TermGuard;
  readonly #initialCounts: { readonly committed: number; applied: number };
  #listener: ReplicaListener | null = null;
  readonly #wantsResults = (from: number, to: number): boolean => this.#listener?.wantsResults(from, to) ?? false;
  #isStopped = false;
  /** True while the replica takes no entries, in order to preserve the disk's reserve. */
  #isFallingBehind = false;
  /** The number of `pauseProposing` calls that are still in effect. */
  #pauseCount = 0;
  /** A `Ready` that waits for the WAL batch to be flushed, or for space in the WAL's submission queue. */
  #blockedReady: Ready | null = null;
  /** The state at the last `detectRoleChange`. It has no role at first, so the first call reports a change. */
  #lastRoleState: { role: Role | undefined; term: number; leader: ReplicaId } = { role: undefined, term: 0, leader: 0 };

  constructor(options: ReplicaOptions, init: ReplicaInit, createSnapshotManager: SnapshotManagerFactory) {
    const { groupId, recovery, membership } = init;
    const { storage, limits, times, clock, bufferPool, scheduler, timers, confirmations, diskHealthLog } = options;
    this.groupId = groupId;
    this.#options = options;
    this.#membership = membership;
    this.changes = new MembershipChanges(groupId);
    const isUsableSource = (id: ReplicaId) => this.damage.isUsableSource(id);
    const isDivergedButUndamaged = (id: ReplicaId) => this.damage.isDivergedButUndamaged(id);
    this.removalGuard = new RemovalGuard({ groupId, confirmations, isUsableSource, isDivergedButUndamaged });
    this.#confEntries = this.#createConfEntries(init);

    const tickMs = times.heartbeatIntervalMs / TICKS_PER_HEARTBEAT;
    const initialState = initialRaftState(recovery, this.#confEntries.initialConfs(recovery.lastIndex));
    const raft = new RaftNode(this.#raftConfig(tickMs), initialState);
    this.#raft = raft;
    this.#initialCounts = { committed: raft.commit, applied: recovery.appliedIndex };
    this.damage = this.#createDamage();

    const schedule = () => this.scheduleData();
    this.#applier = new Applier(storage.stateMachine, groupId, recovery.appliedIndex, limits, schedule, timers.apply);
    this.#proposals = new Proposals(bufferPool);
    this.#pacer = new ProposalPacer(this.#proposals, options.nodePacer, schedule);
    this.#logTail = this.#createLogTail(recovery);
    this.#proposer = this.#createProposer();
    this.#compactor = new LogCompactor(options, groupId, raft, this.#applier, () => !this.damage.isIntact);
    this.#createSnapshotManager = this.#bindSnapshotTarget(init, createSnapshotManager);

    const pendingWrites = this.#pendingWrites;
    const stallMs = times.electionTimeoutMs;
    this.#diskHealth = new DiskHealthMonitor({ groupId, raft, pendingWrites, clock, diskHealthLog, stallMs });
    this.#commitPiggyback = new CommitPiggyback(raft, timers.commitNotice, tickMs, () =>
      scheduler.scheduleDataQuietly(this),
    );
    this.#termGuard = new TermGuard(clock, () => this.#raft.term);
    this.#readRounds = this.#createReadRounds();
    this.#leases = this.#createLeases();
  }

  #createConfEntries({ membership, recovery, onConfCommitted }: ReplicaInit): ConfEntries {
    const { changes, removalGuard } = this;
    const { peers, leases } = this.#options;
    const isDamaged = (id: ReplicaId) => this.damage.affects(id);
    return new ConfEntries(
      { membership, changes, peers, clusterLeaseMs: leases.clusterLeaseMs, onConfCommitted, isDamaged, removalGuard },
      recovery.confRecords,
    );
  }

  #createDamage(): ReplicaDamage {
    return new ReplicaDamage(this.#options, {
      groupId: this.groupId,
      raft: this.#raft,
      isConnected: this.#options.peers.isConnected,
      isDiverged: (id) => this.#confEntries.isDiverged(id),
      cannotSendSnapshotTo: (id) => this.#snapshots?.cannotSendTo(id) === true,
      onStateChange: (state, hasStoppedApplying) => this.#onDataStateChange(state, hasStoppedApplying),
    });
  }

  #createLogTail(recovery: GroupRecovery): LogTail {
    const { storage, clock, bufferPool } = this.#options;
    const lastTerm = this.#raft.termAt(recovery.lastIndex);
    return new LogTail(
      storage.log,
      clock,
      bufferPool,
      this.#membership,
      this.#confEntries,
      this.#splits,
      recovery,
      lastTerm,
    );
  }

  #createProposer(): Proposer {
    return new Proposer({
      raft: this.#raft,
      applier: this.#applier,
      proposals: this.#proposals,
      splits: this.#splits,
      logTail: this.#logTail,
      confEntries: this.#confEntries,
      membership: this.#membership,
      wallClocks: this.#options.wallClocks,
      damage: this.damage,
    });
  }

  #createReadRounds(): ReplicaReadRounds {
    const { clock, readRoundOutbox, timers } = this.#options;
    return new ReplicaReadRounds({
      groupId: this.groupId,
      raft: this.#raft,
      clock,
      outbox: readRoundOutbox,
      timer: timers.readRounds,
      onResult: (result) => this.#onReadResult(result),
      scheduleReplica: () => {
        if (!this.#isStopped) this.scheduleData();
      },
    });
  }

  #createLeases(): ReadLeases {
    const { leases, clock, random, scheduler } = this.#options;
    return new ReadLeases({
      ...leases,
      group: this.groupId,
      raft: this.#raft,
      membership: this.#membership,
      confEntries: this.#confEntries,
      clock,
      random,
      logTime: () => this.logTime.now,
      confirmLeadership: (onConfirmed) => this.confirmLeadership((isConfirmed) => isConfirmed && onConfirmed()),
      scheduleReplica: () => scheduler.scheduleQuietly(this),
      wakeReplica: () => this.schedule(),
      // No key can be read under the new lease until the entries that precede it are applied.
      onAcquired: () => this.#applier.requestApply(),
    });
  }

  #raftConfig(tickMs: number): RaftConfig {
    const { limits, times, random, laggingFollowers, logUsage } = this.#options;
    const electionTicks = Math.ceil(times.electionTimeoutMs / tickMs);
    return {
      id: this.#membership.id,
      electionTicks,
      heartbeatTicks: TICKS_PER_HEARTBEAT,
      electionJitter: () => Math.min(electionTicks - 1, Math.floor(random() * electionTicks)),
      inflightMessagesMax: limits.inflightMessagesMax,
      inflightBytesMax: limits.inflightBytesMax,
      appendBytesMax: limits.appendBytesMax,
      uncommittedBytesMax: limits.uncommittedBytesMax,
      // The leader retains the log for a member that lags by at most this much.
      get catchUpBytesMax() {
        return logUsage.limitBytes;
      },
      catchUpBytesPerTick: Math.max(1, Math.floor((limits.catchUpBytesPerSecondMax * tickMs) / 1_000)),
      laggingGroupCount: laggingFollowers.laggingGroupCount,
      commitLimit: (quorumIndex) => this.#leases.commitLimit(quorumIndex),
      mayBeTransferee: (member) => this.damage.mayBeTransferee(member),
      // A shard starts with data from a split, which is not in its log, so a replica with an empty log must not
      // campaign.
      needsInitialState: this.groupId !== META_GROUP,
      // A snapshot also sets `confIndex`, so this holds just after one too. That costs at most one more election.
      mayBeOnlySource: () =>
        this.conf.isInherited === true &&
        this.commitIndex === this.confIndex &&
        this.damage.isUsableSource(this.replicaId),
      noopEntryBytes: NOOP_ENTRY_BYTES,
    };
  }

  setListener(listener: ReplicaListener): void {
    this.#listener = listener;
  }

  /**
   * Calls `observer` in each turn with the applied index, and makes the replica apply entries as soon as they commit.
   */
  observeApplied(observer: (applied: number) => void): void {
    this.#appliedObserver = observer;
  }

  /** For tests and the simulator, which check invariants of these components and inject faults into them. */
  inspect(): { readonly raft: RaftNode; readonly applier: Applier } {
    return { raft: this.#raft, applier: this.#applier };
  }

  stop(): void {
    this.#leases.stop();
    if (!this.#isStopped) this.#compactor.stop();
    this.#snapshots?.stop();
    this.#isStopped = true;
    this.#applier.stop();
    this.#commitPiggyback.stop();
    this.#pacer.stop();
  }

  // ---- State. `ReplicaView` documents the members that the service uses.

  get replicaId(): ReplicaId {
    return this.#raft.id;
  }

  get role(): Role {
    return this.#raft.role;
  }

  get term(): number {
    return this.#raft.term;
  }

  get leader(): ReplicaId {
    return this.#raft.leader;
  }

  get transferee(): ReplicaId {
    return this.#raft.transferee;
  }

  get commitIndex(): number {
    return this.#raft.commit;
  }

  get lastIndex(): number {
    return this.#raft.lastIndex;
  }

  get durableIndex(): number {
    return this.#raft.durableIndex;
  }

  get appliedIndex(): number {
    return this.#applier.applied;
  }

  get applyTarget(): number {
    return this.#applier.target;
  }

  get executedIndex(): number | undefined {
    return this.#applier.executed;
  }

  get hasEntriesToApply(): boolean {
    return !this.#applier.hasNothingToSubmit;
  }

  get isInstallingSnapshot(): boolean {
    return this.#raft.installing;
  }

  get latestConf(): RaftConfiguration {
    return this.#raft.conf;
  }

  get lacksSpaceToCatchUp(): boolean {
    return this.lastIndex > 0 && this.#isBehind && (this.#isFallingBehind || this.#snapshots?.lacksSpace === true);
  }

  /** True if the other members have committed entries without this one. */
  get #isBehind(): boolean {
    return this.#raft.leaderCommit > this.lastIndex;
  }

  get blockingFullDisks(): readonly ReplicaId[] {
    return this.#raft.blockingFullDisks;
  }

  termAt(index: number): number {
    return this.#raft.termAt(index);
  }

  status(): ReplicaStatus {
    const { health, firstIndex, durableIndex, leaderCommit, lastTransferee, transferredLastTerm } = this.#raft;
    const pendingWriteMs = this.#pendingWrites.pendingMs(this.#options.clock.now());
    return { health, firstIndex, durableIndex, leaderCommit, lastTransferee, transferredLastTerm, pendingWriteMs };
  }

  followerProgress(): readonly ProgressStatus[] {
    return this.#raft.progress();
  }

  healthOf(member: ReplicaId): Health {
    return this.#raft.healthOf(member);
  }

  isCaughtUp(member: ReplicaId): boolean {
    return this.#raft.isCaughtUp(member);
  }

  needsSnapshot(member: ReplicaId): boolean {
    return this.#raft.needsSnapshot(member);
  }

  hasAcknowledged(member: ReplicaId, index: number): boolean {
    return this.#raft.hasAcknowledged(member, index);
  }

  get isStopped(): boolean {
    return this.#isStopped;
  }

  get isDiverged(): boolean {
    return this.#confEntries.isDiverged(this.#membership.id);
  }

  get isQuarantined(): boolean {
    return this.isDiverged || !this.damage.mayServe;
  }

  get epoch(): number {
    return this.#raft.epoch;
  }

  get lastRevision(): number {
    return this.#logTail.end.nextRevision - 1;
  }

  get logTime(): LogTail['time'] {
    return this.#logTail.time;
  }

  skipLogTime(ms: number): void {
    this.#logTail.skipTime(ms);
  }

  get conf(): GroupConf {
    return this.#membership.conf;
  }

  get confIndex(): number {
    return this.#membership.confIndex;
  }

  /** The members named in the log, including uncommitted configurations. */
  get knownMembers(): readonly ReplicaId[] {
    return this.#confEntries.knownMembers;
  }

  get level(): FeatureLevel {
    return this.#confEntries.level;
  }

  /** The index of this leader's first entry in its term. Undefined on other replicas. */
  get termStartIndex(): number | undefined {
    const { term, index } = this.#proposer.noopEntry;
    return this.role === 'leader' && term === this.term ? index : undefined;
  }

  get isEstablishedLeader(): boolean {
    const { term, index } = this.#proposer.noopEntry;
    return this.role === 'leader' && term === this.term && this.appliedIndex >= index;
  }

  /** True until the WAL has accepted the current `Ready`. That outlasts a turn only if the WAL's queue is full. */
  get isBlocked(): boolean {
    return this.#blockedReady !== null;
  }

  /** True while the storage engine has a WAL write or an apply in progress for this replica. */
  get awaitsStorage(): boolean {
    return !this.#pendingWrites.isEmpty || this.#applier.awaitsStorage;
  }

  get awaitsDiskOrQuorum(): boolean {
    return !this.#pendingWrites.isEmpty || this.#raft.awaitsQuorum;
  }

  get hasProposals(): boolean {
    return !this.#proposals.isEmpty;
  }

  get isDiskUnhealthy(): boolean {
    return this.#diskHealth.isUnhealthy;
  }

  /** True if the whole log is committed, durable and applied, no work is pending, and the disk is healthy. */
  get isSettled(): boolean {
    const { lastIndex, commit, durableIndex } = this.#raft;
    const isLogFullyApplied = commit === lastIndex && durableIndex === lastIndex && this.#applier.applied === lastIndex;
    return (
      isLogFullyApplied &&
      this.#pendingWrites.isEmpty &&
      this.#proposals.isEmpty &&
      !this.#raft.hasReady() &&
      this.damage.isIntact &&
      !this.isDiskUnhealthy
    );
  }

  /** True if this replica leads an idle group, and every connected member has the whole log and a healthy disk. */
  get canQuiesce(): boolean {
    if (
      !this.isEstablishedLeader ||
      !this.isSettled ||
      this.#raft.awaitsQuorum ||
      this.#raft.transferee !== 0 ||
      !this.#splits.isComplete(this.#applier.applied)
    )
      return false;
    if (!this.changes.isEmpty || this.#snapshots?.isSending === true || this.isDiverged) return false;
    if (this.#raft.conf.isJoint) return false; // leaving it may need another request for a confirmation
    const { peers } = this.#options;
    const { id: ownReplicaId, conf, lastIndex } = this.#raft;
    const preventsQuiescing = (member: ReplicaId): boolean =>
      member !== ownReplicaId &&
      (!this.#raft.hasAcknowledged(member, lastIndex) || isUnhealthy(this.#raft.healthOf(member))) &&
      peers.isConnected(member);
    return !conf.allVoters.some(preventsQuiescing) && !conf.learners.some(preventsQuiescing);
  }

  /** The numbers of entries committed and applied since this replica was started. */
  get entryCounts(): EntryCounts {
    return {
      committed: this.#raft.commit - this.#initialCounts.committed,
      applied: this.#applier.applied - this.#initialCounts.applied,
    };
  }

  #hasRoleChanged(): boolean {
    const { role, term, leader } = this.#raft;
    const previous = this.#lastRoleState;
    return previous.role !== role || previous.term !== term || previous.leader !== leader;
  }

  /** Returns whether the role, term or leader has changed since the last call. Logs a change of role or leader. */
  detectRoleChange(): boolean {
    if (!this.#hasRoleChanged()) return false;
    const { role, term, leader } = this.#raft;
    const previous = this.#lastRoleState;
    if (previous.role !== role || previous.leader !== leader) {
      const { logger } = this.#options;
      const groupField = this.groupId === META_GROUP ? {} : { group: this.groupId };
      logger.info('role', { node: nodeOf(this.replicaId), ...groupField, role, term, leader: nodeOf(leader) });
    }
    this.#lastRoleState = { role, term, leader };
    return true;
  }

  // ---- Requests from the service

  schedule(): void {
    this.#options.scheduler.schedule(this);
  }

  scheduleData(): void {
    this.#options.scheduler.scheduleData(this);
  }

  proposeBatch(batch: Uint8Array, budgets: CostBudgets, commandCount: number, rangeCount?: number): void {
    this.#proposals.add(batch, budgets, commandCount, rangeCount);
    // Delayed commands need no turn of their own: the event that ends the delay causes one.
    if (this.#shouldDelayProposals()) this.#options.scheduler.enqueue(this);
    else this.scheduleData();
  }

  get pacingDelayMs(): number {
    return this.#pacer.queueMs;
  }

  abandonBatches(): number {
    return this.#proposals.abandon();
  }

  readIndex(context: number): boolean {
    if (!this.#raft.readIndex(context)) return false;
    this.#options.scheduler.keepActive(this); // ticks repeat a round that is lost, and detect a lost quorum
    this.#readRounds.advance();
    return true;
  }

  confirmLeadership(done: (isConfirmed: boolean) => void): void {
    this.#readRounds.confirmLeadership(done);
    this.scheduleData();
  }

  get lease(): LeaseHolder {
    return this.#leases.holder;
  }

  raiseRevision(revision: number): void {
    this.#logTail.raiseRevision(revision);
  }

  pauseProposing(): () => void {
    this.#pauseCount++;
    return () => {
      this.#pauseCount--;
      if (!this.#isStopped) this.schedule();
    };
  }

  applyNow(): void {
    this.#applier.requestApply();
    this.#options.scheduler.enqueue(this);
  }

  transferLeadership(transferee?: ReplicaId): boolean {
    return transferee === undefined ? this.#raft.transferLeadership() : this.#raft.transferLeadershipTo(transferee);
  }

  /**
   * Proposes a split that moves the keys from `key` onward to a new group.
   * @param origin - The cause of the split. Default: an operator's request.
   * @returns Undefined if the split was appended to the log, or otherwise the reason why it has to wait.
   */
  split(
    key: Uint8Array,
    childGroupId: number,
    origin: ShardOrigin = { from: this.groupId, by: 'manual' },
    firstSplitKey?: string,
  ): string | undefined {
    // Appends a new leader's no-op entry, which must be applied before the split.
    if (this.role === 'leader' && this.#blockedReady === null) this.processReady();
    const blocker = this.#proposer.splitBlocker();
    if (blocker !== undefined || this.#blockedReady !== null) return blocker ?? 'the WAL write queue is full';
    const refusal = this.#proposer.proposeSplit(key, childGroupId, origin, firstSplitKey);
    if (refusal === undefined) this.schedule();
    return refusal;
  }

  get splitCount(): number {
    return this.#splits.appliedCount;
  }

  hasSplitAfter(index: number): boolean {
    return this.#splits.hasSplitAfter(index);
  }

  onChildCreated(hasCommitted: () => boolean): void {
    this.#splits.onChildCreated(hasCommitted);
    this.needsControlTurn = true; // a peer's request creates the child outside a control turn
  }

  /**
   * Makes a follower replace its state machine with a snapshot of this leader's. The follower receives no entries until
   * then. Returns false, and changes nothing, if the log cannot accept an entry now.
   */
  forceSnapshot(follower: ReplicaId): boolean {
    if (this.isBlocked || !this.isEstablishedLeader) return false;
    this.#raft.forceSnapshot(follower);
    const isProposed = this.#proposer.proposeNoop();
    if (!isProposed) this.#raft.cancelForcedSnapshot(follower);
    this.schedule();
    return isProposed;
  }

  forcedSnapshotIndex(follower: ReplicaId): number {
    return this.#raft.forcedSnapshotIndex(follower);
  }

  cancelForcedSnapshot(follower: ReplicaId): void {
    this.#raft.cancelForcedSnapshot(follower);
  }

  campaign(): void {
    this.#raft.campaign();
  }

  setVotingEnabled(enabled: boolean): void {
    this.#raft.setVotingEnabled(enabled && !this.damage.hasConflict);
    this.lease.endIfInvalid();
  }

  /** See `Applier.stopAt`. */
  stopApplyingAt(index: number, onReached: () => void): void {
    this.#applier.stopAt(index, onReached);
  }

  cancelApplyStop(): void {
    this.#applier.cancelStop();
  }

  countLaggingFollowers(): void {
    if (this.role === 'leader') this.#options.laggingFollowers.add(this.#raft);
  }

  // ---- Input from peers, storage and the ticker

  /**
   * Passes a message that `receive` has returned to the Raft core, and requests the turn that it needs, if any. A
   * snapshot's data is transferred separately, and the snapshot message is withheld until all of it has arrived.
   */
  step(message: Message): void {
    invariant(
      !this.damage.hasConflict || (message.type !== 'append' && message.type !== 'snapshot'),
      'a replica that the leader contradicts must keep its log and its state: group',
      this.groupId,
    );
    const raft = this.#raft;
    const { commit } = raft;
    if (message.type !== 'snapshot' || this.snapshots.mayStep(message)) raft.step(message);
    this.#leases.onRaftMessage(message);
    const { scheduler } = this.#options;
    if (this.needsControlTurn || !isDataMessage(message) || this.#hasRoleChanged()) scheduler.scheduleQuietly(this);
    // An append has records to release, and a commit ends a group commit, even if neither causes a `Ready`.
    else if (message.type === 'append' || raft.commit !== commit || raft.hasReady())
      scheduler.scheduleDataQuietly(this);
  }

  /** Replies to a leader's request if Raft allows that now, and returns whether it did. */
  tryEcho(request: ReadRoundMessage): boolean {
    if (this.damage.hasConflict || !this.#raft.mayEcho(request)) return false;
    const { from, to, term, session, commit, round } = request;
    const reply = { type: 'readRoundReply', from: to, to: from, term, session, commit, round } as const;
    this.#options.readRoundOutbox.add(this.groupId, reply);
    return true;
  }

  onReadRoundReply(reply: ReadRoundMessage): void {
    this.#readRounds.onReply(reply);
  }

  onLeaseMessage(fromNode: number, message: LeaseMessage): void {
    this.#leases.onLeaseMessage(fromNode, message);
  }

  /** Returns an error message if no correct replica can have reached `term`, or null if the term is plausible. */
  checkTerm(term: number): string | null {
    if (this.#termGuard.isPlausible(term)) return null;
    return `implausible term ${term}: this replica is in term ${this.#raft.term}, and so many elections cannot have happened`;
  }

  /**
   * Validates a peer's message and buffers its records, which are in `tail`.
   * @returns The message to pass to the Raft core, or null if it has to be dropped for now. Raft sends it again.
   * @throws EraftError `ERAFT_BAD_REQUEST` if the records do not match the message, or no correct replica could have
   *   sent it.
   */
  receive(incoming: IncomingMessage, tail: Uint8Array): Message | null {
    // While the WAL's queue is full or the disk's reserve is being preserved, drop any message that carries records.
    if (this.#blockedReady !== null && incoming.end > incoming.start) return null;
    if (this.#isFallingBehind && incoming.end > incoming.start) return null;
    if (
      this.damage.hasConflict ||
      this.damage.isBacklogFull(incoming) ||
      this.damage.stopIfContradicted(incoming.message)
    )
      return null;
    const hasPrevEntry = incoming.message.type === 'append' && this.#hasPrevEntry(incoming.message);
    const message = this.#logTail.receive(incoming, tail, hasPrevEntry);
    // The first check saw only the preceding entry, because the message's own entries were not decoded yet.
    if (this.damage.stopIfContradicted(message)) return null;
    const problem = this.#raft.validateMessage(message);
    if (problem !== undefined)
      throw malformed(`invalid ${message.type} message from node ${nodeOf(message.from)}: ${problem}`);
    // A new leader's first entry needs the wall clocks of a quorum, so a vote counts only if the voter's clock is
    // known. A clock is read as soon as the node connects, so a vote is dropped only if that reading was lost.
    if (message.type === 'voteReply' && message.granted && !this.#options.wallClocks.knows(nodeOf(message.from)))
      return null;
    return message;
  }

  /** Returns whether the log matches the entry before the append. A committed entry matches even if it is compacted. */
  #hasPrevEntry({ index, logTerm }: Append): boolean {
    return index <= this.#raft.commit || this.#raft.termAt(index) === logTerm;
  }

  /** Called when the connection to a node has ended. Messages in flight to or from that node are lost. */
  onDisconnected(nodeId: number): void {
    for (const replicaId of this.#replicasOn(nodeId)) this.#raft.onUnreachable(replicaId);
    this.#snapshots?.onDisconnected(nodeId);
  }

  /** Called when a node starts its replica with an empty log. A leader then resets that follower's progress. */
  onPeerLostLog(nodeId: number): void {
    for (const replicaId of this.#replicasOn(nodeId)) this.#raft.onPeerLostLog(replicaId);
  }

  /**
   * Returns the replica ids of the members on a node. If none is known, returns the node id, because a founding member
   * of a group has its node id as its replica id.
   */
  #replicasOn(nodeId: number): readonly ReplicaId[] {
    const found = this.knownMembers.filter((replicaId) => nodeOf(replicaId) === nodeId);
    return found.length > 0 ? found : [nodeId];
  }

  /** Returns whether the storage engine has completed anything that this replica waits for. */
  isAffectedBy({ durableSeq, applyCount }: StorageProgress): boolean {
    return (
      this.isBlocked || this.#pendingWrites.hasCompleted(durableSeq) || this.#applier.mayHaveProgressed(applyCount)
    );
  }

  /** Processes the WAL writes and applies that have completed since the last turn. */
  onProgress({ durableSeq, diskFull, applyCount }: StorageProgress): void {
    this.onDurable(durableSeq);
    this.#diskHealth.onProgress(diskFull);
    if (this.#applier.pollProgress(applyCount)) this.#raft.onApplied(this.#applier.applied);
  }

  /** Reports that all WAL writes up to `walSeq` are durable, and sends the messages that waited for them. */
  onDurable(walSeq: number): void {
    this.#pendingWrites.confirm(walSeq, ({ persist, messages }) => {
      if (persist !== null) this.#raft.onDurable(persist);
      this.#options.outbox.add(this, messages);
    });
  }

  /**
   * @param afterPause - True if the process was paused before this tick, so that timeouts must not be acted on.
   * @param isAdmitted - False if this node may not participate in the cluster. The Raft core then does not tick.
   */
  tick(now: number, afterPause: boolean, progress: StorageProgress, isAdmitted: boolean): void {
    // No turn need follow a follower's tick, so the replica requests one for its own control work, here and below.
    if (this.needsControlTurn) this.#options.scheduler.scheduleQuietly(this);
    if (this.damage.hasConflict) return;
    this.#isFallingBehind =
      progress.isReserveLow && this.#options.shouldFallBehind(this.groupId, this.#raft, this.#isFallingBehind);
    if (!afterPause) this.#diskHealth.update(now, progress.diskFull || this.#isFallingBehind);
    if (isAdmitted) this.#raft.tick(afterPause);
    if (this.#hasRoleChanged() || this.isDiskUnhealthy) this.#options.scheduler.scheduleQuietly(this);
    this.damage.handOverIfBlocking();
    this.changes.tick();
    this.#pacer.setBacklog(this.role === 'leader' ? this.#groupBacklog(progress.compactionBacklog) : 0);
    this.#compactor.maybeCompact(now, progress, /* isQuiescent */ false, this.#snapshots);
  }

  /** Returns the compaction backlog by which a leader paces its proposals. */
  #groupBacklog(own: number): number {
    const { id, conf } = this.#raft;
    const { peers, compactionBacklogOf } = this.#options;
    const backlogOf = (member: ReplicaId) =>
      member === id || peers.isConnected(member) ? compactionBacklogOf(nodeOf(member)) : undefined;
    return groupBacklog(own, conf.voters.map(backlogOf));
  }

  /** Advances the Raft clock by the ticks that an idle node has slept through. A regular `tick` must follow. */
  addSkippedTicks(count: number): void {
    for (let i = 0; i < count; i++) this.#raft.tick();
  }

  // ---- Proposing, handling `Ready` and applying

  /** Proposes the accumulated commands. Returns false if they have to wait. */
  proposeCommands(): boolean {
    if (this.#blockedReady !== null) return false;
    // A new leader's no-op entry must precede the commands. `processReady` creates its record.
    if (this.#raft.role === 'leader' && this.#proposer.noopEntry.term !== this.#raft.term) this.processReady();
    if (this.#shouldDelayProposals()) return false;
    if (this.#raft.role !== 'leader' || this.#raft.transferee !== 0) this.#pacer.setBacklog(0);
    if (this.hasProposals) this.#pacer.propose(this.#proposeInGroupCommit);
    return true;
  }

  readonly #proposeInGroupCommit = (): void => {
    // The commands cause a WAL write. Later proposals of all groups wait for it, and then share the next write.
    this.#options.scheduler.joinGroupCommit(this);
    this.#proposer.proposeCommands(this.#listener);
  };

  // SAFETY: commands are delayed while earlier entries are being written (group commit). An entry proposed at once
  // would only queue at each disk, whereas the accumulated commands share one entry, one message and one write.
  // Claim:   commands wait only until the earlier entry is durable here or on a quorum, whichever is first. They wait
  //          at most one tick for entries of other groups.
  // Why:     a completed local write and a follower's acknowledgement each request a turn, and each turn checks this
  //          condition again. If neither occurs, nothing could commit anyway. A replica that has lost leadership
  //          rejects the commands as not proposed.
  // Assumes: a single sequential client gets its response only after its entry commits, so its next command is not
  //          delayed.
  // Tested:  test/unit/multiraft/group-commit.test.ts
  #shouldDelayProposals(): boolean {
    const { role, transferee } = this.#raft;
    // A leadership transfer completes only when the transferee has every entry, so do not delay commands during one.
    if (role !== 'leader' || transferee !== 0) return false;
    if (this.#pauseCount > 0) return true;
    if (this.#applier.isBehind) return true; // the state machine lags; a turn follows when it advances
    return (
      (this.#options.scheduler.isGroupCommitInFlight || this.hasEntryInFlight) &&
      this.#proposals.bytes < GROUP_COMMIT_BYTES_MAX
    );
  }

  /** True if this replica leads and its last entry is neither durable locally nor committed. */
  get hasEntryInFlight(): boolean {
    const { role, lastIndex, commit, durableIndex } = this.#raft;
    return role === 'leader' && lastIndex > commit && lastIndex > durableIndex;
  }

  /** True if the Raft core has a `Ready` that can be handled in this turn. */
  get hasReady(): boolean {
    return !this.isBlocked && this.#raft.hasReady();
  }

  /** Adds the entries of the next `Ready` to the WAL batch. After it is flushed, `processReady` handles the rest. */
  batchReady(): void {
    if (!this.hasReady) return;
    const ready = this.#takeReady();
    this.#blockedReady = ready;
    // A write without entries stays out of the batch, because the WAL accepts it even when its queue is full.
    if (ready.append.length > 0) this.#logTail.addToBatch(ready, this.#options.walBatch);
  }

  #takeReady(): Ready {
    invariant(this.#blockedReady === null, 'a Ready must be submitted before the next is taken: group', this.groupId);
    const ready = this.#raft.ready();
    // The lease must end before this `Ready` acknowledges a new term or configuration, or installs a snapshot.
    this.lease.endIfInvalid();
    if (ready.noopEntry === null) return ready;
    this.#proposer.onBecomeLeader(ready.noopEntry);
    this.#leases.onBecomeLeader();
    return ready;
  }

  /** Handles each `Ready` of the Raft core, until there is none left or the WAL's queue is full. */
  processReady(): void {
    if (this.#handleAllReadys()) this.lease.advance();
    this.#readRounds.advance();
  }

  /** Returns false if the WAL's queue is full. */
  #handleAllReadys(): boolean {
    if (this.#blockedReady !== null && !this.#handleReady(this.#blockedReady)) return false;
    while (this.#raft.hasReady()) if (!this.#handleReady(this.#takeReady())) return false;
    return true;
  }

  /**
   * Submits the writes of a `Ready`, then handles its messages, committed entries and snapshots. Returns false
   * if the WAL's queue is full, in which case the `Ready` is kept for a later turn.
   */
  #handleReady(ready: Ready): boolean {
    if (!this.#logTail.submit(ready, this.#options.walBatch)) {
      this.#blockedReady = ready;
      return false;
    }
    this.#blockedReady = null;
    const { outbox, clock } = this.#options;
    outbox.add(this, ready.sendNow);
    const messages = ready.sendWhenDurable;
    const { persist } = ready;
    if (persist === null && this.#pendingWrites.isEmpty) outbox.add(this, messages);
    else this.#pendingWrites.add({ walSeq: this.#logTail.lastWalSeq, persist, messages, submittedAt: clock.now() });
    this.#allowApply(ready);
    // Make the configurations that have now committed current.
    if (this.#confEntries.hasPending) {
      this.#confEntries.adoptUpTo(ready.applyUpTo, this.#raft);
      this.#leases.releaseRemovedMembers();
    }
    for (const follower of ready.needSnapshot) this.snapshots.sendTo(follower);
    if (ready.needSnapshot.length > 0) this.schedule();
    if (ready.install !== null) this.snapshots.install(ready.install);
    return true;
  }

  #onReadResult({ context, index }: ReadIndexResult): void {
    if (index === undefined) this.#listener?.onReadAborted(context);
    else this.#listener?.onReadIndex(context, index);
  }

  #allowApply(ready: Ready): void {
    let appendedBytes = 0;
    for (const entry of ready.append) appendedBytes += entry.bytes;
    this.#applier.allowUpTo(ready.applyUpTo, appendedBytes);
    // Apply at once, and send the commit index at once, in three cases: an observer waits for entries; a new leader
    // needs its no-op entry applied to be fully functional; or a split has committed, and the new group needs a quorum
    // of replicas for its first election.
    const { applied } = this.#applier;
    const noopIndex = this.#proposer.noopEntry.index;
    const isNewLeader = this.role === 'leader' && applied < noopIndex && noopIndex <= ready.applyUpTo;
    const isObserved = this.#appliedObserver !== null && applied < ready.applyUpTo;
    if (isObserved || isNewLeader || this.#splits.hasSplitToApply(applied, ready.applyUpTo)) {
      this.#applier.requestApply();
      this.#raft.announceCommit();
    } else this.#commitPiggyback.onReady();
  }

  /** Passes committed entries to the state machine. */
  apply(): void {
    if (DEBUG_ASSERTIONS) this.#assertMayApply();
    if (this.#applier.run(this.#wantsResults)) this.#raft.onApplied(this.#applier.applied);
    this.#listener?.onApplied();
    this.#appliedObserver?.(this.#applier.applied);
  }

  #assertMayApply(): void {
    const { target, isPaused } = this.#applier;
    const { commit, durableIndex } = this.#raft;
    invariant(
      target <= Math.min(commit, durableIndex),
      'only committed, durable entries may be applied: target, commit, durable',
      target,
      commit,
      durableIndex,
    );
    invariant(
      isPaused || this.damage.state.kind !== 'missing',
      'no entry may be applied to a state that is missing: group',
      this.groupId,
    );
  }

  /** Releases this turn's buffers, unless a blocked `Ready` still needs them. */
  endTurn(): void {
    if (this.#blockedReady !== null) return;
    this.#logTail.endTurn();
    this.#proposals.clear();
  }

  // ---- The steps of a control turn, in their order

  beginControlTurn(): void {
    this.#mustRepeatControlTurn = this.#hasControlWork;
    this.#snapshots?.advance();
  }

  proposeCommandsAndConf(): void {
    if (this.proposeCommands()) this.#proposer.proposeConf();
    else this.#mustRepeatControlTurn = true;
  }

  applyInControlTurn(): void {
    if (this.isQuarantined || this.damage.wasQuarantined) this.damage.updateQuarantine(this.#listener);
    this.apply();
    this.#listener?.onControlTurn();
  }

  endControlTurn(): void {
    this.needsControlTurn = this.#mustRepeatControlTurn || this.#hasControlWork;
    // A replica that is scheduled during a control turn misses `beginControlTurn` and other steps, and needs another.
    this.#mustRepeatControlTurn = true;
  }

  /** True while a control step may be waiting for an entry to be written, acknowledged, committed or applied. */
  get #hasControlWork(): boolean {
    const { role, leader, transferee, conf } = this.#raft;
    const { applied } = this.#applier;
    const hasStableLeader = role === 'follower' ? leader !== 0 : this.isEstablishedLeader && transferee === 0;
    if (!hasStableLeader || this.#hasRoleChanged()) return true;
    if (!this.changes.isEmpty || conf.isJoint || this.#confEntries.hasPending || applied < this.confIndex) return true;
    if (role === 'leader' && this.#confEntries.awaitsFollowers) return true;
    if (!this.#splits.isComplete(applied) || this.#snapshots?.isBusy === true) return true;
    return !this.damage.isIntact || this.isDiverged || this.damage.wasQuarantined || this.isDiskUnhealthy;
  }

  // ---- Damaged data

  #onDataStateChange(state: DataState, hasStoppedApplying: boolean): void {
    if (state.kind === 'missing') {
      // The applied index returns to zero, but `entryCounts` must not fall.
      this.#initialCounts.applied -= this.#applier.applied;
      this.#applier.onStateLost();
    } else if (state.kind === 'conflict') {
      this.setVotingEnabled(false);
      this.#raft.campaign(); // without the right to vote, this only forgets the leader
    }
    if (hasStoppedApplying) this.#listener?.onApplyStopped();
    this.schedule();
  }

  onDamageNotice(node: number, notice: DamageNotice): void {
    const member = replicaOnNode(this.conf, node);
    if (member === 0) return;
    this.damage.onNotice(node, notice);
    if (this.#requestedSnapshotIndex(member) !== undefined) this.snapshots.sendOnRequest(member);
    this.schedule();
  }

  /** Returns the lowest index of the snapshot that a member asks for, if this replica can create one. */
  #requestedSnapshotIndex(member: ReplicaId): number | undefined {
    const index = this.damage.noticeOf(member)?.snapshotIndexMin;
    return index !== undefined && Math.max(index, this.confIndex) <= this.appliedIndex ? index : undefined;
  }

  // ---- AppendSource: called by the outbox

  mayStillSend({ term, index }: Append, epoch: number): boolean {
    if (this.#isStopped || this.role !== 'leader') return false;
    return this.term === term && this.epoch === epoch && index + 1 >= this.#raft.firstIndex;
  }

  isAcknowledged({ to, last }: Append): boolean {
    return this.#raft.hasAcknowledged(to, last);
  }

  submittedRecords(firstIndex: number, lastIndex: number): Uint8Array | undefined {
    return this.#logTail.submittedRecords(firstIndex, lastIndex);
  }

  onSendFailed(to: ReplicaId): void {
    // The append may be from an earlier term. A follower would conclude that it has lost its new leader, and campaign.
    if (this.role === 'leader') this.#raft.onUnreachable(to);
  }

  // ---- Snapshots and log compaction

  get snapshots(): SnapshotManager {
    this.#snapshots ??= this.#createSnapshotManager();
    return this.#snapshots;
  }

  /** Copies the two hooks out of `init`, so that the returned function does not keep the recovered log in memory. */
  #bindSnapshotTarget({ confForSnapshot, onSnapshotConfSaved }: ReplicaInit, create: SnapshotManagerFactory) {
    return () =>
      create({
        group: this.groupId,
        raft: this.#raft,
        applier: this.#applier,
        confIndex: () => this.confIndex,
        isQuarantined: () => this.isQuarantined,
        confForSnapshot,
        isStoreDamaged: () => this.#options.storage.damage.record().reason !== null,
        restoreIndexMin: () => this.damage.snapshotIndexMin,
        requestedIndex: (member) => this.#requestedSnapshotIndex(member),
        onInstalled: (info, conf) => {
          // A log that continues after the snapshot may have supplied a later configuration.
          if (this.confIndex <= info.index || this.termAt(info.index) !== info.term)
            onSnapshotConfSaved(info.index, conf);
          this.#onSnapshotInstalled(info);
          this.schedule();
        },
      });
  }

  get hasRecoveringFollower(): boolean {
    return this.#snapshots?.hasRecoveringFollower === true;
  }

  get snapshotProgress(): string | undefined {
    return this.#snapshots?.statusNote;
  }

  get snapshotReadError(): SnapshotReadError | undefined {
    return this.#snapshots?.readError;
  }

  /** Resets the replica to an installed snapshot. The log is kept if it contains the snapshot's last entry. */
  #onSnapshotInstalled({ index, term, time, nextRevision }: SnapshotHeader): void {
    if (this.termAt(index) !== term) this.#logTail.resetTo({ index, term, time, nextRevision });
    if (this.damage.state.kind === 'missing') this.damage.state = { kind: 'intact' };
    this.#applier.resetTo(index);
    this.#raft.onInstalled(index, confStateOf(this.#membership.conf));
  }

  /** Flushes the store and then compacts the log, except for the newest entries, in the background. */
  compact(): void {
    this.#compactor.request();
  }

  /**
   * Called occasionally while the replica is quiescent. The log can be compacted only after the store has flushed,
   * which may be long after the last write.
   */
  compactQuiescentLog(now: number, progress: StorageProgress): void {
    this.#compactor.maybeCompact(now, progress, /* isQuiescent */ true, this.#snapshots);
  }
}

/** Returns whether a data turn can handle the message. The caller must also check for a new term, role or leader. */
function isDataMessage(message: Message): boolean {
  if (message.type === 'append') return message.entries.every(({ conf }) => conf === undefined);
  return message.type === 'appendReply' || message.type === 'heartbeat' || message.type === 'heartbeatReply';
}
