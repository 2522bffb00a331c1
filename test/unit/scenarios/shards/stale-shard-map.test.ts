// Tests clients with a shard map from before a split, while the parent is unavailable and the child is healthy.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Store } from '../../../simulation/workload.js';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';

async function keysFrom(kv: Store, gte: string): Promise<string[]> {
  const keys = [];
  for await (const { key } of kv.scan({ gte, lt: '5' })) keys.push(key);
  return keys;
}

const readKey = (kv: Store) => kv.get('4');
const writeKey = (kv: Store) => kv.put('4', 'four');

/**
 * Each case has a client's operation before the split, its operation after the split, and the result of the latter. The
 * cases run in order on one cluster, so each sees the writes of the earlier ones.
 */
const CASES: readonly [before: (kv: Store) => Promise<unknown>, after: (kv: Store) => Promise<unknown>, unknown][] = [
  [readKey, readKey, 'four'],
  [readKey, (kv) => keysFrom(kv, '3'), ['4']],
  [readKey, async (kv) => (await kv.increment('3')).value, 1],
  [writeKey, async (kv) => (await kv.increment('3')).value, 2],
  [writeKey, async (kv) => (await kv.deleteRange({ gte: '3', lt: '5' })).count, 2],
];

for (const crashedNodes of [
  [1, 2],
  [1, 2, 3],
]) {
  test(`clients with a stale shard map reach the child shard when nodes ${crashedNodes} of the parent shard are down`, async () => {
    await using harness = await ShardedHarness.open({ seed: 4601, nodes: 6, splits: '5' });
    const clients: Store[] = [];
    for (const [before] of CASES) {
      const kv = (await harness.connect({ timeoutMs: 5_000 })).as('utf8', 'utf8');
      await harness.runUntilDone(before(kv));
      clients.push(kv);
    }
    const [parent, child] = (await harness.runUntilDone(harness.cluster.split('2'))).shards;
    assert.ok(parent !== undefined && child !== undefined);
    await harness.runUntilDone(harness.cluster.move(parent.id, [1, 2, 3]));
    await harness.runUntilDone(harness.cluster.move(child.id, [4, 5, 6]));
    await harness.crash(...crashedNodes);
    await harness.runFor(3_000);
    for (const [i, [, after, expected]] of CASES.entries()) {
      const kv = clients[i];
      assert.ok(kv !== undefined);
      assert.deepEqual(await harness.runUntilDone(after(kv)), expected);
    }
  });
}

test('after a power failure, shards whose nodes have restarted serve old and new clients while the other shards are down', async () => {
  await using harness = await ShardedHarness.open({ seed: 4602, nodes: 6, splits: '16789' });
  const oldClient = await harness.connect({ timeoutMs: 10_000 });
  await harness.runUntilDone(oldClient.put('2', '1'));
  const { shards } = await harness.runUntilDone(harness.cluster.split('3'));
  // Shards 1 to 3 in key order cover the keys from '1' up to '7'. Only their nodes will be restarted.
  for (const [i, { id }] of shards.entries())
    await harness.runUntilDone(harness.cluster.move(id, i >= 1 && i <= 3 ? [4, 5, 6] : [1, 2, 3]));
  await harness.crash(...harness.sim.ids);
  await harness.start(4, 5, 6);
  for (const [i, client] of [oldClient, await harness.connect({ timeoutMs: 10_000 })].entries()) {
    assert.equal((await harness.runUntilDone(client.increment('2'))).value, 2 + i);
    assert.equal((await harness.runUntilDone(client.increment('4'))).value, 1 + i);
  }
});
