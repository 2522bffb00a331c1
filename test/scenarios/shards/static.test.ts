// MIT 6.824, part 4B: shards that stay where they are, while nodes are gone.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KEYS, PATIENCE_MS, ShardedStore } from '../../support/simulated/sharded-store.js';
import { Ledger } from './ledger.js';

test('StaticShards: without the nodes of half the shards the other half is served, and calls for the lost ones wait', async () => {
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
  await store.pass(4_000); // the client may be connected to a node that is gone, which it notices within 3 s
  assert.deepEqual(answered.sort(), KEYS.slice(0, 5));
  for (const key of KEYS.slice(0, 5)) await store.wait(store.text.put(`${key}+`, 'written meanwhile'));

  await store.start(4, 5, 6);
  await store.wait(Promise.all(reads));
  await ledger.checkAndAppend();
  await ledger.check();
});
