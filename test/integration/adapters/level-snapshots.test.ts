// A Level iterator must not see later writes, so those writes wait until the iterator has its snapshot.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftLevel } from '../../../ts/adapters/level.js';
import { Store } from '../../../ts/embed/store.js';
import { withTempDir } from '../../support/directories.js';

/** Longer than any test runs. */
const FOREVER_MS = 3_600_000;

/**
 * Runs `run` on a database whose iterators get no snapshot until `release` is called. The limit is two snapshots, and a
 * client that already holds one may not take the last.
 */
function withoutFreeSnapshots(run: (db: EraftLevel, release: () => void) => Promise<void>) {
  return withTempDir(async (dir) => {
    await using store = await Store.open({ dir, timeoutMs: FOREVER_MS, tuning: { readSnapshotsMax: 2 } });
    await using db = new EraftLevel(store);
    await db.put('m', 'old');
    const snapshot = await store.snapshot();
    // Read the snapshot once. Otherwise it would expire after ten seconds.
    for await (const _ of snapshot.scan());
    await run(db, () => snapshot.close());
  });
}

test('an iterator without a snapshot delays only writes to its range, and does not see them', () =>
  withoutFreeSnapshots(async (db, release) => {
    const iterator = db.iterator({ gte: 'k', lt: 'p' });
    await Promise.all([db.put('a', ''), db.del('p'), db.batch().put('z', '').write(), db.clear({ lt: 'k' })]);
    const writes = Promise.all([db.batch().put('a', 'first').put('m', 'new').write(), db.put('a', 'second')]);
    release();
    await writes;
    assert.deepEqual(await iterator.all(), [['m', 'old']]);
    assert.deepEqual(await db.getMany(['a', 'm']), ['second', 'new']);
  }));

test('closing an iterator without a snapshot releases the writes that wait for it', () =>
  withoutFreeSnapshots(async (db) => {
    const iterator = db.iterator();
    await Promise.all([db.put('m', 'new'), iterator.close()]);
    assert.equal(await db.get('m'), 'new');
  }));

test('far more short iterators than snapshots can be created together, and none sees a later write', () =>
  withTempDir(async (dir) => {
    await using store = await Store.open({ dir });
    await using db = new EraftLevel(store);
    await db.put('m', 'old');
    const reads = Promise.all(Array.from({ length: 1_000 }, () => db.values().all()));
    const [values] = await Promise.all([reads, db.put('m', 'new')]);
    assert.deepEqual(values, Array(1_000).fill(['old']));
  }));
