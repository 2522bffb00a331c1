import { DEBUG_ASSERTIONS, invariant } from '../../base/invariant.js';
import type { KvStateMachine } from '../../storage/index.js';
import type { CoalescingTimer } from '../coalescing-timer.js';
import type { NodeLimits } from '../options.js';

const PENDING_BATCHES_MAX = 2; // Apply batches submitted to the apply thread: one running and one queued.
// Proposals are delayed while more than this many entries await their results from the apply thread.
const EXECUTION_LAG_MAX = 4;
/**
 * Each apply batch also writes its group's state and sessions, and the more groups share the load, the fewer commands
 * share that cost. The delay is therefore one `applyIdleMs` per this many busy groups, up to `DELAY_FACTOR_MAX`.
 */
const GROUPS_PER_DELAY = 8;
const DELAY_FACTOR_MAX = 4;

/**
 * Decides when a replica's committed entries reach the state machine. The storage engine executes and applies them
 * either synchronously or on its background apply thread.
 *
 * Execution is cheap, so it happens at once if a client waits for the results. Applying is most of the cost of a write,
 * so it is deferred to form large batches, which halve that cost. If no client waits, as on a follower, execution is
 * deferred too.
 *
 * The division of work: this class holds the *policy* of one group, that is, up to which index to execute or apply, and
 * when. Only this side knows the commit index, the waiting clients and the timers. native/core/src/engine/apply.rs
 * holds the *mechanism* for all groups: it picks the thread, keeps log order and retries failed writes.
 *
 * Only committed and locally durable entries may be applied (safety rule 4, docs/internals/safety-rules.md). The Raft
 * core enforces that: `target` never exceeds the `applyUpTo` of its latest `Ready`.
 */
export class Applier {
  readonly #stateMachine: KvStateMachine;
  readonly #groupId: number;
  readonly #limits: NodeLimits;
  /** Requests another processing pass of the replica, which calls `run`. */
  readonly #scheduleReplica: () => void;
  readonly #pendingBatches: number[] = []; // the last index of each unfinished apply batch
  #targetIndex: number;
  #submittedForExecution: number; // the last index submitted for execution
  #submittedForApply: number; // the last index submitted to be applied
  #applied: number;
  #awaitedResultIndex = 0; // The last entry whose results are awaited from the apply thread, or zero if there is none.
  #lastApplyCount = -1; // the `applyCount` at the last `pollProgress`
  #unappliedBytes = 0;
  /** True if the next apply must not be deferred any longer: the timer has fired, or `requestApply` was called. */
  #applyDue = false;
  /** True after `requestApply`. The storage engine then starts the write at once, not together with other groups. */
  #isUrgent = false;
  #paused = false;
  #hasLostState = false;
  /** See `stopAt`. */
  #stop: { readonly index: number; readonly onReached: () => void } | undefined;
  readonly #timer: CoalescingTimer;
  readonly #onTimer = (): void => {
    this.#applyDue = true;
    this.#scheduleReplica();
  };

  constructor(
    stateMachine: KvStateMachine,
    groupId: number,
    applied: number,
    limits: NodeLimits,
    scheduleReplica: () => void,
    timer: CoalescingTimer,
  ) {
    this.#timer = timer;
    this.#stateMachine = stateMachine;
    this.#groupId = groupId;
    this.#limits = limits;
    this.#scheduleReplica = scheduleReplica;
    this.#targetIndex = applied;
    this.#submittedForExecution = applied;
    this.#submittedForApply = applied;
    this.#applied = applied;
  }

  /** The last index that is written to the store, and thus visible to reads. */
  get applied(): number {
    return this.#applied;
  }

  /** The last executed index. Undefined while the apply thread may be advancing it. */
  get executed(): number | undefined {
    return this.awaitsStorage ? undefined : this.#submittedForExecution;
  }

  /** The highest index that the Raft core allows to be applied. */
  get target(): number {
    return this.#targetIndex;
  }

  get isPaused(): boolean {
    return this.#paused;
  }

  /** The number of apply batches that the storage engine has not finished. */
  get pendingBatches(): number {
    return this.#pendingBatches.length;
  }

  /** True while the storage engine is executing or applying entries of this replica. */
  get awaitsStorage(): boolean {
    return this.#pendingBatches.length > 0 || this.#awaitedResultIndex !== 0;
  }

  /** True if nothing more can be submitted now. */
  get hasNothingToSubmit(): boolean {
    const limit = Math.min(this.#targetIndex, this.#stop?.index ?? this.#targetIndex);
    return this.#paused || this.#submittedForApply >= limit || this.#pendingBatches.length >= PENDING_BATCHES_MAX;
  }

  /**
   * True if execution lags so much that new client commands should be delayed. Delayed commands are packed into fewer
   * log entries. The work per entry is limited, so this bounds the execution backlog.
   */
  get isBehind(): boolean {
    return this.#pollExecution() > EXECUTION_LAG_MAX;
  }

  /** Returns the number of entries whose results are still awaited from the apply thread. */
  #pollExecution(): number {
    if (this.#awaitedResultIndex === 0) return 0;
    const lag = this.#awaitedResultIndex - this.#stateMachine.executedIndex(this.#groupId);
    if (lag <= 0) this.#awaitedResultIndex = 0;
    return lag;
  }

  /** Allows entries up to `target` to be applied. `bytes` is the size of the entries appended since the last call. */
  allowUpTo(target: number, bytes: number): void {
    if (target > this.#targetIndex) this.#targetIndex = target;
    this.#unappliedBytes += bytes;
  }

  /** Stops submitting work, because a snapshot is about to replace the state machine. */
  pause(): void {
    this.#paused = true;
  }

  /** Resumes after a snapshot installation that failed without changing the state machine. */
  resume(): void {
    this.#paused = this.#hasLostState;
  }

  /** Applies nothing until `resetTo`, because the state machine is empty. */
  onStateLost(): void {
    this.resetTo(0);
    this.#paused = true;
    this.#hasLostState = true;
  }

  /** Resumes after a snapshot at `index` has replaced the state machine. */
  resetTo(index: number): void {
    this.#hasLostState = false;
    this.#paused = false;
    this.#applyDue = false;
    this.#unappliedBytes = 0;
    this.#pendingBatches.length = 0;
    this.#awaitedResultIndex = 0;
    this.#targetIndex = index;
    this.#submittedForExecution = index;
    this.#submittedForApply = index;
    this.#applied = index;
  }

  /**
   * Makes `run` call `onReached` once `index` is applied, before it submits any later entry. The store is then exactly
   * at `index`, unless a later entry had been submitted before this call, or a snapshot has skipped the index. Replaces
   * any earlier stop.
   */
  stopAt(index: number, onReached: () => void): void {
    this.#stop = { index, onReached };
  }

  cancelStop(): void {
    this.#stop = undefined;
  }

  /** Makes the next `run` apply without delay, because a request needs the entries to be in the store. */
  requestApply(): void {
    this.#applyDue = true;
    this.#isUrgent = true;
  }

  /**
   * Executes the entries whose results are needed, and applies entries if that is due. Returns true if the applied
   * index has advanced synchronously.
   *
   * @param wantsResults - Returns whether a client waits for the results of entries in (from, to].
   */
  run(wantsResults: (from: number, to: number) => boolean): boolean {
    if (this.#paused) return false;
    const stop = this.#stop;
    if (stop !== undefined && (this.#applied >= stop.index || this.#submittedForExecution > stop.index)) {
      this.#stop = undefined;
      stop.onReached();
    } else if (stop !== undefined && this.#targetIndex >= stop.index) return this.#runToStop(stop.index, wantsResults);
    if (this.#submittedForApply >= this.#targetIndex) {
      this.#applyDue = false;
      this.#isUrgent = false;
      return false;
    }
    const needsResults = wantsResults(this.#submittedForExecution, this.#targetIndex);
    const due = this.#applyDue || this.#unappliedBytes >= this.#limits.applyLagBytesMax;
    if (due && this.#pendingBatches.length < PENDING_BATCHES_MAX) return this.#apply(this.#targetIndex, needsResults);
    if (needsResults) {
      // `execute` returns false if it has queued the work for the apply thread.
      if (!this.#stateMachine.execute(this.#groupId, this.#targetIndex)) this.#awaitedResultIndex = this.#targetIndex;
      this.#submittedForExecution = this.#targetIndex;
    }
    if (!due) this.#timer.schedule(this.#onTimer, this.#delayMs());
    return false;
  }

  /** The longest wait for an apply. The groups for which the timer last fired count as busy. */
  #delayMs(): number {
    const factor = Math.floor(this.#timer.lastBatchSize / GROUPS_PER_DELAY);
    return this.#limits.applyIdleMs * Math.min(Math.max(1, factor), DELAY_FACTOR_MAX);
  }

  /** Applies the entries up to `index` without delay, because all later ones wait for that. */
  #runToStop(index: number, wantsResults: (from: number, to: number) => boolean): boolean {
    if (this.hasNothingToSubmit) return false;
    this.requestApply();
    const isApplied = this.#apply(index, wantsResults(this.#submittedForExecution, index));
    this.requestApply(); // a request may have asked for the later entries too
    if (isApplied) this.run(wantsResults);
    return isApplied;
  }

  #apply(to: number, needsResults: boolean): boolean {
    if (DEBUG_ASSERTIONS)
      invariant(
        !this.#paused && this.#submittedForExecution <= to && to <= this.#targetIndex,
        'an apply must continue in log order, and stay within the allowed entries: executed, to, target',
        this.#submittedForExecution,
        to,
        this.#targetIndex,
      );
    this.#submittedForExecution = to;
    this.#submittedForApply = to;
    this.#unappliedBytes = 0;
    this.#applyDue = false;
    const isAppliedSynchronously = this.#stateMachine.apply(this.#groupId, to, needsResults, this.#isUrgent);
    this.#isUrgent = false;
    if (isAppliedSynchronously) this.#applied = to;
    else {
      this.#pendingBatches.push(to);
      if (needsResults) this.#awaitedResultIndex = to;
    }
    return isAppliedSynchronously;
  }

  /**
   * Returns whether the apply thread may have made progress for this replica.
   * @param applyCount - The number of writes to the store so far, over all groups.
   */
  mayHaveProgressed(applyCount: number): boolean {
    return this.#awaitedResultIndex !== 0 || (this.#pendingBatches.length > 0 && applyCount !== this.#lastApplyCount);
  }

  /** Reads the executed and applied indexes from the storage engine. Returns whether the applied index has advanced. */
  pollProgress(applyCount: number): boolean {
    this.#pollExecution();
    // With no batch of its own pending, a paused replica must not read the applied index: the storage engine may
    // already report that of the snapshot being installed.
    if (this.#paused && this.#pendingBatches.length === 0) return false;
    if (applyCount === this.#lastApplyCount) return false;
    this.#lastApplyCount = applyCount;
    const applied = this.#stateMachine.appliedIndex(this.#groupId);
    while ((this.#pendingBatches[0] ?? Number.POSITIVE_INFINITY) <= applied) this.#pendingBatches.shift();
    if (applied <= this.#applied) return false;
    if (DEBUG_ASSERTIONS)
      invariant(
        applied <= this.#submittedForExecution,
        'the store must apply only the submitted entries: applied, submitted',
        applied,
        this.#submittedForExecution,
      );
    this.#applied = applied;
    return true;
  }

  stop(): void {
    this.#timer.cancel(this.#onTimer);
  }
}
