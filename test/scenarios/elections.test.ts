// Leader election tests from MIT 6.824, lab 2A.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededTest, seeds } from '../support/seeds.js';
import { Lab } from '../support/simulated/lab.js';

test('InitialElection2A: one leader is elected, and the leader and term stay unchanged without failures', async () => {
  await using lab = await Lab.open({ seed: 2101, replicas: 3 });
  const leader = lab.leader();
  lab.run(50);
  const term = lab.term();
  assert.ok(term >= 1);
  lab.run(2_000);
  assert.equal(lab.term(), term);
  assert.equal(lab.leader(), leader);
});

test('ReElection2A: a partitioned leader is replaced, and a leader exists only while a quorum is connected', async () => {
  await using lab = await Lab.open({ seed: 2102, replicas: 3 });
  const first = lab.leader();
  lab.disconnect(first);
  const second = lab.leader();
  assert.notEqual(second, first);
  const { term } = lab.raft(second);
  lab.connect(first);
  assert.equal(lab.leader(), second, 'the old leader must not depose the new one, because its pre-vote is rejected');
  assert.equal(lab.term(), term);

  lab.disconnect(second, lab.next(second));
  lab.run(2_000);
  const leaders = lab.ids.filter((id) => lab.leads(id));
  assert.deepEqual(leaders, [], 'without a quorum, every leader must step down within two seconds');
  lab.connect(lab.next(second));
  lab.leader();
  lab.connect(second);
  lab.leader();
  lab.verify();
});

for (const seed of seeds(2103, 2104)) {
  seededTest(
    `ManyElections2A: when up to three of seven replicas are partitioned, the majority has exactly one leader`,
    seed,
    async () => {
      await using lab = await Lab.open({ seed, replicas: 7 });
      lab.leader();
      for (let round = 0; round < 9; round++) {
        const victims = [1, 2, 3].map(() => 1 + lab.below(7)); // Duplicates are possible.
        lab.disconnect(...victims);
        const leader = lab.leader();
        assert.ok(!victims.includes(leader));
        lab.connect(...victims);
      }
      lab.leader();
      lab.verify();
    },
  );
}
