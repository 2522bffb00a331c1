// Leader election tests from MIT's distributed systems course 6.824, lab 2A. Each test name starts with the name of the
// test in that lab.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededTest, seeds } from '../../support/seeds.js';
import { RaftHarness } from '../../support/simulated/raft-harness.js';

test('InitialElection2A: one leader is elected, and the leader and term stay unchanged without failures', async () => {
  await using harness = await RaftHarness.open({ seed: 2101, replicas: 3 });
  const leader = harness.waitForLeader();
  harness.run(50);
  const term = harness.term();
  assert.ok(term >= 1);
  harness.run(2_000);
  assert.equal(harness.term(), term);
  assert.equal(harness.waitForLeader(), leader);
});

test('ReElection2A: a partitioned leader is replaced, and a leader exists only while a quorum is connected', async () => {
  await using harness = await RaftHarness.open({ seed: 2102, replicas: 3 });
  const firstLeader = harness.waitForLeader();
  harness.disconnect(firstLeader);
  const secondLeader = harness.waitForLeader();
  assert.notEqual(secondLeader, firstLeader);
  const { term } = harness.raft(secondLeader);
  harness.connect(firstLeader);
  assert.equal(
    harness.waitForLeader(),
    secondLeader,
    'the old leader must not depose the new one, because its pre-vote is rejected',
  );
  assert.equal(harness.term(), term);

  harness.disconnect(secondLeader, harness.nextId(secondLeader));
  harness.run(2_000);
  const leaders = harness.ids.filter((id) => harness.isLeader(id));
  assert.deepEqual(leaders, [], 'without a quorum, every leader must step down within two seconds');
  harness.connect(harness.nextId(secondLeader));
  harness.waitForLeader();
  harness.connect(secondLeader);
  harness.waitForLeader();
  harness.verify();
});

for (const seed of seeds(2103, 2104)) {
  seededTest(
    `ManyElections2A: when up to three of seven replicas are partitioned, the majority has exactly one leader`,
    seed,
    async () => {
      await using harness = await RaftHarness.open({ seed, replicas: 7 });
      harness.waitForLeader();
      for (let round = 0; round < 9; round++) {
        const victims = [1, 2, 3].map(() => 1 + harness.randomInt(7)); // Duplicates are possible.
        harness.disconnect(...victims);
        const leader = harness.waitForLeader();
        assert.ok(!victims.includes(leader));
        harness.connect(...victims);
      }
      harness.waitForLeader();
      harness.verify();
    },
  );
}
