// Harder variants of the MIT 6.824 persistence tests, and the exact scenario of Figure 8 in the Raft paper.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededTest, seeds } from '../support/seeds.js';
import { Lab, QUICK_ELECTIONS } from '../support/simulated/lab.js';

for (const seed of seeds(2311, 2312, 2313)) {
  seededTest(
    `repeated power failures of all nodes with slow disks lose no acknowledged or applied entry`,
    seed,
    async () => {
      await using lab = await Lab.open({ seed, replicas: 3, options: QUICK_ELECTIONS });
      lab.one(3);
      for (let cut = 0; cut < 12; cut++) {
        lab.slowDisks = true;
        for (const end = lab.now + lab.below(900); lab.now < end; lab.run(lab.below(10))) {
          for (const id of lab.ids) lab.propose(id);
        }
        for (const id of lab.ids) await lab.crash(id);
        await lab.restart(...lab.ids);
      }
      lab.slowDisks = false;
      lab.one(3);
      lab.verify();
    },
  );
}

/**
 * Runs until replica `id` has `role`. Any of `others` that campaigns first is restarted, which discards its unsynced
 * term and resets its election timer.
 */
async function elect(lab: Lab, id: number, others: readonly number[], role = 'leader'): Promise<void> {
  for (const end = lab.now + 60_000; lab.raft(id).role !== role && lab.now < end; lab.run(0.2)) {
    for (const other of others) if (lab.raft(other).role !== 'follower') await lab.restart(other);
  }
  assert.equal(lab.raft(id).role, role, lab.sim.describe());
}

test('a vote that is not durable elects no leader, so the voter can safely vote again in that term after a crash', async () => {
  await using lab = await Lab.open({ seed: 2315, replicas: 3 });
  lab.one(3);
  const [voter, a] = [lab.leader(), lab.next(lab.leader())];
  const b = lab.ids.find((id) => id !== voter && id !== a) ?? 0;
  await lab.crash(voter);
  lab.disconnect(b);
  await lab.restart(voter);
  await elect(lab, a, [voter], 'preCandidate');
  lab.stopDisk(voter);
  await elect(lab, a, [], 'candidate');
  const { term } = lab.raft(a);
  lab.run(300);
  assert.deepEqual([lab.leads(a), lab.raft(voter).term], [false, term], 'a leader was elected with a vote that is not durable');
  await lab.crash(voter);
  lab.disconnect(a);
  lab.connect(b);
  await lab.restart(voter);
  await elect(lab, b, [voter]);
  assert.equal(lab.raft(b).term, term, 'the second candidate must win the term in which the first one campaigned');
  lab.connect(a);
  lab.one(3);
  lab.verify();
});

test('Figure 8: an entry from an earlier term is not committed by reaching a majority, and can still be overwritten', async () => {
  // One entry per append, so that the old entry can arrive without an entry of the leader's current term.
  await using lab = await Lab.open({ seed: 2321, replicas: 5, options: { limits: { appendBytesMax: 1 } } });
  lab.one(5);
  const s1 = lab.leader();
  const [s2, s3, s4, s5] = [1, 2, 3, 4].map((by) => lab.next(s1, by)) as [number, number, number, number];

  // (a) s1 is the leader, and replicates its entry only to s2.
  lab.disconnect(s3, s4, s5);
  const old = lab.propose(s1);
  assert.ok(old !== null);
  const place = lab.placeOf(old)?.index ?? 0;
  lab.until(() => lab.raft(s2).durableIndex >= place, 'the old entry to reach s2');

  // (b) s1 crashes. s5 is elected by s3 and s4, and appends an entry that reaches no other replica.
  await lab.crash(s1);
  lab.disconnect(s2);
  lab.loses = (message) => message.type === 'append' && message.from === s5;
  lab.connect(s3, s4, s5);
  await elect(lab, s5, [s3, s4]);
  lab.run(20);
  const newer = lab.raft(s5).termAt(place);
  assert.equal(newer, lab.raft(s5).term);
  await lab.crash(s5);

  // (c) s1 restarts and is elected. It replicates its old entry to s3, but appends with later entries are dropped.
  lab.loses = (m) =>
    m.type === 'append' && m.from === s1 && m.last > place && lab.raft(m.to).termAt(m.index) === m.logTerm;
  lab.disconnect(s4);
  await lab.restart(s1);
  lab.connect(s2);
  await elect(lab, s1, [s2, s3]);
  lab.until(() => lab.raft(s3).durableIndex >= place, 'the old entry to reach s3');
  lab.run(300);
  assert.deepEqual([s1, s2, s3].map((id) => lab.raft(id).termAt(place)), [1, 1, 1].map(() => old.term)); // biome-ignore format: one line
  assert.equal(lab.committedOn(place), 0, 'the old entry must not be applied, although a majority has it');

  // (d) s1 crashes and s5 restarts. The entry of s5 has the higher term, so s5 is elected and overwrites the old entry.
  await lab.crash(s1);
  lab.loses = () => false;
  await lab.restart(s5);
  lab.connect(s4);
  await elect(lab, s5, [s2, s3, s4]);
  await lab.restart(s1);
  lab.one(5);
  assert.deepEqual(lab.ids.map((id) => lab.raft(id).termAt(place)), lab.ids.map(() => newer)); // biome-ignore format: one line
  assert.equal(lab.log.holds(old.value), false);
  lab.verify();
});
