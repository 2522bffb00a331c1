// The fast path for `get` in an embedded store: a cached read. Other reads take the *batched path*: they are collected
// and sent together at the end of the turn.
import type { Bytes, OwnedBytes } from '../../base/bytes.js';
import { KiB } from '../../base/limits.js';
import { CONSISTENCY } from '../../proto/read-batch.js';
import type { ReadMode } from '../options.js';

/**
 * Returns the value, undefined if the key does not exist, or null for a *miss*: the read must take the batched path.
 */
export type ReadCached = (key: Bytes, isLinearizable: boolean) => OwnedBytes | undefined | null;

/** Limits cached reads to about a millisecond per turn. A read costs 1, plus 1 for each KiB of its value. */
const BUDGET_PER_TURN = 1_024;
/** Many misses suggest that more will follow. A few do not: under a read lease, each key with a pending write misses. */
const MISS_COST = 32;
/**
 * If this many `get` calls skipped the cached read in one turn, the next turn uses no cached reads. A large batch is
 * cheaper per key, because the CPU can overlap the memory accesses of several keys.
 */
const BATCH_THRESHOLD = 256;

/**
 * Decides when a `get` may use a cached read.
 *
 * An already resolved promise does not yield to timers or I/O, so a loop that polls a key could starve the key's
 * writer. Once the budget is spent, reads therefore take the batched path until the turn ends. The budget is also set
 * to zero while there are enough concurrent reads to fill batches.
 */
export class CachedReadBudget {
  readonly #read: ReadCached;
  #budget = BUDGET_PER_TURN;
  /** The number of `get` calls in this turn that skipped the cached read. */
  #bypassed = 0;

  constructor(read: ReadCached) {
    this.#read = read;
  }

  get(key: Bytes, { consistency, minRevision }: ReadMode): ReturnType<ReadCached> {
    const isLinearizable = consistency === CONSISTENCY.linearizable;
    // A cached read cannot check `minRevision`. A linearizable read needs no check, because it sees the latest data.
    if (this.#budget <= 0 || (minRevision > 0 && !isLinearizable)) {
      this.#bypassed++;
      return null;
    }
    const value = this.#read(key, isLinearizable);
    this.#budget -= value === null ? MISS_COST : 1 + Math.floor((value?.length ?? 0) / KiB);
    return value;
  }

  /** Called at the end of a turn. Sets the budget for the next one. */
  endTurn(): void {
    this.#budget = this.#bypassed < BATCH_THRESHOLD ? BUDGET_PER_TURN : 0;
    this.#bypassed = 0;
  }
}
