// Tests of nodes that are down during several changes to the placement of shards, after `MissChange` in lab 4B of MIT's
// distributed systems course 6.824. A *rollback* replaces a node's data directory with an older copy.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AppendChecker } from '../../../support/scenarios/shards/append-checker.js';
import { SMALL_LOG } from '../../../support/scenarios/shards/small-log.js';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';

/** Waits until the node has replicas of exactly the shards that are assigned to it. */
async function waitForAssignedReplicas(harness: ShardedHarness, node: number): Promise<void> {
  const { shards } = await harness.waitForStablePlacement();
  const assigned = shards.filter(({ nodes }) => nodes.includes(node)).map(({ id }) => id);
  // Group 1 holds the cluster's metadata, and is not listed as a shard.
  const localShards = (): number[] =>
    (harness.sim.node(node).multiRaft?.replicas ?? []).map(({ groupId }) => groupId).filter((id) => id > 1);
  await harness.runUntil(
    () => String(localShards().sort()) === String(assigned.sort()),
    `node ${node} to have shards ${assigned}`,
    20_000,
  );
}

test('MissChange: a node that missed several placement changes converges to its assigned replicas after a restart', async () => {
  await using harness = await ShardedHarness.open({ seed: 4221, nodes: 5, options: SMALL_LOG });
  const checker = new AppendChecker(harness);
  await checker.append(1_000);
  const { shards } = await harness.fetchShards();
  const [first, second] = shards.filter(({ nodes }) => nodes.includes(2));
  assert.ok(first !== undefined && second !== undefined);

  await harness.crash(2);
  await harness.addNode();
  // The added node has id 6, and node 4 leaves.
  await harness.removeNodes(4);
  await harness.runUntilDone(harness.cluster.move(first.id, [1, 3, 5]));
  for (const other of [1, 3, 5]) {
    await harness.runUntilDone(harness.cluster.move(second.id, [2, 6, other], { force: true }));
    await checker.checkAndAppend();
  }
  await harness.start(2);
  await waitForAssignedReplicas(harness, 2);
  await checker.checkAndAppend();

  await harness.crash(3);
  await harness.runUntilDone(harness.cluster.move(first.id, [1, 2, 6]));
  await harness.runUntilDone(harness.cluster.split('11'));
  await harness.addNode();
  await checker.checkAndAppend();
  await harness.start(3);
  await waitForAssignedReplicas(harness, 3);
  await checker.check();
});
