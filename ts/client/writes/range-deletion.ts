// Tracks the progress of one deleteRange call, which runs as one command per shard, one shard at a time.
import { EraftError } from '../../base/errors.js';
import { formatCount } from '../../base/format.js';
import { COMMAND, COMMAND_FLAG } from '../../proto/command-batch.js';
import type { Command } from '../options.js';
import { clampToShard, EMPTY_RANGE, type Range, rangeAfterShard } from '../range.js';
import type { Shard } from '../shard-map.js';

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
  /** The number of keys deleted so far. */
  count = 0;
  /** The number of keys that may still be deleted. Infinity if there is no limit. */
  #limitLeft: number;

  constructor(range: Range, limit: number, reverse: boolean) {
    this.remaining = range;
    this.#limitLeft = limit;
    this.reverse = reverse;
  }

  /** Makes `shard` the current shard. It must be the first shard of `remaining`, or the last if `reverse` is set. */
  startShard(shard: Shard): void {
    this.afterCurrentShard = rangeAfterShard(this.remaining, shard, this.reverse);
  }

  commandFor(shard: Shard): Command {
    const { first, end } = clampToShard(this.remaining, shard);
    const isLimited = this.#limitLeft < Number.POSITIVE_INFINITY;
    return {
      kind: COMMAND.deleteRange,
      // The direction matters only if a limit can stop the deletion early.
      flags: this.reverse && isLimited ? COMMAND_FLAG.fromEnd : 0,
      // `parts` counts sub-commands, and this command has none.
      parts: 0,
      // The key and the value hold the bounds of the range. `number` is the most keys to delete, or -1 for no limit.
      key: first,
      value: end,
      number: isLimited ? this.#limitLeft : -1,
    };
  }

  /** Records that the current shard has deleted `count` keys. */
  finishShard(count: number): void {
    this.count += count;
    this.#limitLeft -= count;
    this.remaining = this.#limitLeft > 0 ? this.afterCurrentShard : EMPTY_RANGE;
  }

  get isComplete(): boolean {
    return this.remaining === EMPTY_RANGE;
  }

  /**
   * Returns the error to report for the whole call when one shard fails. If earlier shards have already deleted keys,
   * it must not claim that nothing was applied.
   */
  errorForWholeCall(error: unknown): unknown {
    if (this.count === 0 || !EraftError.is(error)) return error;
    const message = `the range was only partially deleted (${formatCount(this.count, 'key')}); call again to delete the remainder. The next shard failed: ${error.message}`;
    if (error.code === 'ERAFT_TIMEOUT') return new EraftError(error.code, message, { cause: error.cause });
    return error.outcome === 'not-applied' ? new EraftError('ERAFT_OUTCOME_UNKNOWN', message, { cause: error }) : error;
  }
}
