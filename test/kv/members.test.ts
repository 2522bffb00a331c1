// Membership changes (join, promotion, replacement and removal) while the cluster serves requests, with and without
// faults.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MembersReply } from '../../ts/proto/members.js';
import { seeds } from '../support/seeds.js';
import { codeOf, membersFrame, putFrame, readFrame } from '../support/simulated/frames.js';
import { change, join } from '../support/simulated/members.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';
import { checkMarks, MarkClient } from './marks.js';

const roles = ({ nodes }: MembersReply): string => nodes.map(({ id, role }) => `${id} ${role}`).join(', ');

function untilRoles(sim: Simulation, asker: Asker, wanted: string): void {
  sim.until(() => roles(change(sim, asker, { type: 'list' })) === wanted, wanted);
}

test('a standalone store keeps its data as it grows to five nodes, replaces a node and removes its leader', async () => {
  await using sim = await Simulation.start({ seed: 501, ids: [1] });
  const asker = new Asker(sim);
  sim.untilLeader();
  assert.equal(codeOf(asker.ask(1, putFrame([{ key: 'k', value: 'v' }]))), 'written');
  await join(sim, asker);
  sim.run(2_000);
  assert.equal(
    roles(change(sim, asker, { type: 'list' })),
    '1 voter, 2 learner',
    'the second node must stay a learner, because two voters tolerate no more failures than one',
  );
  for (let ms = 0; ms < 2_000; ms++) {
    sim.run(1);
    assert.equal(sim.process(2).raft?.leader, 1, 'the learner must keep following node 1');
  }
  await join(sim, asker);
  untilRoles(sim, asker, '1 voter, 2 voter, 3 voter');
  change(sim, asker, { type: 'voters', count: 5 });
  await join(sim, asker);
  await join(sim, asker);
  untilRoles(sim, asker, '1 voter, 2 voter, 3 voter, 4 voter, 5 voter');
  await sim.crash(5);
  const newcomer = await join(sim, asker);
  change(sim, asker, { type: 'replace', id: 5, by: newcomer });
  assert.equal(roles(change(sim, asker, { type: 'list' })), '1 voter, 2 voter, 3 voter, 4 voter, 6 voter');
  const leader = sim.untilLeader();
  change(sim, asker, { type: 'remove', id: leader });
  sim.until(() => ![0, leader].includes(sim.leader()), 'a new leader');
  sim.run(2_000);
  assert.equal(sim.node(leader).service.role, 'removed');
  for (const id of sim.ids.filter((other) => other !== leader && other !== 5)) {
    const answer = asker.ask(id, readFrame(['k']));
    assert.ok(answer.kind === 'values', codeOf(answer));
    assert.deepEqual(answer.values, ['v']);
  }
  // The membership survives a power failure of all nodes.
  const left = sim.ids.filter((id) => id !== leader && id !== 5);
  for (const id of left) await sim.crash(id);
  for (const id of left) await sim.start(id);
  sim.untilLeader();
  assert.equal(codeOf(asker.ask(left[0] ?? 0, putFrame([{ key: 'k', value: 'w' }]))), 'written');
});

test('the original node restarts with its standalone options after other nodes have joined', async () => {
  await using sim = await Simulation.start({ seed: 502, ids: [1] }); // Node 1's options list no peers.
  const asker = new Asker(sim);
  sim.untilLeader();
  await join(sim, asker);
  await join(sim, asker);
  untilRoles(sim, asker, '1 voter, 2 voter, 3 voter');
  await sim.crash(1);
  await sim.start(1);
  sim.until(() => sim.node(1).service.role === 'follower' || sim.leader() === 1, 'node 1 to rejoin');
});

for (const seed of seeds(511, 512, 513, 514, 515, 516)) {
  test(`no write is lost when members are replaced under crashes and partitions; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const clients = ['a', 'b', 'c', 'd'].map((name) => new MarkClient(sim, name));
    const asker = new Asker(sim);
    const step = (): void => {
      for (const client of clients) client.step();
    };
    const work = (times: number): void => {
      for (let i = 0; i < times; i++) {
        sim.run(8 * sim.random());
        step();
      }
    };
    sim.untilLeader();
    sim.hub.lossRate = 0.02;
    for (let phase = 0; phase < 8; phase++) {
      work(60);
      const newcomer = await join(sim, asker);
      work(60);
      const members = change(sim, asker, { type: 'list' }, step).nodes.filter(({ id }) => id !== newcomer);
      const victim = members[Math.floor(sim.random() * members.length)]?.id ?? 0;
      const fate = Math.floor(sim.random() * 4);
      if (fate === 0) await sim.crash(victim);
      else if (fate === 1)
        sim.hub.partition(
          [victim],
          sim.ids.filter((id) => id !== victim),
        );
      change(sim, asker, { type: 'replace', id: victim, by: newcomer }, step);
      work(60);
      sim.hub.heal();
    }
    sim.hub.lossRate = 0;
    work(100);
    const final = asker.ask(sim.untilLeader(), readFrame(['log']));
    assert.ok(final.kind === 'values', codeOf(final));
    checkMarks(
      clients.flatMap((client) => client.operations),
      final.values[0] ?? '',
    );
    assert.equal(change(sim, asker, { type: 'list' }).nodes.filter(({ role }) => role === 'voter').length, 3);
  });
}

test('a leadership transfer can be requested at any node, and fails if the transferee is down or unknown', async () => {
  await using sim = await Simulation.start({ seed: 521 });
  const asker = new Asker(sim);
  for (const wanted of [2, 3, 1, 1]) {
    const before = sim.untilLeader();
    sim.run(500); // Let the followers catch up.
    const asked = wanted === 2 ? before : (sim.ids.find((id) => id !== before) ?? 0);
    const answer = asker.ask(asked, membersFrame({ type: 'lead', id: wanted }));
    assert.equal(answer.kind, 'members', codeOf(answer));
    assert.equal(sim.leader(), wanted);
  }
  await sim.crash(3);
  sim.run(500);
  assert.equal(codeOf(asker.ask(1, membersFrame({ type: 'lead', id: 3 }))), 'ERAFT_UNAVAILABLE');
  assert.equal(codeOf(asker.ask(1, membersFrame({ type: 'lead', id: 4 }))), 'ERAFT_BAD_REQUEST');
  assert.equal(sim.leader(), 1);
});
