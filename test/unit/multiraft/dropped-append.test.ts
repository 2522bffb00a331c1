import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

// The outbox drops an append if its sender has stepped down while the records were read from disk.
test('a follower keeps its leader when an append from its own time as the leader is dropped', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: '' });
  await harness.runFor(1_000);
  const replicas = harness.sim.ids.map((id) => harness.sim.node(id).multiRaft?.metaReplica ?? assert.fail());
  const leader = replicas.find(({ role }) => role === 'leader') ?? assert.fail();
  for (const follower of replicas.filter((replica) => replica !== leader)) {
    follower.onSendFailed(leader.replicaId);
    assert.deepEqual([follower.role, follower.leader], ['follower', leader.replicaId]);
  }
});
