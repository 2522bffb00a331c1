// A shard's leader is partitioned from the other nodes, but clients can still reach it.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';

test('clients switch away from a partitioned former leader quickly, even with a long request timeout', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: '369', spreadLeaders: true });
  const { sim, textKv } = harness;
  const leaderOf = (group: number, candidates = sim.ids): number =>
    candidates.find((id) => sim.node(id).multiRaft?.find(group)?.role === 'leader') ?? 0;
  const { shards } = await harness.fetchShards();
  // Pick a shard whose leader is not also the leader of the cluster's metadata group.
  const shard = shards.find(({ id }) => leaderOf(id) !== sim.leader());
  assert.ok(shard !== undefined);
  const key = `${Buffer.from(shard.start).toString() || '0'}k`;
  const put = (): Promise<unknown> => harness.runUntilDone(textKv.put(key, 'x', { timeoutMs: 60_000 }));
  for (let i = 0; i < 10; i++) {
    await put(); // The client learns the shard's leader.
    await harness.runFor(100);
  }
  const oldLeader = leaderOf(shard.id);
  const others = sim.ids.filter((id) => id !== oldLeader);
  sim.hub.partition([oldLeader], others);
  await harness.runUntil(() => leaderOf(shard.id, others) !== 0, 'a new leader');
  const startedAt = sim.time.now();
  for (let i = 0; i < 50; i++) await put();
  assert.equal(await harness.runUntilDone(textKv.get(key, { timeoutMs: 60_000 })), 'x');
  const elapsedMs = sim.time.now() - startedAt;
  assert.ok(elapsedMs < 10_000, `50 writes and a read took ${elapsedMs} ms`);
});
