// Tracks the progress of one deleteRange call. It runs in *steps*, one at a time. Each step is one command in one
// shard, and is applied atomically and at most once, like any other write.
//
// The first step in a shard tries to delete all its keys in the range. If the shard refuses because there are too many,
// the following steps delete `STEP_KEYS` keys each, in key order, until one finds fewer.
import { EraftError } from '../../base/errors.js';
import { formatCount } from '../../base/format.js';
import { EMPTY_RANGE, intersect, type KeyRange, rangeAfterShard } from '../../base/key-range.js';
import { LIMITS } from '../../base/limits.js';
import { COMMAND, COMMAND_FLAG, type Command, createCommand } from '../../proto/command-batch.js';
import type { Rejection } from '../../proto/result-batch.js';
import type { Shard } from '../shard-map.js';

/** The keys of one step of a large deletion. Even with the longest keys, a shard never refuses this many. */
const STEP_KEYS = 10_000;

export class RangeDeletion {
  /** True if keys are deleted from the highest to the lowest. */
  readonly reverse: boolean;
  /** The part of the range whose deletion has not been confirmed yet. */
  remaining: KeyRange;
  /**
   * The part of `remaining` that is left once the current shard is done. The client holds back its later writes to
   * these keys, so that the deletion cannot remove them.
   */
  afterCurrentShard: KeyRange = EMPTY_RANGE;
  /**
   * True if the current shard may need another step after the current one. The client then holds back its later writes
   * to `remaining`. It changes only when the next step is routed, so that no write can get ahead of that step.
   */
  mayRepeatShard = false;
  /** The number of keys deleted so far. */
  count = 0;
  /** The timeout of each step. Undefined if one deadline applies to all of them. */
  readonly #stepTimeoutMs: number | undefined;
  /** The number of keys that may still be deleted. Infinity if there is no limit. */
  #limitLeft: number;
  /** True if the current shard has too many keys for one step. */
  #isShardTooLarge = false;
  /** True if a step has made progress since the last `takeNextDeadline`. */
  #hasProgressed = false;

  constructor(range: KeyRange, limit: number, reverse: boolean, stepTimeoutMs: number | undefined) {
    this.remaining = range;
    this.#limitLeft = limit;
    this.reverse = reverse;
    this.#stepTimeoutMs = stepTimeoutMs;
  }

  /** Makes `shard` the current shard. It must be the first shard of `remaining`, or the last if `reverse` is set. */
  startShard(shard: Shard): void {
    this.afterCurrentShard = rangeAfterShard(this.remaining, shard, this.reverse);
    this.mayRepeatShard = this.#limitLeft > STEP_KEYS && !this.isComplete;
  }

  commandFor(shard: Shard): Command {
    const { first, end } = intersect(this.remaining, shard);
    const limit = this.#stepLimit;
    // The direction matters only if a limit can stop the deletion early.
    const flags = this.reverse && limit !== undefined ? COMMAND_FLAG.fromEnd : 0;
    return createCommand(COMMAND.deleteRange, first, end, { limit }, flags);
  }

  get #stepLimit(): number | undefined {
    if (this.#isShardTooLarge) return Math.min(this.#limitLeft, STEP_KEYS);
    return this.#limitLeft <= LIMITS.deleteRangeKeysMax ? this.#limitLeft : undefined;
  }

  /** Records that the current step has deleted `count` keys. */
  finishStep(count: number): void {
    const isShardDone = count !== this.#stepLimit;
    this.count += count;
    this.#limitLeft -= count;
    this.#hasProgressed = true;
    if (this.#limitLeft === 0) this.remaining = EMPTY_RANGE;
    else if (isShardDone) {
      this.remaining = this.afterCurrentShard;
      this.#isShardTooLarge = false;
    }
  }

  /** Handles a step that was rejected. Returns true if the deletion continues. */
  retryStep(reason: Rejection): boolean {
    // Without `mayRepeatShard`, later writes may already have been applied.
    if (!this.mayRepeatShard) return false;
    if (reason === 'retryLater') return true;
    if (reason !== 'overLimit' || this.#isShardTooLarge) return false;
    this.#isShardTooLarge = true;
    this.#hasProgressed = true;
    return true;
  }

  /** Returns the deadline of the next step, or undefined if it keeps that of the last step. */
  takeNextDeadline(now: number): number | undefined {
    const deadline = this.#hasProgressed && this.#stepTimeoutMs !== undefined ? now + this.#stepTimeoutMs : undefined;
    this.#hasProgressed = false;
    return deadline;
  }

  get isComplete(): boolean {
    return this.remaining === EMPTY_RANGE;
  }

  /**
   * Returns the error to report for the whole call when a step fails. If earlier steps have deleted keys, it reports
   * their number, and must not claim that nothing was applied.
   */
  errorForWholeCall(error: unknown): unknown {
    if (this.count === 0 || !EraftError.is(error)) return error;
    const message = `the range was only partially deleted (${formatCount(this.count, 'key')}); call again to delete the remainder. The next step failed: ${error.message}`;
    const deletedCount = this.count;
    return error.outcome === 'unknown'
      ? new EraftError(error.code, message, { cause: error.cause, outcome: 'unknown', deletedCount })
      : new EraftError('ERAFT_OUTCOME_UNKNOWN', message, { cause: error, deletedCount });
  }
}
