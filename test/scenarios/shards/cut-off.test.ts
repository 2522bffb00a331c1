// A shard's leader is partitioned from the other nodes, but clients can still reach it.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ShardedStore } from '../../support/simulated/sharded-store.js';

test('clients switch away from a partitioned former leader quickly, even with a long request timeout', async () => {
  await using store = await ShardedStore.open({ seed: 1, nodes: 3, splits: '369' });
  const { sim, text } = store;
  const leaderOf = (group: number, among = sim.ids): number =>
    among.find((id) => sim.process(id).host?.find(group)?.raft.role === 'leader') ?? 0;
  const { shards } = await store.query();
  const shard = shards.find(({ id }) => leaderOf(id) !== sim.leader());
  assert.ok(shard !== undefined);
  const key = `${Buffer.from(shard.start).toString() || '0'}k`;
  const put = (): Promise<unknown> => store.wait(text.put(key, 'x', { timeoutMs: 60_000 }));
  for (let i = 0; i < 10; i++) {
    await put(); // The client learns the shard's leader.
    await store.pass(100);
  }
  const former = leaderOf(shard.id);
  const others = sim.ids.filter((id) => id !== former);
  sim.hub.partition([former], others);
  await store.until(() => leaderOf(shard.id, others) !== 0, 'a new leader');
  const from = sim.time.now();
  for (let i = 0; i < 50; i++) await put();
  assert.equal(await store.wait(text.get(key, { timeoutMs: 60_000 })), 'x');
  const took = sim.time.now() - from;
  assert.ok(took < 10_000, `50 writes and a read took ${took} ms`);
});
