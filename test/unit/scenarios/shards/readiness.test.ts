// What the readiness probe, `GET /ready`, reports.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';
import { fillDisk } from '../../../support/simulated/simulation.js';

const isReady = ({ sim }: ShardedHarness, id: number): boolean => sim.kvNode(id).service.notReadyReason === undefined;

/** Delays large frames to `node`, so that it hears from its leaders long before it has their data. */
function delayDataTo({ sim }: ShardedHarness, node: number): void {
  sim.hub.faultModel = (_from, to, frame) => ({
    delays: [to === node && frame.length > 10_000 ? 500 : 1],
    inOrder: false,
  });
}

async function assertReadyOnlyWithData(harness: ShardedHarness, id: number): Promise<void> {
  await harness.runUntil(() => isReady(harness, id), `node ${id} to be ready`, 20_000);
  for (const { groupId, appliedIndex } of harness.sim.node(id).multiRaft?.replicas ?? assert.fail()) {
    const leader = harness.sim.node(id).multiRaft?.shardMap.find(groupId)?.leader || harness.sim.leader();
    const leaderApplied = harness.sim.node(leader).multiRaft?.find(groupId)?.appliedIndex ?? 0;
    // The addition of a node commits up to two more entries while the node catches up.
    assert.ok(appliedIndex >= leaderApplied - 2, `group ${groupId}: ${appliedIndex} of ${leaderApplied}`);
  }
}

async function writeData(harness: ShardedHarness): Promise<void> {
  for (let i = 0; i < 10; i++) await harness.runUntilDone(harness.client.put('9', new Uint8Array(20_000)));
}

test('a joining node is not ready until it has the data', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: '' });
  await writeData(harness);
  delayDataTo(harness, 4);
  await assertReadyOnlyWithData(harness, await harness.addNode());
});

test('a restarted node is not ready until its shards have caught up', async () => {
  await using harness = await ShardedHarness.open({ seed: 2, nodes: 3, splits: '5' });
  await harness.crash(3);
  await writeData(harness);
  delayDataTo(harness, 3);
  await harness.start(3);
  await assertReadyOnlyWithData(harness, 3);
});

test('a node that hears its leader but cannot answer is not ready until the link is repaired', async () => {
  await using harness = await ShardedHarness.open({ seed: 3, nodes: 3, splits: '' });
  const { sim } = harness;
  const follower = (sim.leader() % 3) + 1;
  assert.ok(isReady(harness, follower));
  for (const id of sim.ids) sim.hub.partitionOneWay(follower, id);
  await harness.runUntil(() => !isReady(harness, follower), 'the follower to be unready', 6_000);
  sim.hub.heal();
  await harness.runUntil(() => isReady(harness, follower), 'the follower to be ready', 6_000);
});

test('a restarted node becomes ready although one of its shards has no quorum, but not if all have none', async () => {
  await using harness = await ShardedHarness.open({ seed: 4, nodes: 5, splits: '5' });
  const [first = 0, second = 0] = (await harness.fetchShards()).shards.map(({ id }) => id);
  const { cluster } = harness;
  await harness.runUntilDone(Promise.all([cluster.move(first, [1, 2, 3]), cluster.move(second, [1, 4, 5])]));
  await harness.crash(1, 4, 5);
  await harness.start(1);
  await harness.runUntil(() => isReady(harness, 1), 'node 1 to be ready', 10_000);
  await harness.crash(2, 3);
  await harness.runUntil(() => !isReady(harness, 1), 'node 1 to be unready', 10_000);
});

test('a follower is not ready while its disk is stalled', async () => {
  await using harness = await ShardedHarness.open({ seed: 3, nodes: 3, splits: '' });
  const { sim } = harness;
  const follower = sim.ids.find((id) => id !== sim.leader()) ?? 0;
  await harness.runUntil(() => isReady(harness, follower), 'the follower to be ready');
  sim.node(follower).isDiskStalled = true;
  await harness.runUntilDone(harness.textKv.put('a', '1'));
  await harness.runUntil(() => !isReady(harness, follower), 'the follower to be unready');
  sim.node(follower).isDiskStalled = false;
  await harness.runUntil(() => isReady(harness, follower), 'the follower to be ready again');
});

test('a node that restarts with a full disk is ready, and serves reads and deletions, without catching up', async () => {
  await using harness = await ShardedHarness.open({ seed: 2, nodes: 3, splits: '5' });
  await harness.crash(3);
  await harness.runUntilDone(harness.textKv.put('9', 'new'));
  await harness.start(3);
  fillDisk(harness.sim, 3);
  harness.sim.node(3).isDiskStalled = true;
  await harness.runUntil(() => isReady(harness, 3), 'node 3 to be ready', 10_000);
  assert.notEqual(harness.sim.kvNode(3).service.notReplicatingReason, undefined);
  const { socket, received } = harness.connectRedis(3);
  socket.send('GET 9\r\nDEL 9\r\n');
  await harness.runUntil(() => received.join('') === '$3\r\nnew\r\n:1\r\n', 'the replies', 10_000);
  harness.sim.node(3).isDiskStalled = false;
});
