import type { StateMachine } from '../../storage/index.js';
import type { ReplicaLimits } from '../options.js';
import type { Tide } from '../tide.js';

const RUNS_MAX = 2; // Apply batches submitted to the apply thread: one running and one queued.
const BEHIND_MAX = 4; // Proposals are delayed while the apply thread owes the results of more than this many entries.

/**
 * Decides when committed entries are executed (in memory) and when they are applied (written to RocksDB).
 *
 * Execution is cheap, so it happens at once if a client waits for the results. Applying is most of the cost of a write,
 * and large batches halve that cost, so it is deferred. If no client waits, as on a follower, execution is deferred
 * too.
 *
 * The Raft core enforces safety rule 4 (applied ≤ min(commit, local durable index)): `target` never exceeds what a
 * `Ready` has allowed.
 */
export class Applier {
  readonly #machine: StateMachine;
  readonly #group: number;
  readonly #limits: ReplicaLimits;
  readonly #wake: () => void;
  readonly #runs: number[] = []; // the last index of each unfinished apply batch
  #target: number;
  #evaluated: number; // the last index submitted for execution
  #handed: number; // the last index submitted to be applied
  #applied: number;
  #awaited = 0; // The last entry whose results are awaited from the apply thread, or zero if there is none.
  #applyRuns = -1; // the store's write count at the last poll
  #waitingBytes = 0;
  #due = false;
  #isUrgent = false;
  #held = false;
  readonly #tide: Tide;
  readonly #onTide = (): void => {
    this.#due = true;
    this.#wake();
  };

  constructor(
    machine: StateMachine,
    group: number,
    applied: number,
    limits: ReplicaLimits,
    wake: () => void,
    tide: Tide,
  ) {
    this.#tide = tide;
    this.#machine = machine;
    this.#group = group;
    this.#limits = limits;
    this.#wake = wake;
    this.#target = applied;
    this.#evaluated = applied;
    this.#handed = applied;
    this.#applied = applied;
  }

  /** The last index that is written to the store, and thus visible to reads. */
  get applied(): number {
    return this.#applied;
  }

  get target(): number {
    return this.#target;
  }

  /** The number of apply batches that the storage engine has not finished. */
  get runs(): number {
    return this.#runs.length;
  }

  /** True while the storage engine is executing or applying entries of this replica. */
  get isAwaited(): boolean {
    return this.#runs.length > 0 || this.#awaited !== 0;
  }

  /** True if nothing more can be submitted now. */
  get isIdle(): boolean {
    return this.#held || this.#handed >= this.#target || this.#runs.length >= RUNS_MAX;
  }

  /**
   * True if execution lags so much that new commands should be delayed. They then share fewer entries, which bounds the
   * work, because each entry has a cost budget.
   */
  get isBehind(): boolean {
    if (this.#awaited === 0) return false;
    const left = this.#awaited - this.#machine.executedIndex(this.#group);
    if (left <= 0) this.#awaited = 0;
    return left > BEHIND_MAX;
  }

  /** Allows entries up to `target` to be applied. `bytes` is the size of the entries appended since the last call. */
  allow(target: number, bytes: number): void {
    if (target > this.#target) this.#target = target;
    this.#waitingBytes += bytes;
  }

  /** Stops submitting work, because a snapshot is about to replace the state machine. */
  hold(): void {
    this.#held = true;
  }

  /** Resumes after a snapshot installation that failed without changing the state machine. */
  release(): void {
    this.#held = false;
  }

  /** Resumes after a snapshot at `index` has replaced the state machine. */
  restart(index: number): void {
    this.#held = false;
    this.#due = false;
    this.#waitingBytes = 0;
    this.#runs.length = 0;
    this.#awaited = 0;
    this.#target = index;
    this.#evaluated = index;
    this.#handed = index;
    this.#applied = index;
  }

  /** Makes the next `run` apply without delay, because a request waits for the write. */
  demand(): void {
    this.#due = true;
    this.#isUrgent = true;
  }

  /**
   * Executes the entries whose results are needed, and applies entries if that is due. Returns true if the applied
   * index has advanced synchronously.
   *
   * @param wantsResults - Returns whether a client waits for the results of entries in (from, to].
   */
  run(wantsResults: (from: number, to: number) => boolean): boolean {
    if (this.#held) return false;
    if (this.#handed >= this.#target) {
      this.#due = false;
      this.#isUrgent = false;
      return false;
    }
    const results = wantsResults(this.#evaluated, this.#target);
    const due = this.#due || this.#waitingBytes >= this.#limits.applyLagBytesMax;
    if (due && this.#runs.length < RUNS_MAX) return this.#apply(results);
    if (results) {
      if (!this.#machine.execute(this.#group, this.#target)) this.#awaited = this.#target;
      this.#evaluated = this.#target;
    }
    if (!due) this.#tide.join(this.#onTide, this.#limits.applyIdleMs);
    return false;
  }

  #apply(results: boolean): boolean {
    const to = this.#target;
    this.#evaluated = to;
    this.#handed = to;
    this.#waitingBytes = 0;
    this.#due = false;
    const done = this.#machine.apply(this.#group, to, results, this.#isUrgent);
    this.#isUrgent = false;
    if (done) this.#applied = to;
    else {
      this.#runs.push(to);
      if (results) this.#awaited = to;
    }
    return done;
  }

  /**
   * Returns whether the apply thread may have made progress for this replica.
   * @param applyCount - The number of writes to the store so far, over all groups.
   */
  hasNews(applyRuns: number): boolean {
    return this.#awaited !== 0 || (this.#runs.length > 0 && applyRuns !== this.#applyRuns);
  }

  /** Reads the applied index from the storage engine. Returns whether it has advanced. */
  progress(applyRuns: number): boolean {
    if (this.#awaited > 0 && this.#awaited <= this.#machine.executedIndex(this.#group)) this.#awaited = 0;
    // The index that the storage reports may already belong to the snapshot being installed.
    if (this.#held && this.#runs.length === 0) return false;
    if (applyRuns === this.#applyRuns) return false;
    this.#applyRuns = applyRuns;
    const applied = this.#machine.appliedIndex(this.#group);
    while ((this.#runs[0] ?? Number.POSITIVE_INFINITY) <= applied) this.#runs.shift();
    if (applied <= this.#applied) return false;
    this.#applied = applied;
    return true;
  }

  stop(): void {
    this.#tide.leave(this.#onTide);
  }
}
