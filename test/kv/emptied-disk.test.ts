// Node identity: a node whose disk was wiped must not vote under its old node id, and a new node must first register
// its directory id with its peers.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { goldenFile } from '../support/golden.js';
import { maskNumbers } from '../support/messages.js';
import { codeOf, putFrame, readFrame } from '../support/simulated/frames.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

const assertGolden = goldenFile(import.meta.url);

test('a node restarted with a wiped disk neither votes nor acknowledges, and it and the leader report the mismatch', async () => {
  await using sim = await Simulation.start({ seed: 101 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  assert.equal(codeOf(asker.ask(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  const emptied = sim.ids.find((id) => id !== leader) ?? 0;
  const other = sim.ids.find((id) => id !== leader && id !== emptied) ?? 0;
  await sim.crash(emptied);
  sim.wipe(emptied);
  await sim.start(emptied);
  sim.run(3_000);
  const status = sim.node(emptied).service.status();
  assert.equal(status.role, 'unknown', sim.describe());
  assertGolden('status of an emptied replica', maskNumbers(status.problem ?? ''));
  assert.deepEqual([status.term, status.lastIndex], [0, 0]);
  const seen = sim
    .node(leader)
    .service.status()
    .peers.find((p) => p.id === emptied);
  assert.match(seen?.refused ?? '', /^ERAFT_REPLICA_UNKNOWN/);
  assert.ok(sim.process(leader).log.some((line) => line.includes('ERAFT_REPLICA_UNKNOWN')));

  // The acknowledged write may have been only on the leader and the wiped disk, so no election may succeed while the
  // leader is down.
  await sim.crash(leader);
  sim.run(10_000);
  assert.equal(sim.leader([emptied, other]), 0, 'a leader was elected with the vote of a wiped node');
  await sim.start(leader);
  const next = sim.untilLeader();
  const answer = asker.ask(next, readFrame(['a']));
  assert.deepEqual(answer.kind === 'values' ? answer.values : answer, ['1']);
});

test('a three-node cluster bootstraps only after all three nodes have started, and then tolerates one failure', async () => {
  await using sim = new Simulation({ seed: 102 });
  await sim.start(1);
  await sim.start(2);
  sim.run(10_000);
  assert.equal(sim.leader(), 0);
  assert.equal(sim.node(1).service.status().role, 'blank');
  await sim.start(3);
  const leader = sim.untilLeader();
  await sim.crash(sim.ids.find((id) => id !== leader) ?? 0);
  const asker = new Asker(sim);
  assert.equal(codeOf(asker.ask(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
});

test('a node that started late and is then wiped gets an identity mismatch, even after all its peers restart', async () => {
  await using sim = new Simulation({ seed: 103, ids: [1, 2, 3, 4, 5] });
  for (const id of [1, 2, 3, 4]) await sim.start(id);
  const leader = sim.untilLeader();
  sim.run(500);
  await sim.start(5);
  const asker = new Asker(sim);
  assert.equal(codeOf(asker.ask(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  sim.until(() => sim.node(5).service.status().lastIndex > 0, 'node 5 to receive entries');
  sim.run(500);
  await sim.crash(5);
  for (const id of sim.ids) if (id !== 5) await sim.crash(id);
  for (const id of [1, 2, 3, 4]) await sim.start(id);
  sim.wipe(5);
  await sim.start(5);
  sim.run(3_000);
  assert.equal(sim.node(5).service.status().role, 'unknown', sim.describe());
});

test('a node stays uninitialized until enough peers record its directory id, even if the leader can reach it', async () => {
  await using sim = new Simulation({ seed: 104, ids: [1, 2, 3, 4, 5] });
  for (const id of [1, 2, 3, 4]) await sim.start(id);
  const leader = sim.untilLeader();
  const asker = new Asker(sim);
  for (const id of [1, 2, 3, 4]) {
    if (id === leader) continue;
    sim.hub.partitionOneWay(id, 5);
    sim.hub.partitionOneWay(5, id);
  }
  await sim.start(5);
  assert.equal(codeOf(asker.ask(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  sim.run(3_000);
  const { role, term, lastIndex } = sim.node(5).service.status();
  assert.deepEqual({ role, term, lastIndex }, { role: 'blank', term: 0, lastIndex: 0 });
  sim.hub.heal();
  sim.until(() => sim.node(5).service.status().role === 'follower', 'node 5 to be admitted');
  sim.until(() => sim.node(5).service.status().lastIndex > 0, 'node 5 to receive entries');
});
