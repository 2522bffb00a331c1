// Copies a key range from a restored backup into a running cluster. It scans both in key order and writes only the
// differences, so its memory is bounded, and running it again resumes it.
//
// SAFETY: a restore never breaks a lock, and never overwrites a write that it has not seen.
// Claim:   every key that is overwritten or deleted still has the revision that the scan returned, and is not a lock.
// Why:     the scan omits locks, and each write is conditional on the scanned revision, or on the key being absent.
//          Acquiring a lock gives its key a new revision.
// Tested:  test/integration/backup/restore-prefix.test.ts
import { compareBytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import type { KeyRange } from '../../base/key-range.js';
import { groupsOf } from '../../base/objects.js';
import { CONCURRENT_COLLECTIONS, type CollectionWriter } from '../../cli/transfer/collection-parts.js';
import type { CollectionType, KeyValue } from '../../client/key-value.js';
import { boundsOf } from '../../client/range.js';
import { contentDigest, copyCollection } from './collections.js';

export interface RangeRestoreOptions {
  readonly range: KeyRange;
  /** Counts the progress, also of earlier ranges. */
  readonly counts: RestoreCounts;
  /** Also deletes the keys that the backup does not have. */
  readonly replace: boolean;
  readonly dryRun: boolean;
  /** A monotonic clock. */
  readonly nowMs: () => number;
}

/**
 * Numbers of keys. `kept` are those that only the cluster has, in a merge. `locked` were not restored because they are
 * held locks in the cluster, and `conflicts` because another client wrote them during the restore.
 */
export type RestoreCounts = Record<
  'created' | 'overwritten' | 'deleted' | 'unchanged' | 'kept' | 'locked' | 'conflicts',
  number
>;

export function noCounts(): RestoreCounts {
  return { created: 0, overwritten: 0, deleted: 0, unchanged: 0, kept: 0, locked: 0, conflicts: 0 };
}

interface ScannedEntry {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly revision: number;
  readonly collection: CollectionType | undefined;
  /** The expiry time on the clock `nowMs`. */
  readonly deadlineMs: number | undefined;
}

/** A key with its entries in the backup and in the cluster. At least one of them exists. */
interface Pair {
  readonly key: Uint8Array;
  readonly saved: ScannedEntry | undefined;
  readonly live: ScannedEntry | undefined;
}

/** The limits on the pairs that are processed together. */
const BATCH_KEYS_MAX = 4_096;
const BATCH_BYTES_MAX = 4 * 1024 * 1024;

/** Deadlines this close are equal. Each is derived from a remaining TTL, so it includes the latency of a request. */
const DEADLINE_TOLERANCE_MS = 2_000;

export class RangeRestore {
  readonly #backup: KeyValue;
  readonly #cluster: KeyValue;
  readonly #collections: CollectionWriter;
  readonly #options: RangeRestoreOptions;

  constructor(backup: KeyValue, cluster: KeyValue, collections: CollectionWriter, options: RangeRestoreOptions) {
    this.#collections = collections;
    this.#backup = backup;
    this.#cluster = cluster;
    this.#options = options;
  }

  async run(): Promise<void> {
    let batch: Pair[] = [];
    let bytes = 0;
    for await (const pair of joinByKey(this.#scan(this.#backup), this.#scan(this.#cluster))) {
      batch.push(pair);
      bytes += pair.key.length + (pair.saved?.value.length ?? 0) + (pair.live?.value.length ?? 0);
      if (batch.length < BATCH_KEYS_MAX && bytes < BATCH_BYTES_MAX) continue;
      await this.#restoreBatch(batch);
      batch = [];
      bytes = 0;
    }
    await this.#restoreBatch(batch);
  }

  async *#scan(store: KeyValue): AsyncGenerator<ScannedEntry, undefined> {
    const { range, nowMs } = this.#options;
    for await (const page of store.scan({ ...boundsOf(range), skipLocks: true }).pages()) {
      const readAtMs = nowMs();
      for (const { key, value, revision, ttlMs, collection } of page)
        yield { key, value, revision, collection, deadlineMs: ttlMs === undefined ? undefined : readAtMs + ttlMs };
    }
  }

  async #restoreBatch(batch: readonly Pair[]): Promise<void> {
    await this.#restoreTogether(batch.filter(({ saved }) => saved?.collection === undefined));
    const collections = batch.filter(({ saved }) => saved?.collection !== undefined);
    for (const pairs of groupsOf(collections, CONCURRENT_COLLECTIONS)) await this.#restoreTogether(pairs);
  }

  async #restoreTogether(pairs: readonly Pair[]): Promise<void> {
    const refusedKeys: Uint8Array[] = [];
    const writes = pairs.map(async (pair) => {
      try {
        let effect = plannedEffect(pair, this.#options.replace);
        if (effect === 'unchanged' && !(await this.#hasSameElements(pair))) effect = 'overwritten';
        if (effect === 'unchanged' || effect === 'kept' || (await this.#write(pair))) this.#options.counts[effect]++;
        else refusedKeys.push(pair.key);
      } catch (error) {
        if (!EraftError.is(error) || error.code !== 'ERAFT_CONFLICT') throw error;
        refusedKeys.push(pair.key); // A collection changed or expired while it was read.
      }
    });
    // Wait for all writes, so that the counts are complete if one fails.
    for (const result of await Promise.allSettled(writes)) if (result.status === 'rejected') throw result.reason;
    for (const key of refusedKeys) this.#options.counts[(await this.#isLock(key)) ? 'locked' : 'conflicts']++;
  }

  async #hasSameElements({ key, live }: Pair): Promise<boolean> {
    if (live?.collection === undefined) return true;
    const { collection, revision } = live;
    const liveDigest = await contentDigest(this.#cluster, { key, collection, revision });
    return liveDigest === (await contentDigest(this.#backup, { key, collection }));
  }

  /**
   * Makes the cluster's key equal to the backup's. Returns false if the key is not in the state that the scan showed.
   */
  async #write({ key, saved, live }: Pair): Promise<boolean> {
    // A key that exists although the scan omitted it is a lock or is new, so the write would be refused.
    if (this.#options.dryRun) return live !== undefined || !(await this.#cluster.has(key));
    const condition = { key, revision: live?.revision ?? 0 };
    if (saved === undefined) {
      const result = await this.#cluster.transact([{ delete: key }], { when: [condition] });
      return result.ok || result.failed[0]?.current === undefined; // A key that is already gone counts as deleted.
    }
    const { value, deadlineMs, collection } = saved;
    const ttlMs = () =>
      deadlineMs === undefined ? undefined : Math.max(1, Math.ceil(deadlineMs - this.#options.nowMs()));
    if (collection === undefined) return (await this.#cluster.compareAndSwap(condition, value, { ttlMs: ttlMs() })).ok;
    return await copyCollection(this.#backup, { key, collection }, this.#collections, condition.revision, ttlMs);
  }

  async #isLock(key: Uint8Array): Promise<boolean> {
    const { entries } = await this.#cluster.scan({ gte: key, lte: key, keysOnly: true, skipLocks: true }).page();
    return entries.length === 0 && (await this.#cluster.has(key));
  }
}

/** Decides what to do with a key. A scan returns no elements, so an `unchanged` collection must still be compared. */
function plannedEffect({ saved, live }: Pair, replace: boolean): keyof RestoreCounts {
  if (saved === undefined) return replace ? 'deleted' : 'kept';
  if (live === undefined) return 'created';
  if (saved.collection !== live.collection) return 'overwritten';
  const hasSameDeadline =
    saved.deadlineMs === undefined || live.deadlineMs === undefined
      ? saved.deadlineMs === live.deadlineMs
      : Math.abs(saved.deadlineMs - live.deadlineMs) <= DEADLINE_TOLERANCE_MS;
  return hasSameDeadline && Buffer.compare(saved.value, live.value) === 0 ? 'unchanged' : 'overwritten';
}

/** A full outer merge join of two sequences in key order. */
async function* joinByKey(
  savedEntries: AsyncIterator<ScannedEntry, undefined>,
  liveEntries: AsyncIterator<ScannedEntry, undefined>,
): AsyncGenerator<Pair> {
  let saved = (await savedEntries.next()).value;
  let live = (await liveEntries.next()).value;
  for (;;) {
    const order = saved === undefined || live === undefined ? 0 : compareBytes(saved.key, live.key);
    const pair = { saved: order <= 0 ? saved : undefined, live: order >= 0 ? live : undefined };
    const key = (pair.saved ?? pair.live)?.key;
    if (key === undefined) return;
    yield { key, ...pair };
    if (pair.saved !== undefined) saved = (await savedEntries.next()).value;
    if (pair.live !== undefined) live = (await liveEntries.next()).value;
  }
}
