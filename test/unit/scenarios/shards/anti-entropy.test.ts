// Tests anti-entropy. A node can miss a descriptor broadcast, because a send queue was full or because it was repairing
// its log. The *meta leader* is the leader of the meta group.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KeyValueClient } from '../../../../ts/client/key-value-client.js';
import { LocalTransport } from '../../../../ts/client/local-transport.js';
import { type ControlMessage, decodeControlMessages } from '../../../../ts/proto/control-messages.js';
import { PEER_FRAME, PEER_PREFIX_BYTES } from '../../../../ts/proto/peer-frames.js';
import { ProcessClock } from '../../../../ts/simulation/virtual-clock.js';
import { goldenFile } from '../../../support/golden.js';
import { maskNumbers } from '../../../support/messages.js';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';

const assertGolden = goldenFile(import.meta.url);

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

test('a node learns of the shards that were created while it waited for its recovery quorum', async () => {
  await using harness = await ShardedHarness.open({ seed: 2, nodes: 5, splits: SPLITS });
  const { sim, cluster } = harness;
  // One node restarts from an old copy of its data directory while another node is down.
  const [rolledBack = 0, crashedNode = 0] = sim.ids.filter((id) => id !== sim.leader());
  const node = sim.node(rolledBack);
  await harness.crash(rolledBack);
  node.copyDirectory();
  await harness.start(rolledBack);
  for (const digit of '0369') await harness.runUntilDone(harness.textKv.put(digit, 'x'));
  await harness.crash(rolledBack, crashedNode);
  node.rollBack(); // Restore the old copy. The node must then hear from a set of peers, its recovery quorum.
  // The node's warning for the operator, or '' if it has none.
  const problem = (): string => sim.node(rolledBack).multiRaft?.cluster.problem ?? '';
  await harness.start(rolledBack);
  await harness.runUntil(() => problem() !== '', 'the node to detect the rollback');
  const { shards } = await harness.fetchShards();
  // A shard keeps its quorum unless both affected nodes are among its three replicas.
  const hasQuorum = ({ nodes }: { nodes: readonly number[] }): boolean =>
    !nodes.includes(rolledBack) || !nodes.includes(crashedNode);
  const starts = shards.filter(hasQuorum).map(({ start }) => Buffer.from(start).toString() || '0');
  assert.notEqual(starts.length, 0);
  for (const digit of starts) await harness.runUntilDone(cluster.split(`${digit}5`));
  assertGolden('older copy waits for a peer', maskNumbers(problem()));
  await harness.runFor(5_000);
  await harness.start(crashedNode);
  await harness.runUntil(() => problem() === '', 'the node to finish recovery');
  // An in-process client, as used by `Store` and the HTTP API on that node.
  const clock = new ProcessClock(sim.time);
  const kv = new KeyValueClient({
    ...{
      transport: new LocalTransport(sim.kvNode(rolledBack).service),
      clock,
      keepAliveClock: clock,
      random: sim.random,
    },
    ...{ timeoutMs: 60_000, queueCommandsMax: 1_000, queueBytesMax: 1_000_000 },
  });
  for (const digit of '0369')
    for (const key of [`${digit}1`, `${digit}7`]) await harness.runUntilDone(kv.put(key, 'x'));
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
