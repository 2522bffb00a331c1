// Tracks the progress of one deleteRange call, which runs as one command per shard, one shard at a time.
import { EraftError } from '../../base/errors.js';
import { COMMAND, COMMAND_FLAG } from '../../proto/command-batch.js';
import type { Command } from '../options.js';
import { EMPTY_RANGE, partIn, type Range, rangeBeyondShard } from '../range.js';
import type { Shard } from '../shards.js';

export class Deletion {
  readonly reverse: boolean;
  /** The part of the range whose deletion has not been confirmed yet. */
  rest: Range;
  /** The part of `remaining` beyond the current shard. Later writes to it wait for this deletion. */
  beyond: Range = EMPTY_RANGE;
  /** The number of keys deleted so far. */
  count = 0;
  /** The number of keys that may still be deleted. Infinity if there is no limit. */
  #left: number;

  constructor(range: Range, limit: number, reverse: boolean) {
    this.rest = range;
    this.#left = limit;
    this.reverse = reverse;
  }

  /** Makes `shard` the current shard. It must be the first shard of `remaining`, or the last if `reverse` is set. */
  enter(shard: Shard): void {
    this.beyond = rangeBeyondShard(this.rest, shard, this.reverse);
  }

  commandIn(shard: Shard): Command {
    const { first, end } = partIn(this.rest, shard);
    const isLimited = this.#left < Number.POSITIVE_INFINITY;
    return {
      kind: COMMAND.deleteRange,
      flags: this.reverse && isLimited ? COMMAND_FLAG.fromEnd : 0,
      parts: 0,
      key: first,
      value: end,
      number: isLimited ? this.#left : -1,
    };
  }

  /** Records that the current shard has deleted `count` keys. */
  took(count: number): void {
    this.count += count;
    this.#left -= count;
    this.rest = this.#left > 0 ? this.beyond : EMPTY_RANGE;
  }

  get isOver(): boolean {
    return this.rest === EMPTY_RANGE;
  }

  /**
   * Adjusts the error from one shard if earlier shards have already deleted keys, so that the call is not reported as
   * not applied.
   */
  honest(error: unknown): unknown {
    if (this.count === 0 || !EraftError.is(error)) return error;
    const text = `the range was only partially deleted (${this.count} keys); call again to delete the remainder. The next shard failed: ${error.message}`;
    if (error.code === 'ERAFT_TIMEOUT') return new EraftError(error.code, text, { cause: error.cause });
    return error.outcome === 'not-applied' ? new EraftError('ERAFT_OUTCOME_UNKNOWN', text, { cause: error }) : error;
  }
}
