// The layout history keeps the last 1,000 layouts, and deletes the system keys that they do not need.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LayoutHistory } from '../../ts/cluster/history.js';
import type { ShardInfo } from '../../ts/proto/placement.js';
import { MemoryRows } from './rows.js';

const KEPT = 1_000;

/**
 * Returns a shard's descriptor after `moveCount` moves. The count is stored as its node id, so each version differs.
 */
const moved = (shard: number, times: number): ShardInfo => ({
  ...{ shard, start: '', end: '', nodes: [times], learners: [], leader: 0, bytes: 0, pinned: false, wanted: [] },
});

test('when a shard changes in every layout, old keys are deleted and the retained layouts stay readable', async () => {
  const rows = new MemoryRows();
  const history = new LayoutHistory(rows);
  for (let i = 1; i <= 3 * KEPT; i++) await history.record([moved(1, i)]);
  assert.equal(rows.size, 2 * KEPT, 'each retained layout has one layout key and one shard key');
  for (const number of [2 * KEPT + 1, 3 * KEPT]) {
    assert.deepEqual((await history.read(number))?.shards, [moved(1, number)]);
  }
  assert.equal(await history.read(2 * KEPT), null);
});

test('when shards change alternately, no shard version is deleted twice, even after a leader change', async () => {
  const rows = new MemoryRows();
  let history = new LayoutHistory(rows);
  for (let i = 1; i <= 3 * KEPT; i++) {
    if (i === 2 * KEPT) {
      history = new LayoutHistory(rows);
      await history.load();
    }
    await history.record([moved(1, i - (i % 2)), moved(2, i - ((i + 1) % 2))]);
  }
  assert.equal(rows.deletedNothing, KEPT, 'only the deletes of layouts before the first one find no key');
  const { shards = [] } = (await history.read(2 * KEPT + 1)) ?? {};
  assert.deepEqual(shards, [moved(1, 2 * KEPT), moved(2, 2 * KEPT + 1)]);
});
