import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FIRST_SHARD } from '../../../../ts/placement/shard-map-cache.js';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';

test('the replacement of a node whose shards are still moving continues under a new leader', async () => {
  await using harness = await ShardedHarness.open({ seed: 7201, nodes: 3, splits: '5' });
  const { sim, cluster } = harness;
  await harness.runUntilDone(cluster.lead(1));
  const added = await harness.addNode();
  await harness.waitForStablePlacement();
  await harness.runUntilDone(cluster.move(FIRST_SHARD, [1, 2, 3]));
  const operator = await harness.connect();
  sim.node(added).isDiskStalled = true; // Keeps the shard's move to this node from finishing.
  const replacing = operator.cluster.replace(3, added, { timeoutMs: 20_000 });
  await harness.runFor(150);
  await harness.runUntilDone(cluster.lead(2));
  sim.node(added).isDiskStalled = false;
  assert.deepEqual(
    (await harness.runUntilDone(replacing)).map(({ id }) => id),
    [1, 2, added],
  );
});
