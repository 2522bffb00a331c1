// Tests shard placement: balancing replicas across nodes, manual moves, and draining nodes that are removed or
// replaced. After a manual move, the shard is `pinned` to the `wanted` nodes, and automatic balancing leaves it there.
// `leader` is the leader of the meta group. A successful membership request has a response of the kind 'members'.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { WireShardInfo } from '../../../ts/proto/placement.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, goldenErrors, maskNumbers } from '../../support/messages.js';
import { errorCodeOrKind, membersFrame, putFrame, readFrame } from '../../support/simulated/frames.js';
import { joinNode } from '../../support/simulated/membership.js';
import { base64, requestPlacement, runForAsync, runUntilAsync, withGroup } from '../../support/simulated/shards.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

const assertGolden = goldenFile(import.meta.url);
const goldenError = goldenErrors(assertGolden);

/** Returns each shard's key range and nodes, as a node reports them. */
async function shardsOf(sim: Simulation, nodeId: number): Promise<readonly WireShardInfo[]> {
  return (await requestPlacement(sim, nodeId, { type: 'shards' })).shards;
}

/** Waits until every shard has `replicas` voters and no learners, and returns the shards. */
async function waitForPlacement(sim: Simulation, nodeId: number, replicas = 3): Promise<readonly WireShardInfo[]> {
  for (let i = 0; i < 200; i++) {
    const shards = await shardsOf(sim, nodeId);
    if (shards.every(({ nodes, learners }) => nodes.length === replicas && learners.length === 0)) return shards;
    const end = sim.time.now() + 100;
    await runUntilAsync(sim, () => sim.time.now() >= end, 'time to pass');
  }
  throw new Error(`shards are still moving: ${JSON.stringify(await shardsOf(sim, nodeId))}`);
}

test('shards are balanced over five nodes, and a moved shard is on the requested nodes and readable through any node', async () => {
  await using sim = await Simulation.start({ seed: 911, ids: [1, 2, 3, 4, 5] });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  for (const key of ['a', 'h', 'p', 'x']) client.call(leader, putFrame([{ key, value: `of ${key}` }]));
  for (const key of ['g', 'n', 't']) await requestPlacement(sim, leader, { type: 'split', key: base64(key) });
  const shards = await waitForPlacement(sim, leader);
  assert.equal(shards.length, 4);
  const counts = sim.ids.map((id) => shards.filter(({ nodes }) => nodes.includes(id)).length);
  assert.ok(Math.max(...counts) - Math.min(...counts) <= 1, `replicas per node: ${counts}`);
  const [first] = shards;
  assert.ok(first !== undefined);
  const targetNodes = [...sim.ids.filter((id) => !first.nodes.includes(id)), first.nodes[0] ?? 0];
  const moved = await requestPlacement(sim, leader, { type: 'move', shard: first.shard, nodes: targetNodes });
  const movedShard = moved.shards.find(({ shard }) => shard === first.shard);
  assert.deepEqual([...(movedShard?.nodes ?? [])].sort(), [...targetNodes].sort());
  for (const id of sim.ids) {
    const response = client.call(id, withGroup(first.shard, readFrame(['a'])));
    assert.deepEqual(
      response.kind === 'values' && response.values,
      ['of a'],
      `read through node ${id}: ${errorCodeOrKind(response)}`,
    );
  }
});

test('removing a node first moves its replicas to other nodes', async () => {
  await using sim = await Simulation.start({ seed: 912, ids: [1, 2, 3, 4, 5] });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  for (const key of ['g', 'n']) await requestPlacement(sim, leader, { type: 'split', key: base64(key) });
  await waitForPlacement(sim, leader);
  const leavingNode = sim.ids.find((id) => id !== leader) ?? 0;
  const request = client.send(leader, membersFrame({ type: 'remove', id: leavingNode }, 60_000));
  await runUntilAsync(sim, () => client.responses.has(request), 'the node to be removed', 60_000);
  assert.equal(errorCodeOrKind(client.responses.get(request) ?? { kind: 'other', frame: 0 }), 'members');
  for (const { nodes, learners } of await shardsOf(sim, leader))
    assert.ok(![...nodes, ...learners].includes(leavingNode));
});

test('when a replacement is rejected, the node keeps its replicas', async () => {
  await using sim = await Simulation.start({ seed: 916, ids: [1, 2, 3, 4, 5] });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  for (const key of ['g', 'n']) await requestPlacement(sim, leader, { type: 'split', key: base64(key) });
  const placements = (shards: readonly WireShardInfo[]): unknown =>
    shards.map(({ shard, nodes }) => [shard, [...nodes].sort()]);
  const before = placements(await waitForPlacement(sim, leader));
  // The replacement is invalid, because `by` is already a voter.
  const [id = 0, by = 0] = sim.ids.filter((other) => other !== leader);
  const request = client.send(leader, membersFrame({ type: 'replace', id, by }, 60_000));
  await runUntilAsync(sim, () => client.responses.has(request), 'the replacement to be rejected', 60_000);
  assert.equal(errorCodeOrKind(client.responses.get(request) ?? { kind: 'other', frame: 0 }), 'ERAFT_BAD_REQUEST');
  assert.deepEqual(placements(await shardsOf(sim, leader)), before);
});

test('removing a node clears the placement overrides that name it, and they stay cleared after a leader change', async () => {
  await using sim = await Simulation.start({ seed: 917, ids: [1, 2, 3, 4, 5] });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  await requestPlacement(sim, leader, { type: 'split', key: base64('m') });
  const shard = (await waitForPlacement(sim, leader))[1]?.shard ?? 0;
  const [leavingNode = 0, ...others] = sim.ids.filter((id) => id !== leader);
  await requestPlacement(sim, leader, { type: 'move', shard, nodes: [leavingNode, ...others.slice(0, 1)] });
  const request = client.send(leader, membersFrame({ type: 'remove', id: leavingNode }, 60_000));
  await runUntilAsync(sim, () => client.responses.has(request), 'the node to be removed', 60_000);
  const overrideOf = async (nodeId: number): Promise<unknown> => {
    const found = (await waitForPlacement(sim, nodeId)).find((info) => info.shard === shard);
    return [found?.pinned, found?.wanted];
  };
  await runForAsync(sim, 2_000);
  assert.deepEqual(await overrideOf(leader), [false, []]);
  const newLeader = others[0] ?? 0;
  assert.equal(errorCodeOrKind(client.call(leader, membersFrame({ type: 'lead', id: newLeader }))), 'members');
  await runForAsync(sim, 2_000);
  assert.deepEqual(await overrideOf(newLeader), [false, []]);
});

test('a move that times out reports the unreachable node or the leaderless shard that blocks it', async () => {
  await using sim = await Simulation.start({ seed: 918, ids: [1, 2, 3, 4, 5] });
  const leader = sim.waitForLeader();
  await requestPlacement(sim, leader, { type: 'split', key: base64('m') });
  const [first = 0, second = 0] = (await waitForPlacement(sim, leader)).map(({ shard }) => shard);
  const crashedNode = sim.ids.find((id) => id !== leader) ?? 0;
  const move = (shard: number, nodes: readonly number[]) =>
    requestPlacement(sim, leader, { type: 'move', shard, nodes });
  // Put this shard's only replica on the node that is about to crash, so that the shard loses its leader.
  await move(second, [crashedNode]);
  await sim.crash(crashedNode);
  await runForAsync(sim, 1_000);
  await assert.rejects(
    move(first, [leader, crashedNode]),
    goldenError('move to an unreachable node', 'ERAFT_TIMEOUT', { mentions: [crashedNode], mask: maskNumbers }),
  );
  await assert.rejects(
    move(second, [leader]),
    goldenError('move of a shard without a leader', 'ERAFT_TIMEOUT', { mentions: [second], mask: maskNumbers }),
  );
});

test('when two moves of one shard overlap, the later one takes effect and the earlier one fails', async () => {
  await using sim = await Simulation.start({ seed: 913, ids: [1, 2, 3, 4, 5] });
  const leader = sim.waitForLeader();
  await requestPlacement(sim, leader, { type: 'split', key: base64('m') });
  const [first] = await waitForPlacement(sim, leader);
  assert.ok(first !== undefined);
  const { shard } = first;
  const earlierMove = assert.rejects(
    requestPlacement(sim, leader, { type: 'move', shard, nodes: [1, 2, 3] }),
    goldenError('superseded move', 'ERAFT_BAD_REQUEST', { mask: maskNumbers }),
  );
  await requestPlacement(sim, leader, { type: 'move', shard, nodes: [3, 4, 5] });
  await earlierMove;
  const end = sim.time.now() + 2_000;
  await runUntilAsync(sim, () => sim.time.now() >= end, 'time to pass');
  const found = (await shardsOf(sim, leader)).find((info) => info.shard === shard);
  assert.deepEqual(
    [[...(found?.nodes ?? [])].sort(), found?.wanted],
    [
      [3, 4, 5],
      [3, 4, 5],
    ],
  );
});

test('a node that is being replaced receives no replicas while its replacement is down', async () => {
  await using sim = await Simulation.start({ seed: 913, ids: [1, 2, 3, 4, 5] });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  for (const key of ['g', 'n']) await requestPlacement(sim, leader, { type: 'split', key: base64(key) });
  const newNode = await joinNode(sim, client);
  await waitForPlacement(sim, leader);
  const leavingNode = sim.ids.find((id) => id !== leader) ?? 0;
  await sim.crash(newNode);
  await runForAsync(sim, 1_000);
  const request = client.send(leader, membersFrame({ type: 'replace', id: leavingNode, by: newNode }, 60_000));
  const hasNoReplicas = async (): Promise<boolean> => {
    const shards = await shardsOf(sim, leader);
    return shards.every(({ nodes, learners }) => ![...nodes, ...learners].includes(leavingNode));
  };
  await runForAsync(sim, 5_000);
  for (let second = 5; second < 30; second++) {
    assert.ok(await hasNoReplicas(), `after ${second} s`);
    await runForAsync(sim, 1_000);
  }
  assert.ok(!client.responses.has(request), 'the replacement must wait for the new node');
  await sim.start(newNode);
  await runUntilAsync(sim, () => client.responses.has(request), 'the replacement to finish', 30_000);
  assert.equal(errorCodeOrKind(client.responses.get(request) ?? { kind: 'other', frame: 0 }), 'members');
  assert.ok(await hasNoReplicas());
});

test('when a replacement that has timed out is cancelled, the drained node receives replicas again', async () => {
  await using sim = await Simulation.start({ seed: 914, ids: [1, 2, 3] });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  await requestPlacement(sim, leader, { type: 'split', key: base64('g') });
  const newNode = await joinNode(sim, client);
  await sim.crash(newNode);
  await runForAsync(sim, 1_000);
  const leavingNode = sim.ids.find((id) => id !== leader) ?? 0;
  const request = client.send(leader, membersFrame({ type: 'replace', id: leavingNode, by: newNode }, 20_000));
  const hasAllShards = async (): Promise<boolean> =>
    (await shardsOf(sim, leader)).every(({ nodes }) => nodes.includes(leavingNode));
  await runForAsync(sim, 15_000);
  assert.ok(!(await hasAllShards()));
  await runUntilAsync(sim, () => client.responses.has(request), 'the replacement to time out');
  assert.equal(errorCodeOrKind(client.responses.get(request) ?? { kind: 'other', frame: 0 }), 'ERAFT_TIMEOUT');
  assert.equal(
    errorCodeOrKind(client.call(leader, membersFrame({ type: 'cancelRemoval', id: leavingNode }))),
    'members',
  );
  await runForAsync(sim, 10_000);
  assert.ok(await hasAllShards());
});

test('removing a node with a shard that cannot move fails with an error that names the shard', async () => {
  await using sim = await Simulation.start({ seed: 915, ids: [1, 2, 3, 4, 5] });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  await requestPlacement(sim, leader, { type: 'split', key: base64('m') });
  const shard = (await waitForPlacement(sim, leader))[1]?.shard ?? 0;
  const crashedNode = sim.ids.find((id) => id !== leader) ?? 0;
  await requestPlacement(sim, leader, { type: 'move', shard, nodes: [crashedNode] });
  await sim.crash(crashedNode);
  const removeCrashedNode = async (): Promise<string> => {
    const request = client.send(leader, membersFrame({ type: 'remove', id: crashedNode }, 10_000));
    await runUntilAsync(sim, () => client.responses.has(request), 'a response');
    const found = client.responses.get(request);
    return found?.kind === 'error' ? found.error.message : `${found?.kind}`;
  };
  const errorMessage = await removeCrashedNode();
  assertMentions(errorMessage, shard, crashedNode);
  assertGolden('removal of the only node of a shard', maskNumbers(errorMessage));
  const others = (await shardsOf(sim, leader)).filter((info) => info.shard !== shard);
  for (const { nodes } of others) assert.ok(!nodes.includes(crashedNode), 'the other shards must still have moved');
});
