// A leader proposes nothing for a change that is already in effect. Its view of that must not be out of date.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { stampRequest } from '../../../ts/proto/command-batch.js';
import { FRAME } from '../../../ts/proto/frame.js';
import { KIND_OFFSET, PEER_FRAME } from '../../../ts/proto/peer-frames.js';
import { encodePlacementRequest, type PlacementRequest } from '../../../ts/proto/placement.js';
import { errorCodeOrKind, membersFrame, putFrame } from '../../support/simulated/frames.js';
import { changeMembership } from '../../support/simulated/membership.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

function placementFrame(request: PlacementRequest): Buffer {
  const frame = Buffer.from(encodePlacementRequest(request));
  stampRequest(frame, FRAME.placement, /* requestId */ 1, /* deadlineMs */ 5_000);
  return frame;
}

const CHANGES: Record<string, () => Buffer> = {
  'the number of voters': () => membersFrame({ type: 'voters', count: 5 }),
  'the cancellation of a removal': () => membersFrame({ type: 'cancelRemoval', id: 2 }),
  'the duration of read leases': () => membersFrame({ type: 'readLease', ms: 0 }),
  'the number of replicas': () => placementFrame({ type: 'replicas', count: 3 }),
  'the nodes of a shard': () => placementFrame({ type: 'move', shard: 2, nodes: [1, 2, 3] }),
  'the release of a shard': () => placementFrame({ type: 'release', shard: 2 }),
};

const INVALID_CHANGES: Record<string, () => Buffer> = {
  'the removal of an unknown node': () => membersFrame({ type: 'remove', id: 4 }),
  'a cancellation for an unknown node': () => membersFrame({ type: 'cancelRemoval', id: 4 }),
  'the release of an unknown shard': () => placementFrame({ type: 'release', shard: 99 }),
};

/** Opens a sharded cluster. `send` returns the code of the error, or 'acknowledged'. */
async function open() {
  const harness = await ShardedHarness.open({ seed: 540, nodes: 3, splits: '5' });
  const client = new FrameClient(harness.sim);
  const send = async (node: number, frame: Buffer): Promise<string> => {
    const id = client.send(node, frame);
    await harness.runUntil(() => client.responses.has(id), 'the response');
    const response = client.responses.get(id) ?? assert.fail();
    return response.kind === 'error' ? response.error.code : 'acknowledged';
  };
  return { harness, sim: harness.sim, send, [Symbol.asyncDispose]: () => harness[Symbol.asyncDispose]() };
}

for (const [changes, answer] of [
  [CHANGES, 'acknowledged'],
  [INVALID_CHANGES, 'ERAFT_BAD_REQUEST'],
] as const) {
  for (const [name, createFrame] of Object.entries(changes)) {
    test(`a leader answers a repeated change only while it has a quorum: ${name}`, async () => {
      await using cluster = await open();
      const { sim, send } = cluster;
      const leader = sim.leader();
      for (let i = 0; i < 2; i++) assert.equal(await send(leader, createFrame()), answer);

      // For all that the leader knows, the other nodes have elected a successor, which has made other changes.
      const others = sim.ids.filter((id) => id !== leader);
      sim.hub.partition([leader], others);
      assert.equal(await send(leader, createFrame()), 'ERAFT_NOT_LEADER');
    });
  }
}

test('a node that leads again after a few milliseconds sees the placement settings of the leader in between', async () => {
  await using cluster = await open();
  const { harness, sim, send } = cluster;
  const first = sim.leader();
  const second = sim.ids.find((id) => id !== first) ?? assert.fail();
  // The rounds begin at different times within a tick.
  for (let round = 0; round < 6; round++) {
    await harness.runFor(507);
    assert.equal(await send(first, membersFrame({ type: 'lead', id: second })), 'acknowledged');
    const isPinned = round % 2 === 0;
    const change: PlacementRequest = isPinned
      ? { type: 'move', shard: 2, nodes: [1, 2, 3] }
      : { type: 'release', shard: 2 };
    assert.equal(await send(second, placementFrame(change)), 'acknowledged');
    assert.equal(await send(second, membersFrame({ type: 'lead', id: first })), 'acknowledged');
    const { shards } = await harness.fetchShards();
    assert.equal(shards.find(({ id }) => id === 2)?.pinned, isPinned);
  }
});

test('of two queued changes of one setting, the later one takes effect last', async () => {
  await using sim = await Simulation.start({ seed: 542 });
  const client = new FrameClient(sim);
  changeMembership(sim, client, { type: 'readLease', ms: 0 });
  const leader = sim.leader();
  // When the first change commits, the configuration satisfies the third, but the second has yet to run.
  client.send(leader, membersFrame({ type: 'voters', count: 5 }));
  client.send(leader, membersFrame({ type: 'readLease', ms: 500 }));
  assert.equal(errorCodeOrKind(client.call(leader, membersFrame({ type: 'readLease', ms: 0 }))), 'members');
  sim.run(1_000);
  assert.equal(sim.node(leader).multiRaft?.membership.conf.readLeaseMs, 0);
});

/** Requests the removal of a follower, and its cancellation once the removal is in the leader's log. */
function cancelProposedRemoval(sim: Simulation, client: FrameClient) {
  const leader = sim.leader();
  const id = sim.ids.find((each) => each !== leader) ?? assert.fail();
  const removal = membersFrame({ type: 'remove', id, force: true }, /* deadlineMs */ 10_000);
  const requests = [client.send(leader, removal)];
  while (!sim.node(leader).multiRaft?.metaReplica.latestConf.isJoint) sim.run(0.02);
  requests.push(client.send(leader, membersFrame({ type: 'cancelRemoval', id }, /* deadlineMs */ 10_000)));
  return { id, answers: () => answersTo(sim, client, requests) };
}

function answersTo(sim: Simulation, client: FrameClient, requests: readonly number[]): string[] {
  sim.runUntil(() => requests.every((request) => client.responses.has(request)), 'the responses');
  return requests.map((request) => errorCodeOrKind(client.responses.get(request) ?? assert.fail()));
}

test('a removal is not reported as cancelled if the cancellation comes too late', async () => {
  await using sim = await Simulation.start({ seed: 544 });
  const client = new FrameClient(sim);
  changeMembership(sim, client, { type: 'voters', count: 3 });
  const { id, answers } = cancelProposedRemoval(sim, client);
  assert.deepEqual(answers(), ['ERAFT_NOT_LEADER', 'ERAFT_BAD_REQUEST']);
  const { nodes } = changeMembership(sim, client, { type: 'remove', id, force: true });
  assert.ok(nodes.every((node) => node.id !== id));
});

test('a removal is not reported as cancelled if the leader loses its quorum before the cancellation', async () => {
  await using sim = await Simulation.start({ seed: 545 });
  const client = new FrameClient(sim);
  changeMembership(sim, client, { type: 'voters', count: 3 });
  const leader = sim.leader();
  const { answers } = cancelProposedRemoval(sim, client);
  const others = sim.ids.filter((id) => id !== leader);
  sim.hub.partition([leader], others);
  assert.deepEqual(answers(), ['ERAFT_NOT_LEADER', 'ERAFT_NOT_LEADER']);
});

test('a removal that is still queued fails when it is cancelled, and the node stays', async () => {
  await using sim = await Simulation.start({ seed: 546 });
  const client = new FrameClient(sim);
  changeMembership(sim, client, { type: 'voters', count: 3 });
  const leader = sim.leader();
  const id = sim.ids.find((each) => each !== leader) ?? assert.fail();
  const requests = [
    client.send(leader, membersFrame({ type: 'voters', count: 5 })),
    client.send(leader, membersFrame({ type: 'remove', id, force: true })),
    client.send(leader, membersFrame({ type: 'cancelRemoval', id })),
  ];
  assert.deepEqual(answersTo(sim, client, requests), ['members', 'ERAFT_BAD_REQUEST', 'members']);
  sim.run(1_000);
  assert.ok(sim.node(leader).multiRaft?.membership.conf.members.has(id));
});

/** Opens a cluster in which shard 2 is on nodes 1 to 3, node 1 leads the meta group, and node 4 is down. */
async function openWithStoppedNode() {
  const harness = await ShardedHarness.open({ seed: 547, nodes: 5, splits: '5' });
  await harness.runUntilDone(harness.cluster.move(2, [1, 2, 3], { force: true }));
  await harness.runUntilDone(harness.cluster.move(3, [4], { force: true }));
  await harness.runUntilDone(harness.cluster.lead(1));
  await harness.crash(4);
  await harness.runFor(1_000);
  return harness;
}

const WAITING_CHANGES: Record<string, readonly [earlier: () => Buffer, later: () => Buffer]> = {
  'a move, by another move': [
    () => placementFrame({ type: 'move', shard: 2, nodes: [1, 2, 4], force: true }),
    () => placementFrame({ type: 'move', shard: 2, nodes: [1, 2, 3], force: true }),
  ],
  'a move, by a release': [
    () => placementFrame({ type: 'move', shard: 2, nodes: [1, 2, 4], force: true }),
    () => placementFrame({ type: 'release', shard: 2, force: true }),
  ],
  'a removal, by a cancellation': [
    () => membersFrame({ type: 'remove', id: 5 }, /* deadlineMs */ 10_000),
    () => membersFrame({ type: 'cancelRemoval', id: 5 }, /* deadlineMs */ 10_000),
  ],
};

for (const [name, [earlier, later]] of Object.entries(WAITING_CHANGES)) {
  for (const [hasQuorum, answers] of [
    [true, ['ERAFT_BAD_REQUEST', 'acknowledged']],
    [false, ['ERAFT_NOT_LEADER', 'ERAFT_NOT_LEADER']],
  ] as const) {
    test(`a waiting change is superseded only by one that takes effect: ${name}, quorum ${hasQuorum}`, async () => {
      await using harness = await openWithStoppedNode();
      const client = new FrameClient(harness.sim);
      const requests = [client.send(1, earlier())];
      await harness.runUntilDone(harness.cluster.setVoters(7));
      await harness.runFor(500);
      assert.equal(client.responses.size, 0);
      if (!hasQuorum) harness.sim.hub.partition([1], [2, 3, 4, 5]);
      requests.push(client.send(1, later()));
      await harness.runUntil(() => client.responses.size === 2, 'the responses');
      const responses = requests.map((request) => client.responses.get(request));
      assert.deepEqual(
        responses.map((response) => (response?.kind === 'error' ? response.error.code : 'acknowledged')),
        answers,
      );
    });
  }
}

test('a stored move has an unknown outcome if the meta group has no quorum at its deadline', async () => {
  await using harness = await openWithStoppedNode();
  const { sim, cluster } = harness;
  const moving = assert.rejects(cluster.move(2, [1, 2, 4], { force: true, timeoutMs: 5_000 }), {
    code: 'ERAFT_TIMEOUT',
    outcome: 'unknown',
  });
  await harness.runFor(500);
  await harness.crash(...sim.ids.filter((id) => id !== 4));
  await harness.runUntilDone(moving);
});

test('a reply that waits for the confirmation of leadership keeps the index of its configuration', async () => {
  await using sim = await Simulation.start({ seed: 543 });
  const client = new FrameClient(sim);
  const { index } = changeMembership(sim, client, { type: 'voters', count: 5 });
  const leader = sim.leader();
  sim.hub.faultModel = (_from, _to, frame) => ({
    delays: frame[KIND_OFFSET] === PEER_FRAME.readRounds ? [] : [1],
    inOrder: true,
  });
  const id = client.send(leader, membersFrame({ type: 'voters', count: 5 }));
  changeMembership(sim, client, { type: 'voters', count: 7 });
  assert.ok(!client.responses.has(id));
  sim.hub.faultModel = null;
  sim.runUntil(() => client.responses.has(id), 'the response');
  const response = client.responses.get(id);
  assert.ok(response?.kind === 'members');
  assert.deepEqual([response.members.voters, response.members.index], [5, index]);
});

test('a new leader does not answer a change from a configuration that a later one in its log replaces', async () => {
  await using sim = await Simulation.start({ seed: 541 });
  const client = new FrameClient(sim);
  const oldLeader = sim.waitForLeader();
  sim.run(500);
  const [newLeader = 0, other = 0] = sim.ids.filter((id) => id !== oldLeader);
  const votersOn = (id: number) => sim.node(id).multiRaft?.membership.conf.voters;
  await sim.crash(newLeader);
  for (const count of [5, 7]) changeMembership(sim, client, { type: 'voters', count });
  // `other` lacks this write, and so cannot win the next election.
  await sim.crash(other);
  client.send(oldLeader, putFrame([{ key: 'k', value: 'v' }]));
  // `newLeader` crashes when both configurations are in its log, but it has saved neither as committed.
  await sim.start(newLeader);
  while (votersOn(newLeader) !== 7) sim.run(0.02);
  await sim.crash(newLeader);
  await sim.crash(oldLeader);
  await sim.start(newLeader);
  await sim.start(other);
  while (sim.node(newLeader).raft?.role !== 'leader') sim.run(0.02);
  assert.equal(votersOn(newLeader), 3);

  assert.equal(errorCodeOrKind(client.call(newLeader, membersFrame({ type: 'voters', count: 5 }))), 'members');
  sim.run(1_000);
  assert.deepEqual([votersOn(newLeader), votersOn(other)], [5, 5]);
});
