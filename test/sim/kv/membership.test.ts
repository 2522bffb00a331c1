// Tests membership changes (join, promotion, replacement and removal) while the cluster serves requests, with and
// without faults. A new node joins as a learner, and is promoted automatically. The `voters` request sets the target
// number of voters, and `lead` transfers leadership.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MembersReply } from '../../../ts/proto/members.js';
import { AppendClient, checkAppendHistory } from '../../support/kv/append-workload.js';
import { seeds } from '../../support/seeds.js';
import { errorCodeOrKind, membersFrame, putFrame, readFrame } from '../../support/simulated/frames.js';
import { changeMembership, joinNode } from '../../support/simulated/membership.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

const formatRoles = ({ nodes }: MembersReply): string => nodes.map(({ id, role }) => `${id} ${role}`).join(', ');

function waitForRoles(sim: Simulation, adminClient: FrameClient, expected: string): void {
  sim.runUntil(() => formatRoles(changeMembership(sim, adminClient, { type: 'list' })) === expected, expected);
}

test('a standalone store keeps its data as it grows to five nodes, replaces a node and removes its leader', async () => {
  await using sim = await Simulation.start({ seed: 501, ids: [1] });
  const adminClient = new FrameClient(sim);
  sim.waitForLeader();
  assert.equal(errorCodeOrKind(adminClient.call(1, putFrame([{ key: 'k', value: 'v' }]))), 'written');
  await joinNode(sim, adminClient);
  sim.run(2_000);
  assert.equal(
    formatRoles(changeMembership(sim, adminClient, { type: 'list' })),
    '1 voter, 2 learner',
    'the second node must stay a learner, because two voters tolerate no more failures than one',
  );
  for (let ms = 0; ms < 2_000; ms++) {
    sim.run(1);
    assert.equal(sim.node(2).raft?.leader, 1, 'the learner must keep following node 1');
  }
  await joinNode(sim, adminClient);
  waitForRoles(sim, adminClient, '1 voter, 2 voter, 3 voter');
  changeMembership(sim, adminClient, { type: 'voters', count: 5 });
  await joinNode(sim, adminClient);
  await joinNode(sim, adminClient);
  waitForRoles(sim, adminClient, '1 voter, 2 voter, 3 voter, 4 voter, 5 voter');
  await sim.crash(5);
  const newNode = await joinNode(sim, adminClient);
  changeMembership(sim, adminClient, { type: 'replace', id: 5, by: newNode });
  assert.equal(
    formatRoles(changeMembership(sim, adminClient, { type: 'list' })),
    '1 voter, 2 voter, 3 voter, 4 voter, 6 voter',
  );
  const leader = sim.waitForLeader();
  changeMembership(sim, adminClient, { type: 'remove', id: leader });
  sim.runUntil(() => ![0, leader].includes(sim.leader()), 'a new leader');
  sim.run(2_000);
  assert.equal(sim.kvNode(leader).service.role, 'removed');
  for (const id of sim.ids.filter((other) => other !== leader && other !== 5)) {
    const response = adminClient.call(id, readFrame(['k']));
    assert.ok(response.kind === 'values', errorCodeOrKind(response));
    assert.deepEqual(response.values, ['v']);
  }
  // The membership survives a power failure of all nodes.
  const remaining = sim.ids.filter((id) => id !== leader && id !== 5);
  for (const id of remaining) await sim.crash(id);
  for (const id of remaining) await sim.start(id);
  sim.waitForLeader();
  assert.equal(errorCodeOrKind(adminClient.call(remaining[0] ?? 0, putFrame([{ key: 'k', value: 'w' }]))), 'written');
});

test('the original node restarts with its standalone options after other nodes have joined', async () => {
  await using sim = await Simulation.start({ seed: 502, ids: [1] }); // Node 1's options list no peers.
  const adminClient = new FrameClient(sim);
  sim.waitForLeader();
  await joinNode(sim, adminClient);
  await joinNode(sim, adminClient);
  waitForRoles(sim, adminClient, '1 voter, 2 voter, 3 voter');
  await sim.crash(1);
  await sim.start(1);
  sim.runUntil(() => sim.kvNode(1).service.role === 'follower' || sim.leader() === 1, 'node 1 to rejoin');
});

for (const seed of seeds(511, 512, 513, 514, 515, 516)) {
  test(`no write is lost when members are replaced under crashes and partitions; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const clients = ['a', 'b', 'c', 'd'].map((name) => new AppendClient(sim, name));
    const adminClient = new FrameClient(sim);
    // Also passed to `changeMembership`, so that the clients keep working while it waits between retries.
    const stepClients = (): void => {
      for (const client of clients) client.step();
    };
    const runWorkload = (steps: number): void => {
      for (let i = 0; i < steps; i++) {
        sim.run(8 * sim.random());
        stepClients();
      }
    };
    sim.waitForLeader();
    sim.hub.lossRate = 0.02;
    for (let phase = 0; phase < 8; phase++) {
      runWorkload(60);
      const newNode = await joinNode(sim, adminClient);
      runWorkload(60);
      const members = changeMembership(sim, adminClient, { type: 'list' }, stepClients).nodes.filter(
        ({ id }) => id !== newNode,
      );
      const victim = members[Math.floor(sim.random() * members.length)]?.id ?? 0;
      // The victim is crashed (0), isolated (1) or left running (2 and 3).
      const fault = Math.floor(sim.random() * 4);
      if (fault === 0) await sim.crash(victim);
      else if (fault === 1)
        sim.hub.partition(
          [victim],
          sim.ids.filter((id) => id !== victim),
        );
      changeMembership(sim, adminClient, { type: 'replace', id: victim, by: newNode }, stepClients);
      runWorkload(60);
      sim.hub.heal();
    }
    sim.hub.lossRate = 0;
    runWorkload(100);
    // All clients append to the key 'log'.
    const finalRead = adminClient.call(sim.waitForLeader(), readFrame(['log']));
    assert.ok(finalRead.kind === 'values', errorCodeOrKind(finalRead));
    checkAppendHistory(
      clients.flatMap((client) => client.operations),
      finalRead.values[0] ?? '',
    );
    assert.equal(
      changeMembership(sim, adminClient, { type: 'list' }).nodes.filter(({ role }) => role === 'voter').length,
      3,
    );
  });
}

test('a leadership transfer can be requested at any node, and fails if the transferee is down or unknown', async () => {
  await using sim = await Simulation.start({ seed: 521 });
  const adminClient = new FrameClient(sim);
  for (const expected of [2, 3, 1, 1]) {
    const previousLeader = sim.waitForLeader();
    sim.run(500); // Let the followers catch up.
    // The first request, for node 2, goes to the leader. The others go to a follower. The last one names the node that
    // already leads.
    const contactNode = expected === 2 ? previousLeader : (sim.ids.find((id) => id !== previousLeader) ?? 0);
    const response = adminClient.call(contactNode, membersFrame({ type: 'lead', id: expected }));
    assert.equal(response.kind, 'members', errorCodeOrKind(response));
    assert.equal(sim.leader(), expected);
  }
  await sim.crash(3);
  sim.run(500);
  assert.equal(errorCodeOrKind(adminClient.call(1, membersFrame({ type: 'lead', id: 3 }))), 'ERAFT_UNAVAILABLE');
  assert.equal(errorCodeOrKind(adminClient.call(1, membersFrame({ type: 'lead', id: 4 }))), 'ERAFT_BAD_REQUEST');
  assert.equal(sim.leader(), 1);
});
