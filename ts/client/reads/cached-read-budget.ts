// The fast path for point reads in an embedded store: a cached read. Other reads take the *batched path*: they are
// collected and sent together at the end of the turn.
import type { Bytes, OwnedBytes } from '../../base/bytes.js';
import { KiB } from '../../base/limits.js';
import { CONSISTENCY } from '../../proto/read-batch.js';
import { createEntry } from '../entry.js';
import type { RetainedBytes } from '../entry-codec.js';
import type { CollectionType, Entry } from '../key-value.js';
import type { ReadMode } from '../options.js';

interface CachedEntry {
  readonly value: OwnedBytes;
  readonly revision: number;
  readonly ttlMs: number | undefined;
  readonly collection: CollectionType | undefined;
}

/** Undefined stands for a key that does not exist, and null for a *miss*: the read must take the batched path. */
export interface CachedReader {
  tryRead(key: Bytes, isLinearizable: boolean): OwnedBytes | undefined | null;
  /** Reads all keys at one point in time. It misses if that would take more than a few milliseconds. */
  tryReadEntries(
    keys: readonly Bytes[],
    isLinearizable: boolean,
    omitsValues: boolean,
  ): (CachedEntry | undefined)[] | null;
}

/** Limits cached reads to about a millisecond per turn. A key costs 1, plus 1 for each KiB of its value. */
const BUDGET_PER_TURN = 1_024;
/**
 * The cost of a miss. Many misses use up the budget, because further reads would probably miss too. A few misses are
 * normal: under a read lease, each key with a pending write misses.
 */
const MISS_COST = 32;
/**
 * If this many calls skipped the cached read in one turn, the next turn uses no cached reads. A large batch is
 * cheaper per key, because the CPU can overlap the memory accesses of several keys.
 */
const BATCH_THRESHOLD = 256;

/**
 * Decides when a point read may use a cached read.
 *
 * An already resolved promise does not yield to timers or I/O, so a loop that polls a key could starve the key's
 * writer. Once the budget is spent, reads therefore take the batched path until the turn ends. The budget is also set
 * to zero while there are enough concurrent reads to fill batches.
 */
export class CachedReadBudget {
  readonly #reader: CachedReader;
  #budget = BUDGET_PER_TURN;
  /** The number of calls in this turn that skipped the cached read. */
  #bypassed = 0;

  constructor(reader: CachedReader) {
    this.#reader = reader;
  }

  get(key: Bytes, mode: ReadMode): OwnedBytes | undefined | null {
    if (!this.#admit(mode)) return null;
    const value = this.#reader.tryRead(key, mode.consistency === CONSISTENCY.linearizable);
    this.#budget -= value === null ? MISS_COST : costOf(value);
    return value;
  }

  /** Reads at least one key. The entries contain the given keys. */
  getEntries(
    keys: readonly RetainedBytes[],
    mode: ReadMode,
    omitsValues = false,
  ): (Entry<RetainedBytes, OwnedBytes> | undefined)[] | null {
    if (!this.#admit(mode)) return null;
    const entries = this.#reader.tryReadEntries(keys, mode.consistency === CONSISTENCY.linearizable, omitsValues);
    if (entries === null) {
      // Any of the values may have been read before the miss.
      this.#budget -= MISS_COST * keys.length;
      return null;
    }
    return entries.map((entry, i) => {
      this.#budget -= costOf(entry?.value);
      return entry && createEntry(keys[i] as RetainedBytes, entry.value, entry.revision, entry.ttlMs, entry.collection);
    });
  }

  #admit({ consistency, minRevision }: ReadMode): boolean {
    // A cached read cannot check `minRevision`. A linearizable read needs no check, because it sees the latest data.
    if (this.#budget > 0 && (minRevision === 0 || consistency === CONSISTENCY.linearizable)) return true;
    this.#bypassed++;
    return false;
  }

  /** Called at the end of a turn. Sets the budget for the next one. */
  endTurn(): void {
    this.#budget = this.#bypassed < BATCH_THRESHOLD ? BUDGET_PER_TURN : 0;
    this.#bypassed = 0;
  }
}

function costOf(value: OwnedBytes | undefined): number {
  return 1 + Math.floor((value?.length ?? 0) / KiB);
}
