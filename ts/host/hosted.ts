import { nodeOf } from '../proto/replica-ids.js';
import type { ReplicaId } from '../raft/messages.js';
import type { GroupRecovery, StorageProgress } from '../storage/index.js';
import type { Commons } from './commons.js';
import { DiskHealth, isUnfit } from './disk-health.js';
import { Group } from './group.js';
import type { GroupListener } from './group-listener.js';
import { LogCutter } from './log/cutter.js';
import type { Buffers } from './log/stage.js';
import { Changes } from './members/changes.js';
import type { Members } from './members/group-members.js';
import { TICKS_PER_HEARTBEAT } from './options.js';
import type { Outbox } from './peers/outbox.js';
import { TermGuard } from './peers/term-guard.js';
import { witnessed } from './recovered-node.js';
import type { SnapshotInfo } from './snapshots/files.js';
import { Snapshots } from './snapshots/snapshots.js';
import type { HostOptions } from './surroundings.js';
import type { Tags } from './tags.js';

/** The node-wide dependencies that each replica receives. */
export interface Shared<W> extends HostOptions, Commons {
  readonly tags: Tags;
  readonly outbox: Outbox;
  readonly buffers: Buffers;
  /** Returns the highest feature level that a peer supports, or zero if the peer is disconnected. */
  readonly levelMaxOf: (node: number) => number;
  /** Adds the replica to the next turn, and requests that turn. */
  readonly touch: (hosted: Hosted<W>) => void;
  /** Adds the replica to the current or next turn, without requesting one. */
  readonly join: (hosted: Hosted<W>) => void;
  /** Like `schedule`, but does not unquiesce the replica. */
  readonly visit: (hosted: Hosted<W>) => void;
  /** Must be called after a frame was queued outside a turn. */
  readonly sent: () => void;
  readonly fail: (error: unknown) => void;
}

/** The initial state of a replica, and the hooks that persist its membership. */
export interface Beginning {
  readonly id: number;
  readonly recovery: GroupRecovery;
  readonly membership: Members;
  /** Called when a configuration commits. `corrected` lists the members whose recorded directory id it has changed. */
  readonly onConf: (corrected: readonly ReplicaId[]) => void;
  /** Returns the encoded configuration to persist when a snapshot that contains `conf` is installed. */
  readonly noting: (conf: Uint8Array) => Uint8Array;
  /** Called when the result of `confForSnapshot` is durable, as the configuration at `index`. */
  readonly onNoted: (index: number, conf: Uint8Array) => void;
}

export interface RecordCounts {
  readonly committed: number;
  readonly applied: number;
}

const NOTHING_KEPT = { keepsLogFrom: Number.POSITIVE_INFINITY, logTimes: 1 } as const;

/** One Raft group's replica on this node: its `RaftDriver`, plus snapshots, log compaction and disk health. */
export class Hosted<W> {
  readonly group: Group<W>;
  readonly changes = new Changes();
  readonly #makeSnapshots: () => Snapshots;
  /** Created on first use, because most replicas never handle a snapshot. */
  #snapshots: Snapshots | null = null;
  readonly #shared: Shared<W>;
  readonly #cutter: LogCutter<W>;
  readonly #health: DiskHealth<W>;
  readonly #terms: TermGuard;
  readonly #recordsBefore: RecordCounts;
  #listener: GroupListener<W> | null = null;
  readonly #wantsResults = (from: number, to: number): boolean => this.#listener?.wantsResults(from, to) ?? false;
  #seen = { role: '', term: 0, leader: 0 };

  constructor(shared: Shared<W>, { id, recovery, membership, onConf, noting, onNoted }: Beginning) {
    const { storage, network, times, limits, random, clock } = shared;
    this.#shared = shared;
    const tickMs = times.heartbeatIntervalMs / TICKS_PER_HEARTBEAT;
    const electionTicks = Math.ceil(times.electionTimeoutMs / tickMs);
    const wake = (): void => shared.touch(this);
    const files = shared.snapshotFiles(id, shared.tags);
    this.group = new Group<W>(
      {
        // No spread syntax here: V8 would give each replica's options their own hidden class, which makes field access
        // slow.
        id,
        membership,
        onConf,
        limits,
        clock,
        tickMs,
        electionTicks,
        wake,
        needsState: id !== shared.group,
        join: () => shared.join(this),
        visit: () => shared.visit(this),
        log: storage.log,
        machine: storage.stateMachine,
        changes: this.changes,
        isConnected: (replica) => network.connected(nodeOf(replica)),
        levelMaxOf: (replica) => shared.levelMaxOf(nodeOf(replica)),
        outbox: shared.outbox,
        buffers: shared.buffers,
        writeTide: shared.writeTide,
        newsTide: shared.newsTide,
        spareTide: shared.spareTide,
        convoy: shared.convoy,
        catchUpGroups: shared.laggards.groupsOf,
        heartbeatTicks: TICKS_PER_HEARTBEAT,
        jitter: () => Math.min(electionTicks - 1, Math.floor(random() * electionTicks)),
        onNeedSnapshot: (followers) => {
          for (const follower of followers) this.snapshots.sender.need(follower);
          wake();
        },
        onInstall: (point) => this.snapshots.install(point),
      },
      witnessed(recovery, files.latest()),
    );
    this.#makeSnapshots = () =>
      new Snapshots({
        ...shared,
        group: id,
        node: this.group.node,
        applier: this.group.applier,
        files,
        confIndex: () => membership.index,
        noting,
        onInstalled: (info, conf) => {
          onNoted(info.index, conf);
          this.group.installed(info);
          wake();
        },
      });
    this.#cutter = new LogCutter(this.group, shared, () => this.#snapshots ?? NOTHING_KEPT);
    this.#recordsBefore = { committed: this.group.node.commit, applied: recovery.appliedIndex };
    this.#health = new DiskHealth(this.group, shared);
    this.#terms = new TermGuard(clock, () => this.group.node.term);
  }

  get snapshots(): Snapshots {
    this.#snapshots ??= this.#makeSnapshots();
    return this.#snapshots;
  }

  listen(listener: GroupListener<W>): void {
    this.group.listen(listener);
    this.#listener = listener;
  }

  /** Returns an error message if no correct replica can have reached `term`, or null if the term is plausible. */
  objectionToTerm(term: number): string | null {
    if (this.#terms.admits(term)) return null;
    return `implausible term ${term}: this replica is in term ${this.group.node.term}, and so many elections cannot have happened`;
  }

  /** Returns whether the storage engine has completed anything that this replica waits for. */
  isConcerned({ durableSeq, applyCount }: StorageProgress): boolean {
    const { isBlocked, unconfirmed, applier } = this.group;
    return isBlocked || unconfirmed.waitsFor(durableSeq) || applier.hasNews(applyCount);
  }

  /** Processes the WAL writes and applies that have completed since the last turn. */
  onProgress({ durableSeq, diskFull, applyCount }: StorageProgress): void {
    this.group.durable(durableSeq);
    this.#health.onProgress(diskFull);
    if (this.group.applier.progress(applyCount)) this.group.node.onApplied(this.group.applier.applied);
  }

  /** Advances snapshot transfers and installation. Called once per turn. */
  advance(): void {
    this.#snapshots?.advance();
  }

  /** Passes committed entries to the state machine. */
  apply(): void {
    const { applier, node } = this.group;
    if (applier.run(this.#wantsResults)) node.onApplied(applier.applied);
    this.#listener?.onApplied();
    this.group.reader?.(applier.applied);
  }

  /** True if the disk is full or stalled. */
  get isUnfit(): boolean {
    return this.#health.isUnfit;
  }

  /** The numbers of entries committed and applied since this replica was started. */
  get records(): RecordCounts {
    const { node, applier } = this.group;
    return {
      committed: node.commit - this.#recordsBefore.committed,
      applied: applier.applied - this.#recordsBefore.applied,
    };
  }

  /** The progress of an incoming snapshot, for the node's status. Empty if no snapshot is being received. */
  get remark(): string {
    const remark = this.#snapshots?.receiver.remark ?? '';
    return remark === '' || this.group.id === this.#shared.group ? remark : `shard ${this.group.id}: ${remark}`;
  }

  /** True if the whole log is committed, durable and applied, no work is pending, and the disk is healthy. */
  get holdsAll(): boolean {
    const { node, applier, unconfirmed, proposals } = this.group;
    const { lastIndex, commit, durableIndex } = node;
    const isDone = commit === lastIndex && durableIndex === lastIndex && applier.applied === lastIndex;
    return isDone && unconfirmed.isEmpty && proposals.isEmpty && !node.hasReady() && !this.isUnfit;
  }

  /** True if this replica leads an idle group, and every connected member has the whole log and a healthy disk. */
  get isCalm(): boolean {
    const { node, splits, applier, isCurrent } = this.group;
    if (!isCurrent || !this.holdsAll || node.successor !== 0 || !splits.isOver(applier.applied)) return false;
    if (!this.changes.isEmpty || this.#snapshots?.sender.isBusy === true) return false;
    const { network } = this.#shared;
    const { id, conf, lastIndex } = node;
    const lacks = (member: ReplicaId): boolean =>
      member !== id &&
      (!node.isHeldBy(member, lastIndex) || isUnfit(node.healthOf(member))) &&
      network.connected(nodeOf(member));
    return !conf.electors.some(lacks) && !conf.learners.some(lacks);
  }

  /** True if the Raft core has a `Ready` that can be handled in this turn. */
  get isReady(): boolean {
    return !this.group.isBlocked && this.group.node.hasReady();
  }

  /** Returns whether the role, term or leader has changed since the last call. Logs a change of role or leader. */
  tellRole(): boolean {
    const { role, term, leader } = this.group.node;
    const seen = this.#seen;
    if (seen.role === role && seen.term === term && seen.leader === leader) return false;
    if (seen.role !== role || seen.leader !== leader) {
      const { logger, id: replica } = this.#shared;
      const which = this.group.id === this.#shared.group ? {} : { group: this.group.id };
      logger.info('role', { replica, ...which, role, term, leader: nodeOf(leader) });
    }
    this.#seen = { role, term, leader };
    return true;
  }

  /** @param isAdmitted - If false, the Raft core does not tick. */
  tick(now: number, afterPause: boolean, progress: StorageProgress, takesPart: boolean): void {
    if (!afterPause) this.#health.judge(now, progress.diskFull);
    if (takesPart) this.group.node.tick(afterPause);
    this.changes.tick();
    this.#cutter.tidy(now, progress, false);
  }

  /**
   * Called occasionally while the replica is quiescent. The log can be compacted only after the store has flushed,
   * which may be long after the last write.
   */
  tidy(now: number, progress: StorageProgress): void {
    this.#cutter.tidy(now, progress, true);
  }

  /** Called when the connection to a node has ended. Messages in flight to or from that node are lost. */
  onDisconnected(node: number): void {
    for (const replica of this.#replicasOn(node)) this.group.node.onUnreachable(replica);
    this.#snapshots?.sender.onDisconnected(node);
  }

  /** Called when a node has lost entries that it had acknowledged, so that the leader resets its progress. */
  onForgot(node: number): void {
    for (const replica of this.#replicasOn(node)) this.group.node.onUnreachable(replica, true);
  }

  /**
   * Creates a snapshot and requests compaction of the log, except for the newest entries.
   * @throws EraftError (as a rejection) if the snapshot cannot be created.
   */
  compact(): Promise<SnapshotInfo> {
    return new Promise((resolve, reject) => {
      this.snapshots.make((error, info) => {
        if (info === null) {
          reject(error);
          return;
        }
        this.#cutter.request();
        resolve(info);
      });
    });
  }

  stop(): void {
    if (!this.group.isStopped) this.#cutter.stop();
    this.#snapshots?.stop();
    this.group.stop();
  }

  #replicasOn(node: number): readonly ReplicaId[] {
    const { members } = this.group.circle;
    const found = members.filter((replica) => nodeOf(replica) === node);
    return found.length > 0 ? found : [node];
  }
}
