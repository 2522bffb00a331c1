// Test from MIT 6.824, lab 4B: shards with a fixed placement, while some nodes are down.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KEYS, PATIENCE_MS, ShardedStore } from '../../support/simulated/sharded-store.js';
import { Ledger } from './ledger.js';

test('StaticShards: when half of the shards lose all their nodes, their calls wait and the other shards are served', async () => {
  await using store = await ShardedStore.open({ seed: 4201, nodes: 6 });
  const { shards } = await store.query();
  for (const [i, { id }] of shards.entries()) {
    await store.wait(store.cluster.move(id, i < 3 ? [1, 2, 3] : [4, 5, 6]));
  }
  const ledger = new Ledger(store);
  await ledger.append();
  await store.crash(4, 5, 6);

  const answered: string[] = [];
  const reads = KEYS.map(async (key) => {
    await store.text.get(key, { timeoutMs: PATIENCE_MS });
    answered.push(key);
  });
  await store.pass(4_000); // The client may be connected to a crashed node, which it detects within 3 s.
  assert.deepEqual(answered.sort(), KEYS.slice(0, 5));
  for (const key of KEYS.slice(0, 5)) await store.wait(store.text.put(`${key}+`, 'written meanwhile'));

  await store.start(4, 5, 6);
  await store.wait(Promise.all(reads));
  await ledger.checkAndAppend();
  await ledger.check();
});
