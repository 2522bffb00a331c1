// Tracks the progress of one deleteRange call. It runs in *steps*, one at a time. Each step is one command in one
// shard, and is applied atomically and at most once, like any other write.
//
// The first step in a shard tries to delete all its keys in the range. If the shard refuses because there are too many,
// the following steps delete `STEP_KEYS` keys each, in key order, until one finds fewer.
import { EraftError } from '../../base/errors.js';
import { formatCount } from '../../base/format.js';
import { LIMITS } from '../../base/limits.js';
import { COMMAND, COMMAND_FLAG } from '../../proto/command-batch.js';
import { COMMAND_STATUS } from '../../proto/result-batch.js';
import type { Command } from '../options.js';
import { clampToShard, EMPTY_RANGE, type Range, rangeAfterShard } from '../range.js';
import type { Shard } from '../shard-map.js';

/** The keys of one step of a large deletion. Even with the longest keys, a shard never refuses this many. */
const STEP_KEYS = 10_000;
/** The limit of a command that deletes all keys of its range. */
const NO_LIMIT = -1;

export class RangeDeletion {
  /** True if keys are deleted from the highest to the lowest. */
  readonly reverse: boolean;
  /** The part of the range whose deletion has not been confirmed yet. */
  remaining: Range;
  /**
   * The part of `remaining` that is left once the current shard is done. The client holds back its later writes to
   * these keys, so that the deletion cannot remove them.
   */
  afterCurrentShard: Range = EMPTY_RANGE;
  /**
   * True if the current shard may need another step after the current one. The client then holds back its later writes
   * to `remaining`. It changes only when the next step is routed, so that no write can get ahead of that step.
   */
  mayRepeatShard = false;
  /** The number of keys deleted so far. */
  count = 0;
  readonly #timeoutMs: number;
  /** The number of keys that may still be deleted. Infinity if there is no limit. */
  #limitLeft: number;
  /** True if the current shard has too many keys for one step. */
  #isShardTooLarge = false;
  /** True if a step has made progress since the last `takeNextDeadline`. */
  #hasProgressed = false;

  constructor(range: Range, limit: number, reverse: boolean, timeoutMs: number) {
    this.remaining = range;
    this.#limitLeft = limit;
    this.reverse = reverse;
    this.#timeoutMs = timeoutMs;
  }

  /** Makes `shard` the current shard. It must be the first shard of `remaining`, or the last if `reverse` is set. */
  startShard(shard: Shard): void {
    this.afterCurrentShard = rangeAfterShard(this.remaining, shard, this.reverse);
    this.mayRepeatShard = this.#limitLeft > STEP_KEYS && !this.isComplete;
  }

  commandFor(shard: Shard): Command {
    const { first, end } = clampToShard(this.remaining, shard);
    const limit = this.#stepLimit;
    return {
      kind: COMMAND.deleteRange,
      // The direction matters only if a limit can stop the deletion early.
      flags: this.reverse && limit !== NO_LIMIT ? COMMAND_FLAG.fromEnd : 0,
      // `parts` counts sub-commands, and this command has none.
      parts: 0,
      // The key and the value hold the bounds of the range. `number` is the most keys to delete.
      key: first,
      value: end,
      number: limit,
    };
  }

  get #stepLimit(): number {
    if (this.#isShardTooLarge) return Math.min(this.#limitLeft, STEP_KEYS);
    return this.#limitLeft <= LIMITS.deleteRangeKeysMax ? this.#limitLeft : NO_LIMIT;
  }

  /** Records that the current step has deleted `count` keys. */
  finishStep(count: number): void {
    const isShardDone = count !== this.#stepLimit;
    this.count += count;
    this.#limitLeft -= count;
    this.#hasProgressed = true;
    if (this.#limitLeft === 0) this.remaining = EMPTY_RANGE;
    else if (isShardDone) [this.remaining, this.#isShardTooLarge] = [this.afterCurrentShard, false];
  }

  /** Handles a step that changed nothing and returned `status`. Returns true if the deletion continues. */
  retryStep(status: number): boolean {
    // Without `mayRepeatShard`, later writes may already have been applied.
    if (!this.mayRepeatShard) return false;
    if (status !== COMMAND_STATUS.overLimit || this.#isShardTooLarge) return status === COMMAND_STATUS.retryLater;
    this.#isShardTooLarge = true;
    this.#hasProgressed = true;
    return true;
  }

  /** Returns the deadline of the next step, or undefined if it repeats the last step and so keeps its deadline. */
  takeNextDeadline(now: number): number | undefined {
    const deadline = this.#hasProgressed ? now + this.#timeoutMs : undefined;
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
