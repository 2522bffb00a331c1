// The leader's side of consistency checks: the steps of checking a group, and of rebuilding one of its replicas. The
// steps are generators. Each `yield` waits for the next tick or client poll, so a procedure reads in the order of its
// steps, and ends at once when it is dropped.
import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import type { Logger } from '../../base/logger.js';
import { NO_VERDICT, type ShardCheck } from '../../proto/consistency.js';
import type { ReplicaTaskReport, ReplicaTaskRequest, TaskStatus } from '../../proto/control-messages.js';
import type { StoredRebuild } from '../../proto/group-conf.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { RequestedChange } from '../membership/changes.js';
import type { Replica } from '../replica.js';
import { replicaOnNode } from '../shards/shard-members.js';
import { nextVerdict, outcomeOf } from './verdict.js';

/** How often a request to a member is repeated. The member keeps working only while requests arrive. */
const POLL_MS = 500;
/** The leader gives up on a member that has not responded for this long. */
const SILENCE_MS_MAX = 5_000;
/** A rebuild is cancelled if the group commits nothing for this long without the replica that is being rebuilt. */
const COMMIT_WAIT_MS_MAX = 2_000;

export type Steps<Result> = Generator<void, Result, void>;

export interface ProcedureOptions {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly unixMs: () => number;
  /** Always true for this node. */
  readonly isConnected: (node: number) => boolean;
  readonly sendRequest: (node: number, request: ReplicaTaskRequest) => void;
  /** Returns a number that is higher than all earlier ones. */
  readonly nextTaskId: () => number;
}

/** The leader's view of the task on one member. */
interface RemoteTask {
  readonly member: ReplicaId;
  lastReportAt: number;
  status: TaskStatus;
}

/** One check or rebuild. The caller must drop it when the replica is no longer the leader of the same term. */
export class Procedure {
  /** The file in which a rebuild has kept the member's old data. */
  archive: string | undefined;
  readonly #options: ProcedureOptions;
  readonly #replica: Replica;
  readonly #isUrgent: boolean;
  #taskId = 0;
  #tasks: readonly RemoteTask[] = [];

  constructor(options: ProcedureOptions, replica: Replica, isUrgent: boolean) {
    this.#options = options;
    this.#replica = replica;
    this.#isUrgent = isUrgent;
  }

  get hasRunningTasks(): boolean {
    return this.#tasks.some(isRunning);
  }

  onReport(node: number, { term, id, status }: ReplicaTaskReport): void {
    const task = this.#tasks.find(({ member }) => nodeOf(member) === node);
    if (task === undefined || !isRunning(task) || id !== this.#taskId || term !== this.#replica.term) return;
    task.lastReportAt = this.#options.clock.now();
    task.status = status;
  }

  /** Compares all members, and records the verdict in the group's configuration. */
  *check(): Steps<ShardCheck> {
    for (;;) {
      while (!this.#replica.isEstablishedLeader) yield;
      const check = yield* this.#tryCheck();
      if (check !== undefined) return check;
      yield;
    }
  }

  // SAFETY: the group may split or change its members between a comparison and its verdict.
  // Claim:   a verdict applies to the members and the keys that were compared, so no split lets diverged data escape
  //          it.
  // Why:     the verdict is proposed only if no split or configuration has followed the start of the comparison.
  //          Otherwise the check starts again. A later split copies the verdict to the child (`childConf`). The child
  //          of an earlier split has inherited the time of the previous check, so its own check is due as the parent's
  //          was.
  // Tested:  test/sim/scenarios/consistency.test.ts
  /** Returns undefined if the group has changed during the check. */
  *#tryCheck(): Steps<ShardCheck | undefined> {
    const replica = this.#replica;
    const { conf, confIndex, groupId: shard } = replica;
    // No member can have applied more than the leader's log, and the request arrives before any later entry. So each
    // member can still stop at this index, and the check needs no log entry.
    const { lastIndex: index, latestConf: raftConf } = replica;
    const isCurrent = (): boolean => replica.confIndex === confIndex && !replica.hasSplitAfter(index);
    const startedAtMs = Math.max(0, Math.floor(this.#options.unixMs()));
    // While a replica is being replaced, its node has two members. Only the newer one is compared.
    const members = [...new Set([...conf.members.keys()].map((id) => replicaOnNode(conf, nodeOf(id))))];
    const tasks = yield* this.#runTasks('digest', members, index, isCurrent);
    if (!isCurrent()) return undefined;
    const digests = new Map(
      tasks.map(({ member, status }) => [member, status.kind === 'digested' ? status.digest : undefined]),
    );
    const verdict = nextVerdict(conf.verdict ?? NO_VERDICT, { digests, conf: raftConf, startedAtMs });
    const replicas = tasks.map(({ member, status }) => ({
      node: nodeOf(member),
      ...(status.kind === 'digested' ? { digest: status.digest } : { problem: problemOf(status) }),
    }));
    const outcome = outcomeOf(verdict, /* isComplete */ ![...digests.values()].includes(undefined));
    const check = { shard, outcome, index, diverged: verdict.diverged.map(nodeOf), replicas };
    const level = ({ consistent: 'debug', incomplete: 'warn', diverged: 'error', disputed: 'error' } as const)[outcome];
    this.#options.logger[level]('compared the replicas of a shard', { ...check });
    return (yield* this.#commitChange({ type: 'verdict', verdict }, isCurrent)) ? check : undefined;
  }

  /** Commits the change, unless the configuration already has it. Returns false if the group has changed first. */
  *#commitChange(change: RequestedChange, isCurrent: () => boolean): Steps<boolean> {
    let isRecorded: boolean | undefined;
    let isWanted = true;
    const done = (outcome: unknown): void => {
      isRecorded = !EraftError.is(outcome);
    };
    this.#replica.changes.request(change, () => isWanted && isCurrent(), done);
    this.#replica.schedule();
    try {
      while (isRecorded === undefined && isCurrent()) yield;
    } finally {
      isWanted = false;
    }
    // The verdict is broadcast once it is applied. Wait for that, so that the status agrees with the check's result.
    const { confIndex } = this.#replica;
    while (this.#replica.appliedIndex < confIndex) {
      this.#replica.applyNow();
      yield;
    }
    return isRecorded === true;
  }

  // SAFETY: a rebuild copies the leader's data, so it could give wrong data a quorum.
  // Claim:   the source is the node that the operator named, or a leader whose data another replica has just confirmed.
  // Why:     the rebuild starts with a check, and every new leader starts it again, with the same `from`.
  // Tested:  test/sim/scenarios/consistency.test.ts
  /**
   * Checks the group, keeps the data of the replica on `node` in a file, replaces it with a snapshot of the leader's,
   * and checks the group again. Only that check returns the replica to service. A replica that has not diverged is left
   * as it is. The request stays in the configuration until it succeeds, so that `ConsistencyChecker` repeats it.
   *
   * @param from - The node whose data the operator trusts, although no other replica may confirm it. It must lead.
   *   Such a request survives a leader change, but is not repeated after an error.
   * @throws EraftError
   */
  *rebuild(node: number, from: number | undefined): Steps<ShardCheck> {
    const change = rebuildChange(this.#replica, node, from);
    const store = (rebuild: StoredRebuild | undefined) => this.#commitChange({ ...change, rebuild }, () => true);
    this.archive = change.rebuild.archive;
    yield* store(change.rebuild);
    try {
      const check = yield* this.#attemptRebuild(change.replica, from);
      yield* store(undefined);
      return check;
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      if (from === undefined && !this.#replica.damage.noticeOf(change.replica)?.hasConflict)
        throw new EraftError(error.code, `${error.message}. The cluster will try again`);
      // After an error, the operator may decide to trust another node. A retry would then overwrite that node's data.
      // With `hasConflict`, the member has committed entries that the leader lacks. Only the operator can resolve that,
      // so a retry would be useless.
      yield* store(undefined);
      throw error;
    }
  }

  *#attemptRebuild(member: ReplicaId, from: number | undefined): Steps<ShardCheck> {
    const shard = this.#replica.groupId;
    const node = nodeOf(member);
    const leader = nodeOf(this.#replica.replicaId);
    const check = yield* this.check();
    // A leader that this check has found diverged transfers its leadership, and the next leader starts again.
    while (this.#replica.isQuarantined) yield;
    const isSuspect = check.outcome === 'disputed' || check.diverged.includes(node);
    if (isSuspect && from !== undefined && from !== leader) {
      // If the transfer succeeds, this procedure is dropped, and the trusted node starts again.
      const trusted = replicaOnNode(this.#replica.conf, from);
      if (trusted !== 0 && !check.diverged.includes(from)) this.#replica.transferLeadership(trusted);
      this.#replica.schedule();
      while (this.#replica.transferee !== 0) yield;
      throw rebuildError(shard, node, `the trusted node ${from} cannot take over the leadership. Run eraft doctor`);
    }
    // In a dispute, a damaged store is not replaced without `from` either. Waiting would block all other requests.
    if (isSuspect && from === undefined && !isConfirmed(check, leader))
      throw rebuildError(
        shard,
        node,
        `the other replicas do not confirm the data of the leader, node ${leader}. Start the nodes that are down. If that does not help, make the node that you trust the leader, and name it with --from`,
      );
    if (this.#replica.damage.noticeOf(member) !== undefined) return yield* this.#awaitStoreRepair(member);
    if (!isSuspect) return check;
    if (this.archive === undefined) {
      const [task] = yield* this.#runTasks('archive', [member], /* index */ 0, () => true);
      if (task?.status.kind !== 'archived')
        throw rebuildError(shard, node, `its old data cannot be kept: ${problemOf(task?.status)}`);
      this.archive = task.status.path;
      yield* this.#commitChange(
        { type: 'rebuild', replica: member, rebuild: { from, archive: this.archive } },
        () => true,
      );
    }
    this.#options.logger.warn('rebuilding a replica', { group: shard, peer: node, archive: this.archive });
    yield* this.#replaceState(member);
    return yield* this.check();
  }

  /** A node replaces its damaged store by itself. */
  *#awaitStoreRepair(member: ReplicaId): Steps<ShardCheck> {
    const { damage, groupId: shard } = this.#replica;
    const node = nodeOf(member);
    for (let notice = damage.noticeOf(member); notice !== undefined; notice = damage.noticeOf(member)) {
      if (notice.hasConflict)
        throw rebuildError(shard, node, 'that node may hold the only copy of lost writes. Run eraft doctor');
      yield;
    }
    // The notices also end if the node stops.
    const check = yield* this.check();
    if (check.replicas.some((replica) => replica.node === node && replica.digest !== undefined)) return check;
    throw rebuildError(shard, node, 'the node has not finished replacing its store. Start it, and repeat this request');
  }

  /** Sends the member a snapshot, and waits until it is installed. The member acknowledges no entries until then. */
  *#replaceState(member: ReplicaId): Steps<void> {
    const { clock, isConnected } = this.#options;
    const { groupId: shard } = this.#replica;
    const node = nodeOf(member);
    const noQuorum = (): EraftError =>
      rebuildError(shard, node, 'the shard has no quorum without it. Start the other nodes of the shard, or add one');
    if (this.#replica.latestConf.voteResult((id) => id !== member && isConnected(nodeOf(id))) !== 'won')
      throw noQuorum();
    while (!this.#replica.forceSnapshot(member)) yield;
    try {
      const index = this.#replica.forcedSnapshotIndex(member);
      let lastProgress = { commit: this.#replica.commitIndex, at: clock.now() };
      while (!this.#replica.hasAcknowledged(member, index)) {
        if (this.#replica.commitIndex > lastProgress.commit || this.#replica.commitIndex === this.#replica.lastIndex)
          lastProgress = { commit: this.#replica.commitIndex, at: clock.now() };
        if (clock.now() - lastProgress.at > COMMIT_WAIT_MS_MAX) throw noQuorum();
        if (!isConnected(node) || this.#replica.forcedSnapshotIndex(member) !== index)
          throw rebuildError(shard, node, 'the node has disconnected or left the shard');
        yield;
      }
    } finally {
      this.#replica.cancelForcedSnapshot(member);
    }
  }

  /** Runs a task on each member, and returns when all have finished or `isWanted` returns false. */
  *#runTasks(
    task: ReplicaTaskRequest['task'],
    members: readonly ReplicaId[],
    index: number,
    isWanted: () => boolean,
  ): Steps<readonly RemoteTask[]> {
    const { clock, isConnected, sendRequest, nextTaskId } = this.#options;
    const { groupId: group, term } = this.#replica;
    const id = nextTaskId();
    const request = { type: 'replicaTask', group, term, id, task, index, isUrgent: this.#isUrgent } as const;
    this.#taskId = id;
    this.#tasks = members.map((member) => ({
      member,
      lastReportAt: clock.now(),
      status: isConnected(nodeOf(member))
        ? { kind: 'running' }
        : { kind: 'failed', problem: 'the node is unreachable' },
    }));
    for (let nextPollAt = clock.now(); isWanted() && this.#tasks.some(isRunning); yield) {
      const now = clock.now();
      if (now < nextPollAt) continue;
      nextPollAt = now + POLL_MS;
      for (const remote of this.#tasks.filter(isRunning)) {
        if (now - remote.lastReportAt > SILENCE_MS_MAX)
          remote.status = { kind: 'failed', problem: 'the node does not respond' };
        else sendRequest(nodeOf(remote.member), request);
      }
    }
    return this.#tasks;
  }
}

function isRunning({ status }: RemoteTask): boolean {
  return status.kind === 'running';
}

function problemOf(status: TaskStatus | undefined): string {
  return status?.kind === 'failed' ? status.problem : 'the task has not finished';
}

/** Returns whether the shard is undisputed, and another replica in service has reported the same digest as `node`. */
function isConfirmed({ outcome, diverged, replicas }: ShardCheck, node: number): boolean {
  const digest = replicas.find((replica) => replica.node === node)?.digest;
  if (outcome === 'disputed' || digest === undefined) return false;
  return replicas.some((other) => other.node !== node && other.digest === digest && !diverged.includes(other.node));
}

/**
 * Returns the change that stores an operator's rebuild.
 *
 * @throws EraftError if the request is invalid.
 */
export function rebuildChange({ conf, groupId, replicaId }: Replica, node: number, from: number | undefined) {
  const replica = replicaOnNode(conf, node);
  const leader = nodeOf(replicaId);
  const stored = conf.members.get(replica)?.rebuild;
  const refusal = (reason: string) => new EraftError('ERAFT_BAD_REQUEST', reason);
  if (replica === 0) throw refusal(`node ${node} has no replica of shard ${groupId}`);
  if (from === node) throw refusal('a replica cannot be rebuilt from itself');
  if (![undefined, leader, stored?.from].includes(from))
    throw refusal(`node ${leader} leads shard ${groupId}. Make node ${from} the leader, and try again`);
  return { type: 'rebuild', replica, rebuild: { from, archive: stored?.archive } } as const;
}

/** The code is not retryable, because the leader repeats the rebuild itself, with longer delays than a client. */
export function rebuildError(shard: number, node: number, reason: string): EraftError {
  const message = `cannot rebuild shard ${shard} on node ${node} now: ${reason}`;
  return new EraftError('ERAFT_BAD_REQUEST', message);
}
