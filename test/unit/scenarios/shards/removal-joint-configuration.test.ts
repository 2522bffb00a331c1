import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isJoint } from '../../../../ts/proto/group-conf.js';
import { isRaftFrame } from '../../../../ts/transport/memory-network.js';
import { decodeRaftMessages } from '../../../simulation/invariant-checker.js';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';

const SHARD = 2;

test('a node is not removed while it is an outgoing voter in the joint configuration of a shard', async () => {
  await using harness = await ShardedHarness.open({ seed: 7202, nodes: 3, splits: '5' });
  const { sim, cluster, textKv } = harness;
  await harness.runUntilDone(cluster.lead(1));
  await harness.runUntilDone(cluster.move(SHARD, [3], { force: true }));
  const isShardJoint = (): boolean =>
    sim.node(3).multiRaft?.replicas.some(({ groupId, conf }) => groupId === SHARD && isJoint(conf)) === true;
  // Drop the entry that ends the joint configuration, so that the new voters cannot elect a leader without node 3.
  sim.hub.faultModel = (_from, _to, frame) => {
    const messages = isShardJoint() && isRaftFrame(frame) ? [...decodeRaftMessages(frame)] : [];
    const isDropped = messages.some(({ group, message }) => group === SHARD && message.type === 'append');
    return { delays: isDropped ? [] : [1], inOrder: true };
  };
  const removing = cluster.remove(3, { force: true });
  await harness.runUntil(isShardJoint, 'the joint configuration to commit', 10_000);
  await harness.runFor(2_000);
  assert.ok(isShardJoint());
  assert.equal(sim.node(1).multiRaft?.metaReplica.conf.members.has(3), true);

  sim.hub.faultModel = null;
  assert.deepEqual(
    (await harness.runUntilDone(removing)).map(({ id }) => id),
    [1, 2],
  );
  await harness.crash(3);
  await harness.runUntilDone(textKv.put('0', 'value'));
});
