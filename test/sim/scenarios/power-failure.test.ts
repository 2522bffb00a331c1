// Harder variants of the persistence tests of MIT's distributed systems course 6.824, and the exact scenario of Figure
// 8 in the Raft paper.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededTest, seeds } from '../../support/seeds.js';
import { QUICK_ELECTIONS, RaftHarness } from '../../support/simulated/raft-harness.js';

for (const seed of seeds(2311, 2312, 2313)) {
  seededTest(
    `repeated power failures of all nodes with slow disks lose no acknowledged or applied entry`,
    seed,
    async () => {
      await using harness = await RaftHarness.open({ seed, replicas: 3, options: QUICK_ELECTIONS });
      harness.commitOne(3);
      for (let round = 0; round < 12; round++) {
        harness.slowDisks = true;
        for (const end = harness.now + harness.randomInt(900); harness.now < end; harness.run(harness.randomInt(10))) {
          // Only a leader accepts the proposal.
          for (const id of harness.ids) harness.propose(id);
        }
        for (const id of harness.ids) await harness.crash(id);
        await harness.restart(...harness.ids);
      }
      harness.slowDisks = false;
      harness.commitOne(3);
      harness.verify();
    },
  );
}

/**
 * Runs until replica `id` has `role`. Any of `others` that campaigns first is restarted, which discards its unsynced
 * term and resets its election timer.
 */
async function runUntilRole(
  harness: RaftHarness,
  id: number,
  others: readonly number[],
  role = 'leader',
): Promise<void> {
  for (const end = harness.now + 60_000; harness.raft(id).role !== role && harness.now < end; harness.run(0.2)) {
    for (const other of others) if (harness.raft(other).role !== 'follower') await harness.restart(other);
  }
  assert.equal(harness.raft(id).role, role, harness.sim.describe());
}

test('a vote that is not durable elects no leader, so the voter can safely vote again in that term after a crash', async () => {
  await using harness = await RaftHarness.open({ seed: 2315, replicas: 3 });
  harness.commitOne(3);
  const [voter, firstCandidate] = [harness.waitForLeader(), harness.nextId(harness.waitForLeader())];
  const secondCandidate = harness.ids.find((id) => id !== voter && id !== firstCandidate) ?? 0;
  await harness.crash(voter);
  harness.disconnect(secondCandidate);
  await harness.restart(voter);
  // The voter's disk stalls during the pre-vote, which needs no disk write. Its real vote then cannot become durable.
  await runUntilRole(harness, firstCandidate, [voter], 'preCandidate');
  harness.stallDisk(voter);
  await runUntilRole(harness, firstCandidate, [], 'candidate');
  const { term } = harness.raft(firstCandidate);
  harness.run(300);
  assert.deepEqual(
    [harness.isLeader(firstCandidate), harness.raft(voter).term],
    [false, term],
    'a leader was elected with a vote that is not durable',
  );
  await harness.crash(voter);
  harness.disconnect(firstCandidate);
  harness.connect(secondCandidate);
  await harness.restart(voter);
  await runUntilRole(harness, secondCandidate, [voter]);
  assert.equal(
    harness.raft(secondCandidate).term,
    term,
    'the second candidate must win the term in which the first one campaigned',
  );
  harness.connect(firstCandidate);
  harness.commitOne(3);
  harness.verify();
});

test('Figure 8: an entry from an earlier term is not committed by reaching a majority, and can still be overwritten', async () => {
  // One entry per append, so that the old entry can arrive without an entry of the leader's current term.
  await using harness = await RaftHarness.open({ seed: 2321, replicas: 5, options: { limits: { appendBytesMax: 1 } } });
  harness.commitOne(5);
  const s1 = harness.waitForLeader();
  const [s2, s3, s4, s5] = [1, 2, 3, 4].map((offset) => harness.nextId(s1, offset)) as [number, number, number, number];

  // (a) s1 is the leader, and replicates its entry only to s2.
  harness.disconnect(s3, s4, s5);
  const oldProposal = harness.propose(s1);
  assert.ok(oldProposal !== null);
  const index = harness.waitForEntryId(oldProposal)?.index ?? 0;
  harness.runUntil(() => harness.raft(s2).durableIndex >= index, 'the old entry to reach s2');

  // (b) s1 crashes. s5 is elected by s3 and s4, and appends an entry that reaches no other replica.
  await harness.crash(s1);
  harness.disconnect(s2);
  harness.shouldDrop = (message) => message.type === 'append' && message.from === s5;
  harness.connect(s3, s4, s5);
  await runUntilRole(harness, s5, [s3, s4]);
  harness.run(20);
  const newerTerm = harness.raft(s5).termAt(index);
  assert.equal(newerTerm, harness.raft(s5).term);
  await harness.crash(s5);

  // (c) s1 restarts, is elected, and replicates its old entry to s3. Drop each append that would add a later entry to a
  // follower's log. Appends that the follower will reject are delivered, so that s1 can find where the logs diverge.
  harness.shouldDrop = (message) =>
    message.type === 'append' &&
    message.from === s1 &&
    message.last > index &&
    harness.raft(message.to).termAt(message.index) === message.logTerm;
  harness.disconnect(s4);
  await harness.restart(s1);
  harness.connect(s2);
  await runUntilRole(harness, s1, [s2, s3]);
  harness.runUntil(() => harness.raft(s3).durableIndex >= index, 'the old entry to reach s3');
  harness.run(300);
  // All three replicas have the old entry.
  assert.deepEqual([s1, s2, s3].map((id) => harness.raft(id).termAt(index)), [1, 1, 1].map(() => oldProposal.term)); // biome-ignore format: one line
  assert.equal(harness.countApplied(index), 0, 'the old entry must not be applied, although a majority has it');

  // (d) s1 crashes and s5 restarts. The entry of s5 has the higher term, so s5 is elected and overwrites the old entry.
  await harness.crash(s1);
  harness.shouldDrop = () => false;
  await harness.restart(s5);
  harness.connect(s4);
  await runUntilRole(harness, s5, [s2, s3, s4]);
  await harness.restart(s1);
  harness.commitOne(5);
  assert.deepEqual(harness.ids.map((id) => harness.raft(id).termAt(index)), harness.ids.map(() => newerTerm)); // biome-ignore format: one line
  assert.equal(harness.log.isApplied(oldProposal.value), false);
  harness.verify();
});
