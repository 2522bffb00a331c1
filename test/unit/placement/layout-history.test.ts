// Tests the layout history, which stores the last 1,000 shard layouts in system keys, and deletes the keys that those
// layouts do not need.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LayoutHistory } from '../../../ts/placement/layout-history.js';
import type { WireShardInfo } from '../../../ts/proto/placement.js';
import { MemorySystemKeys } from './memory-system-keys.js';

const LAYOUTS_KEPT = 1_000;

/**
 * Returns a shard's descriptor after `moveCount` moves. The count is stored as its node id, so each version differs.
 */
const shardAfterMoves = (shard: number, moveCount: number): WireShardInfo => ({
  ...{ shard, start: '', end: '', nodes: [moveCount], learners: [], bytes: 0, pinned: false, wanted: [] },
});

test('when a shard changes in every layout, old keys are deleted and the retained layouts stay readable', async () => {
  const systemKeys = new MemorySystemKeys();
  const history = new LayoutHistory(systemKeys);
  for (let i = 1; i <= 3 * LAYOUTS_KEPT; i++) await history.record([shardAfterMoves(1, i)]);
  assert.equal(systemKeys.size, 2 * LAYOUTS_KEPT, 'each retained layout has one layout key and one shard key');
  for (const number of [2 * LAYOUTS_KEPT + 1, 3 * LAYOUTS_KEPT]) {
    assert.deepEqual((await history.read(number))?.shards, [shardAfterMoves(1, number)]);
  }
  assert.equal(await history.read(2 * LAYOUTS_KEPT), null);
});

test('when shards change alternately, no shard version is deleted twice, even after a leader change', async () => {
  const systemKeys = new MemorySystemKeys();
  let history = new LayoutHistory(systemKeys);
  for (let i = 1; i <= 3 * LAYOUTS_KEPT; i++) {
    if (i === 2 * LAYOUTS_KEPT) {
      history = new LayoutHistory(systemKeys);
      await history.load();
    }
    await history.record([shardAfterMoves(1, i - (i % 2)), shardAfterMoves(2, i - ((i + 1) % 2))]);
  }
  assert.equal(systemKeys.missedDeletes, LAYOUTS_KEPT, 'only the deletes of layouts before the first one find no key');
  const { shards = [] } = (await history.read(2 * LAYOUTS_KEPT + 1)) ?? {};
  assert.deepEqual(shards, [shardAfterMoves(1, 2 * LAYOUTS_KEPT), shardAfterMoves(2, 2 * LAYOUTS_KEPT + 1)]);
});

test("a former leader's layout does not overwrite the one that its successor has stored under that number", async () => {
  const systemKeys = new MemorySystemKeys();
  const [former, successor] = [new LayoutHistory(systemKeys), new LayoutHistory(systemKeys)];
  await successor.record([shardAfterMoves(1, 1)]);
  for (let attempt = 0; attempt < 2; attempt++) await former.record([shardAfterMoves(1, 2)]);
  for (const number of [1, 2]) assert.deepEqual((await former.read(number))?.shards, [shardAfterMoves(1, number)]);
});
