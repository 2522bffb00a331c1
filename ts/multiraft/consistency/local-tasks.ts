// The member's side of consistency checks. The group's leader can request two tasks: a *digest*, which hashes the local
// replica's state at a given log index, and an *archive*, which saves that state in a file for the operator before the
// replica is rebuilt.
import { type Clock, type Timer, withErrorHandler } from '../../base/clock.js';
import type { Logger } from '../../base/logger.js';
import {
  type ReplicaTaskReport,
  type ReplicaTaskRequest,
  TASK_TEXT_LENGTH_MAX,
  type TaskStatus,
} from '../../proto/control-messages.js';
import type { SnapshotStore } from '../../storage/index.js';
import type { Replica } from '../replica.js';
import type { RequestTags, StorageResponseHandler } from '../request-tags.js';
import type { Scheduler } from '../scheduler.js';

/**
 * After each step of a digest, the node pauses for this multiple of the step's duration. Background digests thus use at
 * most 2% of one core, and of the disk's time, however many shards are being checked.
 */
const PAUSE_FACTOR = { background: 49, urgent: 1 } as const;
/** Limits the pause after a step that was slow for another reason, such as a paused process. */
const PAUSE_MS_MAX = 10_000;
/** A task is dropped if the leader has not repeated its request for this long. */
const ABANDONED_AFTER_MS = 10_000;
/** A digest fails if the replica takes longer than this to reach its index, or the disk to perform one step. */
const WAIT_MS_MAX = 30_000;
const DAMAGED = 'its data is damaged; see eraft events for its repair, and eraft doctor if that is stuck';

export interface LocalTasksOptions {
  readonly snapshots: SnapshotStore;
  readonly tags: RequestTags;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly scheduler: Scheduler;
  readonly sendReport: (node: number, report: ReplicaTaskReport) => void;
  /** Stops the node after a fatal error. */
  readonly fail: (error: unknown) => void;
}

interface Task {
  readonly request: ReplicaTaskRequest;
  readonly leaderNode: number;
  readonly replica: Replica;
  readonly createdAt: number;
  lastRequestAt: number;
  /** Only a digest is `waiting` for its index to be applied, and then `digesting`. */
  state: 'waiting' | 'digesting' | 'archiving' | 'finished';
  report: ReplicaTaskReport;
}

/** Runs at most one task per group. The digests of all groups take turns, one step at a time, on one throttle. */
export class LocalTasks {
  readonly #options: LocalTasksOptions;
  readonly #clock: Clock;
  /** By group, oldest first. */
  readonly #tasks = new Map<number, Task>();
  /** When the step in progress was submitted. */
  #stepStartedAt: number | undefined;
  #pause: { readonly timer: Timer; readonly isBackground: boolean } | undefined;
  #isStopped = false;

  constructor(options: LocalTasksOptions) {
    this.#options = options;
    this.#clock = withErrorHandler(options.clock, options.fail);
  }

  /** Starts the task if it is new, and reports its state to the leader. */
  onRequest(leaderNode: number, request: ReplicaTaskRequest): void {
    const { group, term, id } = request;
    const report = { type: 'replicaTaskReport', group, term, id, status: { kind: 'running' } } as const;
    const replica = this.#options.scheduler.find(group);
    if (replica?.damage.isIntact !== true) {
      const problem = replica ? DAMAGED : 'the node has not created its replica yet';
      this.#options.sendReport(leaderNode, { ...report, status: failed(problem) });
      return;
    }
    let task = this.#tasks.get(group);
    // A delayed request must not replace a later task.
    const order = task === undefined ? 1 : term - task.request.term || id - task.request.id;
    if (order < 0) return;
    const now = this.#clock.now();
    if (task === undefined || order > 0) {
      if (task !== undefined) this.#drop(task);
      task = { request, leaderNode, replica, createdAt: now, lastRequestAt: now, state: 'waiting', report };
      this.#tasks.set(group, task);
      if (request.task === 'archive') this.#archive(task);
      else this.#awaitIndex(task);
    }
    task.lastRequestAt = now;
    this.#options.sendReport(leaderNode, task.report);
  }

  tick(now: number): void {
    const isDiskStalled = now - (this.#stepStartedAt ?? now) > WAIT_MS_MAX;
    for (const task of this.#tasks.values()) {
      if (task.replica.isStopped || now - task.lastRequestAt > ABANDONED_AFTER_MS) this.#drop(task);
      // `StoreRepair` may have discarded the store earlier in this tick, and with it the digests in progress.
      else if (task.state !== 'archiving' && !task.replica.damage.isIntact) this.#finish(task, failed(DAMAGED));
      else if (task.state === 'waiting' && now - task.createdAt > WAIT_MS_MAX)
        this.#finish(task, failed('the replica is too far behind'));
      else if (task.state === 'digesting' && isDiskStalled) this.#finish(task, failed('the disk is not responding'));
    }
  }

  /** Does not call the storage engine, which may have failed. Closing it releases the RocksDB snapshots. */
  stop(): void {
    this.#isStopped = true;
    this.#pause?.timer.cancel();
    this.#tasks.clear();
  }

  #archive(task: Task): void {
    task.state = 'archiving';
    const tag = this.#options.tags.register((...response) => {
      if (this.#isStopped) return;
      const status = statusOf(task, ...response);
      this.#finish(task, status);
      if (status.kind === 'archived') void this.#pruneArchives(task.request.group, status.path);
    });
    this.#options.snapshots.archive(task.request.group, tag);
  }

  async #pruneArchives(group: number, newPath: string): Promise<void> {
    const { snapshots, logger } = this.#options;
    try {
      for await (const archive of snapshots.pruneArchives?.(newPath) ?? [])
        logger.warn("deleted an archive; only a shard's first and its two latest are kept", { group, archive });
    } catch (error) {
      logger.warn('cannot delete old archives; delete them by hand', { group, error: String(error) });
    }
  }

  // SAFETY: digests of different log indexes must never be compared.
  // Claim:   a reported digest describes the state after exactly the entry at `index`.
  // Why:     `startDigest` returns the applied index that is stored in the RocksDB snapshot which it has pinned. If the
  //          replica has passed the index, it reports a problem instead of a digest.
  // Tested:  test/sim/scenarios/consistency.test.ts; the simulator's NoFalseDivergence invariant.
  #awaitIndex(task: Task): void {
    const { group, index, isUrgent } = task.request;
    // The applier stops only for the duration of the callback.
    task.replica.stopApplyingAt(index, () => {
      task.state = 'digesting';
      if (this.#options.snapshots.startDigest(group) !== index) {
        this.#finish(task, failed('the replica was catching up, and skipped the index of the check'));
        return;
      }
      if (isUrgent && this.#pause?.isBackground) this.#endPause();
      else this.#startStep();
    });
    this.#options.scheduler.scheduleQuietly(task.replica);
  }

  /** Advances the oldest urgent digest, or else the oldest one, so that few RocksDB snapshots stay pinned for long. */
  #startStep(): void {
    if (this.#stepStartedAt !== undefined || this.#pause !== undefined) return;
    const digesting = [...this.#tasks.values()].filter(({ state }) => state === 'digesting');
    const task = digesting.find(({ request }) => request.isUrgent) ?? digesting[0];
    if (task === undefined) return;
    const startedAt = this.#clock.now();
    this.#stepStartedAt = startedAt;
    const tag = this.#options.tags.register((error, bytes, start, end) => {
      if (this.#isStopped) return;
      this.#stepStartedAt = undefined;
      // Only the last step has a payload. An overloaded engine has not started the step, so the digest is still valid.
      const isFinished = error === undefined ? end > start : error.code !== 'ERAFT_OVERLOADED';
      if (isFinished) this.#finish(task, statusOf(task, error, bytes, start, end));
      this.#beginPause(this.#clock.now() - startedAt);
    });
    this.#options.snapshots.advanceDigest(task.request.group, tag);
  }

  #beginPause(stepMs: number): void {
    const isBackground = ![...this.#tasks.values()].some(
      ({ state, request }) => state === 'digesting' && request.isUrgent,
    );
    const pauseMs = Math.min(stepMs * PAUSE_FACTOR[isBackground ? 'background' : 'urgent'], PAUSE_MS_MAX);
    this.#pause = { timer: this.#clock.after(pauseMs, () => this.#endPause()), isBackground };
  }

  #endPause(): void {
    this.#pause?.timer.cancel();
    this.#pause = undefined;
    this.#startStep();
  }

  #finish(task: Task, status: TaskStatus): void {
    if (task.state === 'finished') return;
    this.#release(task);
    task.report = { ...task.report, status };
    this.#options.sendReport(task.leaderNode, task.report);
  }

  #drop(task: Task): void {
    this.#release(task);
    this.#tasks.delete(task.request.group);
  }

  #release(task: Task): void {
    if (task.state === 'waiting') {
      task.replica.cancelApplyStop();
      if (!task.replica.isStopped) this.#options.scheduler.scheduleQuietly(task.replica);
    } else if (task.state === 'digesting') this.#options.snapshots.stopDigest(task.request.group);
    task.state = 'finished';
  }
}

/** Converts a storage response whose payload is text. */
function statusOf({ request }: Task, ...[error, bytes, start, end]: Parameters<StorageResponseHandler>): TaskStatus {
  if (error !== undefined) return failed(error.message);
  const text = Buffer.from(bytes.subarray(start, end)).toString().slice(0, TASK_TEXT_LENGTH_MAX);
  return request.task === 'digest' ? { kind: 'digested', digest: text } : { kind: 'archived', path: text };
}

function failed(problem: string): TaskStatus {
  return { kind: 'failed', problem: problem.slice(0, TASK_TEXT_LENGTH_MAX) };
}
