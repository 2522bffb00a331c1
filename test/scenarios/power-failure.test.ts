// Harder variants of the MIT's distributed systems course 6.824 persistence tests, and the exact scenario of Figure 8
// in the Raft paper. `commitOne(n)` proposes one write, waits until n replicas have applied it, and returns its index.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededTest, seeds } from '../support/seeds.js';
import { QUICK_ELECTIONS, RaftHarness } from '../support/simulated/raft-harness.js';

for (const seed of seeds(2311, 2312, 2313)) {
  seededTest(
    `repeated power failures of all nodes with slow disks lose no acknowledged or applied entry`,
    seed,
    async () => {
      await using lab = await RaftHarness.open({ seed, replicas: 3, options: QUICK_ELECTIONS });
      lab.commitOne(3);
      for (let round = 0; round < 12; round++) {
        lab.slowDisks = true;
        for (const end = lab.now + lab.randomInt(900); lab.now < end; lab.run(lab.randomInt(10))) {
          for (const id of lab.ids) lab.propose(id);
        }
        for (const id of lab.ids) await lab.crash(id);
        await lab.restart(...lab.ids);
      }
      lab.slowDisks = false;
      lab.commitOne(3);
      lab.verify();
    },
  );
}

/**
 * Runs until replica `id` has `role`. Any of `others` that campaigns first is restarted, which discards its unsynced
 * term and resets its election timer.
 */
async function elect(lab: RaftHarness, id: number, others: readonly number[], role = 'leader'): Promise<void> {
  for (const end = lab.now + 60_000; lab.raft(id).role !== role && lab.now < end; lab.run(0.2)) {
    for (const other of others) if (lab.raft(other).role !== 'follower') await lab.restart(other);
  }
  assert.equal(lab.raft(id).role, role, lab.sim.describe());
}

test('a vote that is not durable elects no leader, so the voter can safely vote again in that term after a crash', async () => {
  await using lab = await RaftHarness.open({ seed: 2315, replicas: 3 });
  lab.commitOne(3);
  const [voter, firstCandidate] = [lab.waitForLeader(), lab.nextId(lab.waitForLeader())];
  const secondCandidate = lab.ids.find((id) => id !== voter && id !== firstCandidate) ?? 0;
  await lab.crash(voter);
  lab.disconnect(secondCandidate);
  await lab.restart(voter);
  await elect(lab, firstCandidate, [voter], 'preCandidate');
  lab.stallDisk(voter);
  await elect(lab, firstCandidate, [], 'candidate');
  const { term } = lab.raft(firstCandidate);
  lab.run(300);
  assert.deepEqual(
    [lab.isLeader(firstCandidate), lab.raft(voter).term],
    [false, term],
    'a leader was elected with a vote that is not durable',
  );
  await lab.crash(voter);
  lab.disconnect(firstCandidate);
  lab.connect(secondCandidate);
  await lab.restart(voter);
  await elect(lab, secondCandidate, [voter]);
  assert.equal(
    lab.raft(secondCandidate).term,
    term,
    'the second candidate must win the term in which the first one campaigned',
  );
  lab.connect(firstCandidate);
  lab.commitOne(3);
  lab.verify();
});

test('Figure 8: an entry from an earlier term is not committed by reaching a majority, and can still be overwritten', async () => {
  // One entry per append, so that the old entry can arrive without an entry of the leader's current term.
  await using lab = await RaftHarness.open({ seed: 2321, replicas: 5, options: { limits: { appendBytesMax: 1 } } });
  lab.commitOne(5);
  const s1 = lab.waitForLeader();
  const [s2, s3, s4, s5] = [1, 2, 3, 4].map((offset) => lab.nextId(s1, offset)) as [number, number, number, number];

  // (a) s1 is the leader, and replicates its entry only to s2.
  lab.disconnect(s3, s4, s5);
  const oldProposal = lab.propose(s1);
  assert.ok(oldProposal !== null);
  const index = lab.waitForEntryId(oldProposal)?.index ?? 0;
  lab.runUntil(() => lab.raft(s2).durableIndex >= index, 'the old entry to reach s2');

  // (b) s1 crashes. s5 is elected by s3 and s4, and appends an entry that reaches no other replica.
  await lab.crash(s1);
  lab.disconnect(s2);
  lab.shouldDrop = (message) => message.type === 'append' && message.from === s5;
  lab.connect(s3, s4, s5);
  await elect(lab, s5, [s3, s4]);
  lab.run(20);
  const newerTerm = lab.raft(s5).termAt(index);
  assert.equal(newerTerm, lab.raft(s5).term);
  await lab.crash(s5);

  // (c) s1 restarts and is elected. It replicates its old entry to s3, but appends with later entries are dropped.
  // Appends that do not match the follower's log are delivered, so that the leader can find the point of divergence.
  lab.shouldDrop = (message) =>
    message.type === 'append' &&
    message.from === s1 &&
    message.last > index &&
    lab.raft(message.to).termAt(message.index) === message.logTerm;
  lab.disconnect(s4);
  await lab.restart(s1);
  lab.connect(s2);
  await elect(lab, s1, [s2, s3]);
  lab.runUntil(() => lab.raft(s3).durableIndex >= index, 'the old entry to reach s3');
  lab.run(300);
  assert.deepEqual([s1, s2, s3].map((id) => lab.raft(id).termAt(index)), [1, 1, 1].map(() => oldProposal.term)); // biome-ignore format: one line
  assert.equal(lab.countApplied(index), 0, 'the old entry must not be applied, although a majority has it');

  // (d) s1 crashes and s5 restarts. The entry of s5 has the higher term, so s5 is elected and overwrites the old entry.
  await lab.crash(s1);
  lab.shouldDrop = () => false;
  await lab.restart(s5);
  lab.connect(s4);
  await elect(lab, s5, [s2, s3, s4]);
  await lab.restart(s1);
  lab.commitOne(5);
  assert.deepEqual(lab.ids.map((id) => lab.raft(id).termAt(index)), lab.ids.map(() => newerTerm)); // biome-ignore format: one line
  assert.equal(lab.log.isApplied(oldProposal.value), false);
  lab.verify();
});
