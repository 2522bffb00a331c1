// Tests anti-entropy. A node can miss a descriptor broadcast, for example because a send queue was full. The
// *meta leader* is the leader of the meta group.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type ControlMessage, decodeControlMessages } from '../../../../ts/proto/control-messages.js';
import { PEER_FRAME, PEER_PREFIX_BYTES } from '../../../../ts/proto/peer-frames.js';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';

/** Each character is a split key, so there are four shards. */
const SPLITS = '369';

/**
 * Simulates full send queues to `node`: all frames from other nodes are dropped until the returned function is called.
 */
function simulateFullQueuesTo({ sim: { hub } }: ShardedHarness, node: number): () => void {
  const transmit = hub.transmit.bind(hub);
  hub.transmit = (from, to, frame) => (to !== node || from.id === node) && transmit(from, to, frame);
  return () => {
    hub.transmit = transmit;
  };
}

/** Returns the node among `candidates` that leads `group`, or 0 if there is none. */
function leaderOf({ sim }: ShardedHarness, group: number, candidates = sim.ids): number {
  return candidates.find((id) => sim.node(id).multiRaft?.find(group)?.role === 'leader') ?? 0;
}

/**
 * Returns a shard that has no replica on the meta leader. `digit` is a key prefix inside that shard: its start key, or
 * '0' for the first shard.
 */
async function remoteShard(harness: ShardedHarness): Promise<{ id: number; digit: string; metaLeader: number }> {
  const { shards } = await harness.fetchShards();
  const metaLeader = harness.sim.leader();
  const shard = shards.find(({ nodes }) => !nodes.includes(metaLeader));
  assert.ok(shard !== undefined);
  return { id: shard.id, digit: Buffer.from(shard.start).toString() || '0', metaLeader };
}

test('when the meta leader misses the broadcast of a split, the new shard is still reachable and later splits work', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 4, splits: SPLITS });
  const { sim, cluster } = harness;
  const { id, digit, metaLeader } = await remoteShard(harness);
  await harness.runFor(2_000);
  const groupIds = (): number[] =>
    sim.ids.flatMap((node) => sim.node(node).multiRaft?.replicas.map((replica) => replica.groupId) ?? []);
  const lastIndex = (): number =>
    Math.max(...sim.ids.map((node) => sim.node(node).multiRaft?.find(id)?.lastIndex ?? 0));
  const [maxGroupId, lastIndexBefore] = [Math.max(...groupIds()), lastIndex()];
  const split = cluster.split(`${digit}5`);
  await harness.runUntil(() => lastIndex() > lastIndexBefore, 'the shard leader to append the split entry');
  const drainQueues = simulateFullQueuesTo(harness, metaLeader);
  await harness.runUntil(() => Math.max(...groupIds()) > maxGroupId, 'the child shard');
  await harness.runFor(400);
  drainQueues();
  await harness.runUntilDone(split);
  await harness.runUntilDone(harness.textKv.put(`${digit}7`, 'x'));
  await harness.runUntilDone(cluster.split('4x'));
});

test('when the meta leader misses the leader change of a quiesced shard, the shard can still be split', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 4, splits: SPLITS });
  const { id, digit, metaLeader } = await remoteShard(harness);
  await harness.runFor(5_000); // The shard quiesces.
  const oldLeader = leaderOf(harness, id);
  const drainQueues = simulateFullQueuesTo(harness, metaLeader);
  await harness.crash(oldLeader);
  const others = harness.sim.ids.filter((node) => node !== oldLeader);
  await harness.runUntil(() => leaderOf(harness, id, others) !== 0, 'a new leader');
  await harness.runFor(300);
  drainQueues();
  await harness.runUntilDone(harness.cluster.split(`${digit}5`));
});

test('after half of all control messages are lost, the shard maps converge and nodes then exchange only digests', async () => {
  await using harness = await ShardedHarness.open({ seed: 3, nodes: 5, splits: SPLITS });
  const { sim, cluster } = harness;
  const { hub, random } = sim;
  // Control messages, such as broadcasts and digests, are outside the Raft protocol. Byte 12 is a peer frame's kind.
  const isControlFrame = (frame: Uint8Array): boolean => frame[12] === PEER_FRAME.controlMessages;
  hub.faultModel = (_from, _to, frame) => ({
    // The delay in ms of each delivered copy. An empty list drops the frame.
    delays: isControlFrame(frame) && random() < 0.5 ? [] : [0.3],
    inOrder: true,
  });
  for (const key of ['1', '2', '4', '5', '7', '8']) await harness.runUntilDone(cluster.split(key));
  for (const id of sim.ids) {
    await harness.crash(id);
    await harness.runFor(3_000);
    await harness.start(id);
  }
  const { shards } = await harness.waitForStablePlacement();
  hub.faultModel = null;
  await harness.runFor(5_000);
  for (const { id } of shards) {
    const leader = leaderOf(harness, id);
    const knownLeaders = sim.ids.map((node) => sim.node(node).multiRaft?.shardMap.find(id)?.leader);
    assert.deepEqual(knownLeaders, [leader, leader, leader, leader, leader], `leader of shard ${id}`);
  }
  const messages: ControlMessage[] = [];
  hub.onSend = (_from, _to, frame) => {
    if (isControlFrame(frame)) messages.push(...decodeControlMessages(frame.subarray(PEER_PREFIX_BYTES)));
  };
  await harness.runFor(20_000);
  // A digest starts with one hash sum over the whole shard map, and more sums follow only if the maps differ. So every
  // message, apart from those that measure links and clocks, must be a digest with the same single sum.
  const sums = messages
    .filter(({ type }) => !['ping', 'pong', 'readClock', 'clock'].includes(type))
    .map((message) => (message.type === 'digest' && message.sums.length === 1 ? message.sums[0] : message));
  assert.equal(typeof sums[0], 'number');
  assert.deepEqual([...new Set(sums)], [sums[0]]);
});
