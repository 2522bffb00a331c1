import { nodeOf } from '../proto/replica-ids.js';
import type { ReplicaId } from '../raft/messages.js';
import type { GroupRecovery, StorageProgress } from '../storage/index.js';
import type { SharedResources } from './shared-resources.js';
import { DiskHealthMonitor, isUnhealthy } from './disk-health.js';
import { RaftDriver } from './raft-driver.js';
import type { ReplicaListener } from './replica-listener.js';
import { LogCompactor } from './log/compaction.js';
import type { BufferPool } from './log/staging.js';
import { MembershipChanges } from './members/changes.js';
import type { GroupMembers } from './members/group-members.js';
import { TICKS_PER_HEARTBEAT } from './options.js';
import type { Outbox } from './peers/outbox.js';
import { TermGuard } from './peers/term-guard.js';
import { raiseCommitToSnapshot } from './raft-recovery.js';
import type { SnapshotInfo } from './snapshots/files.js';
import { SnapshotManager } from './snapshots/manager.js';
import type { MultiRaftOptions } from './dependencies.js';
import type { RequestTags } from './request-tags.js';

/** The node-wide dependencies that each replica receives. */
export interface NodeContext<Waiter> extends MultiRaftOptions, SharedResources {
  readonly tags: RequestTags;
  readonly outbox: Outbox;
  readonly bufferPool: BufferPool;
  /** Returns the highest feature level that a peer supports, or zero if the peer is disconnected. */
  readonly levelMaxOf: (node: number) => number;
  /** Adds the replica to the next turn, and requests that turn. */
  readonly schedule: (replica: Replica<Waiter>) => void;
  /** Adds the replica to the current or next turn, without requesting one. */
  readonly enqueue: (replica: Replica<Waiter>) => void;
  /** Like `schedule`, but does not unquiesce the replica. */
  readonly scheduleQuietly: (replica: Replica<Waiter>) => void;
  /** Must be called after a frame was queued outside a turn. */
  readonly requestNetworkFlush: () => void;
  readonly fail: (error: unknown) => void;
}

/** The initial state of a replica, and the hooks that persist its membership. */
export interface ReplicaInit {
  readonly id: number;
  readonly recovery: GroupRecovery;
  readonly membership: GroupMembers;
  /** Called when a configuration commits. `corrected` lists the members whose recorded directory id it has changed. */
  readonly onConfCommitted: (corrected: readonly ReplicaId[]) => void;
  /** Returns the encoded configuration to persist when a snapshot that contains `conf` is installed. */
  readonly confForSnapshot: (conf: Uint8Array) => Uint8Array;
  /** Called when the result of `confForSnapshot` is durable, as the configuration at `index`. */
  readonly onSnapshotConfSaved: (index: number, conf: Uint8Array) => void;
}

export interface EntryCounts {
  readonly committed: number;
  readonly applied: number;
}

const NO_SNAPSHOT_RETENTION = { retainAfterIndex: Number.POSITIVE_INFINITY, logLimitFactor: 1 } as const;

/** One Raft group's replica on this node: its `RaftDriver`, plus snapshots, log compaction and disk health. */
export class Replica<Waiter> {
  readonly group: RaftDriver<Waiter>;
  readonly changes = new MembershipChanges();
  readonly #createSnapshotManager: () => SnapshotManager;
  /** Created on first use, because most replicas never handle a snapshot. */
  #snapshots: SnapshotManager | null = null;
  readonly #context: NodeContext<Waiter>;
  readonly #compactor: LogCompactor<Waiter>;
  readonly #health: DiskHealthMonitor<Waiter>;
  readonly #termGuard: TermGuard;
  readonly #initialCounts: EntryCounts;
  #listener: ReplicaListener<Waiter> | null = null;
  readonly #wantsResults = (from: number, to: number): boolean => this.#listener?.wantsResults(from, to) ?? false;
  #lastRoleState = { role: '', term: 0, leader: 0 };

  constructor(context: NodeContext<Waiter>, { id, recovery, membership, onConfCommitted, confForSnapshot, onSnapshotConfSaved }: ReplicaInit) {
    const { storage, network, times, limits, random, clock } = context;
    this.#context = context;
    const tickMs = times.heartbeatIntervalMs / TICKS_PER_HEARTBEAT;
    const electionTicks = Math.ceil(times.electionTimeoutMs / tickMs);
    const scheduleSelf = (): void => context.schedule(this);
    const files = context.snapshotFiles(id, context.tags);
    this.group = new RaftDriver<Waiter>(
      {
        // No spread syntax here: V8 would give each replica's options their own hidden class, which makes field access
        // slow.
        id,
        membership,
        onConfCommitted,
        limits,
        clock,
        tickMs,
        electionTicks,
        schedule: scheduleSelf,
        needsState: id !== context.metaGroupId,
        enqueue: () => context.enqueue(this),
        scheduleQuietly: () => context.scheduleQuietly(this),
        log: storage.log,
        stateMachine: storage.stateMachine,
        changes: this.changes,
        isConnected: (replica) => network.connected(nodeOf(replica)),
        levelMaxOf: (replica) => context.levelMaxOf(nodeOf(replica)),
        outbox: context.outbox,
        bufferPool: context.bufferPool,
        applyTimer: context.applyTimer,
        commitNoticeTimer: context.commitNoticeTimer,
        deferredFollowerTimer: context.deferredFollowerTimer,
        groupCommit: context.groupCommit,
        catchUpGroups: context.laggingFollowers.laggingGroupCount,
        heartbeatTicks: TICKS_PER_HEARTBEAT,
        electionJitter: () => Math.min(electionTicks - 1, Math.floor(random() * electionTicks)),
        onNeedSnapshot: (followers) => {
          for (const follower of followers) this.snapshots.sender.enqueue(follower);
          scheduleSelf();
        },
        onInstall: (point) => this.snapshots.install(point),
      },
      raiseCommitToSnapshot(recovery, files.latest()),
    );
    this.#createSnapshotManager = () =>
      new SnapshotManager({
        ...context,
        group: id,
        raft: this.group.raft,
        applier: this.group.applier,
        files,
        confIndex: () => membership.index,
        confForSnapshot,
        onInstalled: (info, conf) => {
          onSnapshotConfSaved(info.index, conf);
          this.group.onSnapshotInstalled(info);
          scheduleSelf();
        },
      });
    this.#compactor = new LogCompactor(this.group, context, () => this.#snapshots ?? NO_SNAPSHOT_RETENTION);
    this.#initialCounts = { committed: this.group.raft.commit, applied: recovery.appliedIndex };
    this.#health = new DiskHealthMonitor(this.group, context);
    this.#termGuard = new TermGuard(clock, () => this.group.raft.term);
  }

  get snapshots(): SnapshotManager {
    this.#snapshots ??= this.#createSnapshotManager();
    return this.#snapshots;
  }

  setListener(listener: ReplicaListener<Waiter>): void {
    this.group.setListener(listener);
    this.#listener = listener;
  }

  /** Returns an error message if no correct replica can have reached `term`, or null if the term is plausible. */
  checkTerm(term: number): string | null {
    if (this.#termGuard.isPlausible(term)) return null;
    return `implausible term ${term}: this replica is in term ${this.group.raft.term}, and so many elections cannot have happened`;
  }

  /** Returns whether the storage engine has completed anything that this replica waits for. */
  isAffectedBy({ durableSeq, applyCount }: StorageProgress): boolean {
    const { isBlocked, pendingWrites, applier } = this.group;
    return isBlocked || pendingWrites.hasCompleted(durableSeq) || applier.mayHaveProgressed(applyCount);
  }

  /** Processes the WAL writes and applies that have completed since the last turn. */
  onProgress({ durableSeq, diskFull, applyCount }: StorageProgress): void {
    this.group.onDurable(durableSeq);
    this.#health.onProgress(diskFull);
    if (this.group.applier.pollProgress(applyCount)) this.group.raft.onApplied(this.group.applier.applied);
  }

  /** Advances snapshot transfers and installation. Called once per turn. */
  advanceSnapshots(): void {
    this.#snapshots?.advance();
  }

  /** Passes committed entries to the state machine. */
  apply(): void {
    const { applier, raft } = this.group;
    if (applier.run(this.#wantsResults)) raft.onApplied(applier.applied);
    this.#listener?.onApplied();
    this.group.appliedObserver?.(applier.applied);
  }

  /** True if the disk is full or stalled. */
  get isDiskUnhealthy(): boolean {
    return this.#health.isUnhealthy;
  }

  /** The numbers of entries committed and applied since this replica was started. */
  get entryCounts(): EntryCounts {
    const { raft, applier } = this.group;
    return {
      committed: raft.commit - this.#initialCounts.committed,
      applied: applier.applied - this.#initialCounts.applied,
    };
  }

  /** The progress of an incoming snapshot, for the node's status. Empty if no snapshot is being received. */
  get statusNote(): string {
    const statusNote = this.#snapshots?.receiver.statusNote ?? '';
    return statusNote === '' || this.group.id === this.#context.metaGroupId ? statusNote : `shard ${this.group.id}: ${statusNote}`;
  }

  /** True if the whole log is committed, durable and applied, no work is pending, and the disk is healthy. */
  get isCaughtUp(): boolean {
    const { raft, applier, pendingWrites, proposals } = this.group;
    const { lastIndex, commit, durableIndex } = raft;
    const isDone = commit === lastIndex && durableIndex === lastIndex && applier.applied === lastIndex;
    return isDone && pendingWrites.isEmpty && proposals.isEmpty && !raft.hasReady() && !this.isDiskUnhealthy;
  }

  /** True if this replica leads an idle group, and every connected member has the whole log and a healthy disk. */
  get canQuiesce(): boolean {
    const { raft, splits, applier, isEstablishedLeader } = this.group;
    if (!isEstablishedLeader || !this.isCaughtUp || raft.transferee !== 0 || !splits.isComplete(applier.applied)) return false;
    if (!this.changes.isEmpty || this.#snapshots?.sender.isBusy === true) return false;
    const { network } = this.#context;
    const { id, conf, lastIndex } = raft;
    const preventsQuiescing = (member: ReplicaId): boolean =>
      member !== id &&
      (!raft.hasAcknowledged(member, lastIndex) || isUnhealthy(raft.healthOf(member))) &&
      network.connected(nodeOf(member));
    return !conf.allVoters.some(preventsQuiescing) && !conf.learners.some(preventsQuiescing);
  }

  /** True if the Raft core has a `Ready` that can be handled in this turn. */
  get hasReady(): boolean {
    return !this.group.isBlocked && this.group.raft.hasReady();
  }

  /** Returns whether the role, term or leader has changed since the last call. Logs a change of role or leader. */
  detectRoleChange(): boolean {
    const { role, term, leader } = this.group.raft;
    const previous = this.#lastRoleState;
    if (previous.role === role && previous.term === term && previous.leader === leader) return false;
    if (previous.role !== role || previous.leader !== leader) {
      const { logger, id: replica } = this.#context;
      const groupField = this.group.id === this.#context.metaGroupId ? {} : { group: this.group.id };
      logger.info('role', { replica, ...groupField, role, term, leader: nodeOf(leader) });
    }
    this.#lastRoleState = { role, term, leader };
    return true;
  }

  /** @param isAdmitted - If false, the Raft core does not tick. */
  tick(now: number, afterPause: boolean, progress: StorageProgress, isAdmitted: boolean): void {
    if (!afterPause) this.#health.update(now, progress.diskFull);
    if (isAdmitted) this.group.raft.tick(afterPause);
    this.changes.tick();
    this.#compactor.maybeCompact(now, progress, false);
  }

  /**
   * Called occasionally while the replica is quiescent. The log can be compacted only after the store has flushed,
   * which may be long after the last write.
   */
  compactQuiescentLog(now: number, progress: StorageProgress): void {
    this.#compactor.maybeCompact(now, progress, true);
  }

  /** Called when the connection to a node has ended. Messages in flight to or from that node are lost. */
  onDisconnected(nodeId: number): void {
    for (const replicaId of this.#replicasOn(nodeId)) this.group.raft.onUnreachable(replicaId);
    this.#snapshots?.sender.onDisconnected(nodeId);
  }

  /** Called when a node has lost entries that it had acknowledged, so that the leader resets its progress. */
  onPeerLostLog(nodeId: number): void {
    for (const replicaId of this.#replicasOn(nodeId)) this.group.raft.onUnreachable(replicaId, true);
  }

  /**
   * Creates a snapshot and requests compaction of the log, except for the newest entries.
   * @throws EraftError (as a rejection) if the snapshot cannot be created.
   */
  compact(): Promise<SnapshotInfo> {
    return new Promise((resolve, reject) => {
      this.snapshots.create((error, info) => {
        if (info === null) {
          reject(error);
          return;
        }
        this.#compactor.request();
        resolve(info);
      });
    });
  }

  stop(): void {
    if (!this.group.isStopped) this.#compactor.stop();
    this.#snapshots?.stop();
    this.group.stop();
  }

  #replicasOn(nodeId: number): readonly ReplicaId[] {
    const { members } = this.group.knownMembers;
    const found = members.filter((replicaId) => nodeOf(replicaId) === nodeId);
    return found.length > 0 ? found : [nodeId];
  }
}
