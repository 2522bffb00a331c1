import { nodeOf } from '../proto/replica-ids.js';
import type { ReplicaId } from '../raft/messages.js';
import type { GroupRecovery, Progress } from '../storage/index.js';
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

/** What a host gives each of its groups. */
export interface Shared<W> extends HostOptions, Commons {
  readonly tags: Tags;
  readonly outbox: Outbox;
  readonly buffers: Buffers;
  /** The highest feature level that another node understands; 0: it is away. */
  readonly levelMaxOf: (node: number) => number;
  /** This group has something to do. */
  readonly touch: (hosted: Hosted<W>) => void;
  /** It takes part in the turn that is under way, or in the next one, whenever that comes. */
  readonly join: (hosted: Hosted<W>) => void;
  /** It gets a turn, but for nothing that would end its rest. */
  readonly visit: (hosted: Hosted<W>) => void;
  /** Something was given to the network outside of a turn. */
  readonly sent: () => void;
  readonly fail: (error: unknown) => void;
}

/** A group as it is when its host begins with it. */
export interface Beginning {
  readonly id: number;
  readonly recovery: GroupRecovery;
  readonly membership: Members;
  /** The membership has changed, which corrected the uids of these replicas. */
  readonly onConf: (corrected: readonly ReplicaId[]) => void;
  /** What to note of the members with a snapshot whose membership is `conf`. */
  readonly noting: (conf: Uint8Array) => Uint8Array;
  /** The disk holds these bytes of `noting`, as of `index`. */
  readonly onNoted: (index: number, conf: Uint8Array) => void;
}

export interface RecordCounts {
  readonly committed: number;
  readonly applied: number;
}

const NOTHING_KEPT = { keepsLogFrom: Number.POSITIVE_INFINITY, logTimes: 1 } as const;

/** One group on this node: its Raft, and what a host does for it besides. */
export class Hosted<W> {
  readonly group: Group<W>;
  readonly changes = new Changes();
  readonly #makeSnapshots: () => Snapshots;
  /** null: there was nothing to do about any, as in most groups. */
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
        // No spread: V8 would give the options of each group a shape of their own, and look up every field by its name.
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
        machine: storage.machine,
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

  /** Why nobody can be in this term; null: somebody can. */
  objectionToTerm(term: number): string | null {
    if (this.#terms.admits(term)) return null;
    return `term ${term}, when this replica is in ${this.group.node.term}: no cluster has had so many elections`;
  }

  /** Has the storage done anything that it waits for? */
  isConcerned({ durable, applyRuns }: Progress): boolean {
    const { isBlocked, unconfirmed, applier } = this.group;
    return isBlocked || unconfirmed.waitsFor(durable) || applier.hasNews(applyRuns);
  }

  /** What the storage has done meanwhile. */
  onProgress({ durable, diskFull, applyRuns }: Progress): void {
    this.group.durable(durable);
    this.#health.onProgress(diskFull);
    if (this.group.applier.progress(applyRuns)) this.group.node.onApplied(this.group.applier.applied);
  }

  /** Goes on with its snapshots: once per turn. */
  advance(): void {
    this.#snapshots?.advance();
  }

  /** Hands committed entries to the state machine. */
  apply(): void {
    const { applier, node } = this.group;
    if (applier.run(this.#wantsResults)) node.onApplied(applier.applied);
    this.#listener?.onApplied();
    this.group.reader?.(applier.applied);
  }

  /** See `isUnfit` in disk-health.ts. */
  get isUnfit(): boolean {
    return this.#health.isUnfit;
  }

  /** Since it has come to this process. */
  get records(): RecordCounts {
    const { node, applier } = this.group;
    return {
      committed: node.commit - this.#recordsBefore.committed,
      applied: applier.applied - this.#recordsBefore.applied,
    };
  }

  /** How far a snapshot is that it gets, for the operator; '': it gets none. */
  get remark(): string {
    const remark = this.#snapshots?.receiver.remark ?? '';
    return remark === '' || this.group.id === this.#shared.group ? remark : `shard ${this.group.id}: ${remark}`;
  }

  /** Is all that its log holds committed, applied and on this disk, with nothing on its way? */
  get holdsAll(): boolean {
    const { node, applier, unconfirmed, proposals } = this.group;
    const { lastIndex, commit, durableIndex } = node;
    const isDone = commit === lastIndex && durableIndex === lastIndex && applier.applied === lastIndex;
    return isDone && unconfirmed.isEmpty && proposals.isEmpty && !node.hasReady() && !this.isUnfit;
  }

  /** Does this replica lead a group that has nothing to do, and whose members that can be reached have all of its log? */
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

  /** Can it do more in this turn? */
  get isReady(): boolean {
    return !this.group.isBlocked && this.group.node.hasReady();
  }

  /** Returns whether role, term or leader are no longer what they were. */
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

  /** @param takesPart - false: time does not pass for it */
  tick(now: number, afterPause: boolean, progress: Progress, takesPart: boolean): void {
    if (!afterPause) this.#health.judge(now, progress.diskFull);
    if (takesPart) this.group.node.tick(afterPause);
    this.changes.tick();
    this.#cutter.tidy(now, progress, false);
  }

  /** Now and then, while it rests: its log can be cut only when the store has flushed, and that may be much later. */
  tidy(now: number, progress: Progress): void {
    this.#cutter.tidy(now, progress, true);
  }

  /** What was on its way to or from a node is lost. */
  onDisconnected(node: number): void {
    for (const replica of this.#replicasOn(node)) this.group.node.onUnreachable(replica);
    this.#snapshots?.sender.onDisconnected(node);
  }

  /** That node has lost part of what it had acknowledged. */
  onForgot(node: number): void {
    for (const replica of this.#replicasOn(node)) this.group.node.onUnreachable(replica, true);
  }

  /** Has a snapshot made, and the log cut but for its newest part. @throws EraftError (rejects) what was in the way */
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
