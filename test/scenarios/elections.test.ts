// Leader election tests from MIT's distributed systems course 6.824, lab 2A. Each test name starts with the name of the
// test in that lab.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededTest, seeds } from '../support/seeds.js';
import { RaftHarness } from '../support/simulated/raft-harness.js';

test('InitialElection2A: one leader is elected, and the leader and term stay unchanged without failures', async () => {
  await using lab = await RaftHarness.open({ seed: 2101, replicas: 3 });
  const leader = lab.waitForLeader();
  lab.run(50);
  const term = lab.term();
  assert.ok(term >= 1);
  lab.run(2_000);
  assert.equal(lab.term(), term);
  assert.equal(lab.waitForLeader(), leader);
});

test('ReElection2A: a partitioned leader is replaced, and a leader exists only while a quorum is connected', async () => {
  await using lab = await RaftHarness.open({ seed: 2102, replicas: 3 });
  const firstLeader = lab.waitForLeader();
  lab.disconnect(firstLeader);
  const secondLeader = lab.waitForLeader();
  assert.notEqual(secondLeader, firstLeader);
  const { term } = lab.raft(secondLeader);
  lab.connect(firstLeader);
  assert.equal(
    lab.waitForLeader(),
    secondLeader,
    'the old leader must not depose the new one, because its pre-vote is rejected',
  );
  assert.equal(lab.term(), term);

  lab.disconnect(secondLeader, lab.nextId(secondLeader));
  lab.run(2_000);
  const leaders = lab.ids.filter((id) => lab.isLeader(id));
  assert.deepEqual(leaders, [], 'without a quorum, every leader must step down within two seconds');
  lab.connect(lab.nextId(secondLeader));
  lab.waitForLeader();
  lab.connect(secondLeader);
  lab.waitForLeader();
  lab.verify();
});

for (const seed of seeds(2103, 2104)) {
  seededTest(
    `ManyElections2A: when up to three of seven replicas are partitioned, the majority has exactly one leader`,
    seed,
    async () => {
      await using lab = await RaftHarness.open({ seed, replicas: 7 });
      lab.waitForLeader();
      for (let round = 0; round < 9; round++) {
        const victims = [1, 2, 3].map(() => 1 + lab.randomInt(7)); // Duplicates are possible.
        lab.disconnect(...victims);
        const leader = lab.waitForLeader();
        assert.ok(!victims.includes(leader));
        lab.connect(...victims);
      }
      lab.waitForLeader();
      lab.verify();
    },
  );
}
