// Tests requests that arrive at a node that has no replica of their shard. The node forwards them to the shard's
// leader, which it finds in its shard map.
//
// The key space is split at '3', '6' and '9', so key '0' is in the first shard.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KeyValueClient } from '../../../../ts/client/key-value-client.js';
import { LocalTransport } from '../../../../ts/client/local-transport.js';
import { DEFAULT_NODE_LIMITS } from '../../../../ts/multiraft/options.js';
import { ProcessClock } from '../../../../ts/simulation/virtual-clock.js';
import { isRaftFrame } from '../../../../ts/transport/memory-network.js';
import { membersFrame, putFrame } from '../../../support/simulated/frames.js';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';
import { replicaOn, withGroup } from '../../../support/simulated/shards.js';
import { FrameClient } from '../../../support/simulated/simulation.js';

interface ShardPlacement {
  readonly id: number;
  readonly nodes: readonly number[];
  readonly nonMembers: readonly number[];
}

/**
 * Returns, for each shard, the nodes that have a replica and the nodes that do not. First waits until the latter have
 * deleted any leftover replica.
 */
async function shardPlacements(harness: ShardedHarness): Promise<[ShardPlacement, ...ShardPlacement[]]> {
  const { shards } = await harness.fetchShards();
  const [first, ...others] = shards.map(({ id, nodes }) => {
    return { id, nodes, nonMembers: harness.sim.ids.filter((node) => !nodes.includes(node)) };
  });
  assert.ok(first !== undefined);
  // A replica that was not told of its removal learns of it only when it starts an election, and is deleted then.
  const hasNoStaleReplicas = ({ id, nonMembers }: ShardPlacement): boolean =>
    nonMembers.every((node) => !replicaOn(harness.sim, node, id));
  await harness.runUntil(() => [first, ...others].every(hasNoStaleReplicas), 'removed replicas to be deleted');
  return [first, ...others];
}

test('when its queue to a peer is full, a node retries forwarding once per tick and keeps serving other shards', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 4, splits: '369' });
  const { sim, textKv } = harness;
  const [{ id, nonMembers }] = await shardPlacements(harness);
  const [nonMember = 0] = nonMembers;
  // Make large forwarded frames from this node take 2 s to arrive. `hub` is the simulated network.
  const { hub } = sim;
  hub.faultModel = (from, _to, frame) => {
    const isSlow = from === nonMember && !isRaftFrame(frame) && frame.length > 100_000;
    return { delays: [isSlow ? 2_000 : 0.5], inOrder: !isSlow };
  };
  // An infinite retry loop would hang the test, so detect it by counting the rejected sends at each instant of virtual
  // time. Clients may fill half of the queue to the peer.
  const bytesInFlight = hub.bytesInFlight.bind(hub);
  let currentInstant = { at: 0, rejectedSends: 0 };
  let maxRejectedSends = 0;
  hub.bytesInFlight = (from, to): number => {
    const bytes = bytesInFlight(from, to);
    const isAccepted = bytes <= DEFAULT_NODE_LIMITS.peerQueueBytesMax / 2;
    if (currentInstant.at !== sim.time.now()) currentInstant = { at: sim.time.now(), rejectedSends: 0 };
    if (!isAccepted) maxRejectedSends = Math.max(maxRejectedSends, ++currentInstant.rejectedSends);
    if (currentInstant.rejectedSends > 1_000) throw new Error('infinite retry loop within one tick');
    return bytes;
  };
  const client = new FrameClient(sim);
  const value = new Uint8Array(900_000);
  // 45 MB of writes, which fill that half.
  const writes = Array.from({ length: 50 }, () =>
    client.send(nonMember, withGroup(id, putFrame([{ key: '0', value }], { deadlineMs: 60_000 }))),
  );
  // A tick happens at one instant of virtual time. The bound of 100 below allows one attempt for each of the 50 writes.
  await harness.runFor(1_000);
  assert.ok(
    maxRejectedSends > 0 && maxRejectedSends < 100,
    `${maxRejectedSends} rejected forwarding attempts at one instant`,
  );
  await harness.runUntilDone(textKv.put('5', 'another shard'));
  await harness.runUntil(() => writes.every((write) => client.responses.has(write)), 'all responses', 60_000);
  assert.deepEqual(new Set(writes.map((write) => client.responses.get(write)?.kind)), new Set(['written']));
});

test('when a node fails, its waiting requests fail with ERAFT_FAILED as not applied', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 4, splits: '369' });
  const { sim } = harness;
  const [{ id, nodes, nonMembers }] = await shardPlacements(harness);
  const [nonMember = 0] = nonMembers;
  // Crash all replicas of the shard, so that the requests have to wait.
  await harness.crash(...nodes);
  await harness.runFor(100);
  const client = new FrameClient(sim);
  // One request for a shard, and one for the meta group.
  const frames = [withGroup(id, putFrame([{ key: '0', value: 'x' }])), membersFrame({ type: 'list' })];
  const waiting = frames.map((frame) => client.send(nonMember, frame));
  await harness.runFor(200);
  // This is the failure under test: a fatal error stops the node at which the requests are waiting.
  sim.node(nonMember).multiRaft?.fail(new Error('the disk is broken'));
  for (const request of waiting) {
    const response = client.responses.get(request);
    assert.ok(response?.kind === 'error');
    assert.deepEqual([response.error.code, response.error.outcome], ['ERAFT_FAILED', 'not-applied']);
  }
});

test('a non-member that receives a misrouted request names the leader of that shard, not the meta leader', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 5, splits: '369' });
  const { sim } = harness;
  await harness.runFor(2_000); // Let the leaders spread over the nodes.
  const leaderOf = (group: number): number => sim.node(1).multiRaft?.shardMap.find(group)?.leader ?? 0;
  const placement = (await shardPlacements(harness)).find(({ id }) => leaderOf(id) !== sim.leader());
  assert.ok(placement !== undefined);
  const { id, nonMembers } = placement;
  const [first = 0, second = 0] = nonMembers;
  const { shardMap } = sim.node(first).multiRaft ?? {};
  const descriptor = shardMap?.find(id);
  assert.ok(descriptor !== undefined);
  // Make `first` believe that `second`, another non-member, leads the shard.
  shardMap?.merge({ ...descriptor, term: descriptor.term + 1, leader: second });
  const response = new FrameClient(sim).call(first, withGroup(id, putFrame([{ key: '0', value: 'x' }])));
  assert.ok(response.kind === 'error');
  assert.deepEqual([response.error.code, response.error.leader?.id], ['ERAFT_NOT_LEADER', descriptor.leader]);
});

test('a watch receives its changes although other watches hold all slots for forwarded long polls', async () => {
  const options = { limits: { forwardFramesMax: 2 } };
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 4, splits: '369', options });
  const [{ nonMembers }] = await shardPlacements(harness);
  const clock = new ProcessClock(harness.sim.time);
  const transport = new LocalTransport(harness.sim.kvNode(nonMembers[0] ?? 0).service);
  const kv = new KeyValueClient({ transport, clock, keepAliveClock: clock, random: harness.sim.random });
  const firstChange = async (key: string): Promise<string | undefined> => {
    for await (const { type } of kv.watch({ key })) return type;
    return undefined;
  };
  const holderOfSlot = firstChange('0');
  await harness.runFor(500);
  const other = firstChange('1');
  await harness.runFor(500);
  await harness.runUntilDone(harness.textKv.put('1', 'x'));
  assert.equal(await harness.runUntilDone(other), 'put');
  await harness.runUntilDone(harness.textKv.put('0', 'x'));
  assert.equal(await harness.runUntilDone(holderOfSlot), 'put');
});

test('the initial scan of a watch does not pause between pages when all slots for long polls are taken', async () => {
  const options = { limits: { forwardFramesMax: 2 } };
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 4, splits: '369', options });
  const [{ nonMembers }] = await shardPlacements(harness);
  const clock = new ProcessClock(harness.sim.time);
  const transport = new LocalTransport(harness.sim.kvNode(nonMembers[0] ?? 0).service);
  const kv = new KeyValueClient({ transport, clock, keepAliveClock: clock, random: harness.sim.random });
  const keyCount = 8;
  // Each value fills a page.
  for (let i = 0; i < keyCount; i++) await harness.runUntilDone(harness.textKv.put(`1${i}`, 'x'.repeat(530_000)));
  const receive = async (prefix: string, count: number): Promise<void> => {
    let received = 0;
    for await (const { type } of kv.watch({ prefix, initial: true }))
      if (type === 'put' && ++received === count) return;
  };
  const holderOfSlot = receive('0', 1);
  await harness.runFor(500);
  const startedAt = clock.now();
  await harness.runUntilDone(receive('1', keyCount));
  const elapsedMs = clock.now() - startedAt;
  await harness.runUntilDone(harness.textKv.put('0', 'x'));
  await harness.runUntilDone(holderOfSlot);
  assert.ok(elapsedMs < 1_000, `${elapsedMs} ms`);
});
