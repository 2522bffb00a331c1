// A client routes requests with its *shard map*, a cache of key ranges and nodes. After a split, the *parent* shard
// keeps the lower keys and the *child* shard has the others. These tests use clients with a map from before a split,
// while the parent is unavailable and the child is healthy.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Store } from '../../simulation/workload.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

async function keysFrom(kv: Store, gte: string): Promise<string[]> {
  const keys = [];
  for await (const { key } of kv.scan({ gte, lt: '5' })) keys.push(key);
  return keys;
}

const reads = (kv: Store) => kv.get('4');
const writes = (kv: Store) => kv.put('4', 'four');

/** Each case has a client's operation before the split, its operation after the split, and the expected result. */
const CASES: readonly [before: (kv: Store) => Promise<unknown>, after: (kv: Store) => Promise<unknown>, unknown][] = [
  [reads, reads, 'four'],
  [reads, (kv) => keysFrom(kv, '3'), ['4']],
  [reads, async (kv) => (await kv.increment('3')).value, 1],
  [writes, async (kv) => (await kv.increment('3')).value, 2],
  [writes, async (kv) => (await kv.deleteRange({ gte: '3', lt: '5' })).count, 2],
];

for (const crashedNodes of [
  [1, 2],
  [1, 2, 3],
]) {
  test(`clients with a stale shard map reach the child shard when nodes ${crashedNodes} of the parent shard are down`, async () => {
    await using store = await ShardedHarness.open({ seed: 4601, nodes: 6, splits: '5' });
    const clients: Store[] = [];
    for (const [before] of CASES) {
      const kv = (await store.connect({ timeoutMs: 5_000 })).as('utf8', 'utf8');
      await store.runUntilDone(before(kv));
      clients.push(kv);
    }
    const [parent, child] = (await store.runUntilDone(store.cluster.split('2'))).shards;
    assert.ok(parent !== undefined && child !== undefined);
    await store.runUntilDone(store.cluster.move(parent.id, [1, 2, 3]));
    await store.runUntilDone(store.cluster.move(child.id, [4, 5, 6]));
    await store.crash(...crashedNodes);
    await store.runFor(3_000);
    for (const [i, [, after, expected]] of CASES.entries()) {
      const kv = clients[i];
      assert.ok(kv !== undefined);
      assert.deepEqual(await store.runUntilDone(after(kv)), expected);
    }
  });
}

test('after a power failure, shards whose nodes have restarted serve old and new clients while the other shards are down', async () => {
  await using store = await ShardedHarness.open({ seed: 4602, nodes: 6, splits: '16789' });
  const oldClient = await store.connect({ timeoutMs: 10_000 });
  await store.runUntilDone(oldClient.put('2', '1'));
  const { shards } = await store.runUntilDone(store.cluster.split('3'));
  for (const [i, { id }] of shards.entries())
    await store.runUntilDone(store.cluster.move(id, i >= 1 && i <= 3 ? [4, 5, 6] : [1, 2, 3]));
  await store.crash(...store.sim.ids);
  await store.start(4, 5, 6);
  for (const [i, client] of [oldClient, await store.connect({ timeoutMs: 10_000 })].entries()) {
    assert.equal((await store.runUntilDone(client.increment('2'))).value, 2 + i);
    assert.equal((await store.runUntilDone(client.increment('4'))).value, 1 + i);
  }
});
