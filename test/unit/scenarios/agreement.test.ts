// Log replication tests from MIT's distributed systems course 6.824, lab 2B. The lab assumes that the n-th command has
// index n. In eraft a new leader also appends a no-op entry and a configuration entry, so these tests compare indexes
// relative to the last entry.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Proposal, RaftHarness } from '../../support/simulated/raft-harness.js';

test('BasicAgree2B: each proposal is committed on all replicas at the next index, and nothing is committed earlier', async () => {
  await using harness = await RaftHarness.open({ seed: 2201, replicas: 3 });
  let { lastIndex } = harness.raft(harness.waitForLeader());
  for (let i = 0; i < 3; i++) {
    assert.equal(harness.countApplied(lastIndex + 1), 0);
    assert.equal(harness.commitOne(3, { retry: false }), lastIndex + 1);
    lastIndex++;
  }
  harness.verify();
});

test('FailAgree2B: two of three replicas keep committing, and the third catches up when it reconnects', async () => {
  await using harness = await RaftHarness.open({ seed: 2202, replicas: 3 });
  harness.commitOne(3, { retry: false });
  const leader = harness.waitForLeader();
  const { term } = harness.raft(leader);
  harness.disconnect(harness.nextId(leader));
  for (let i = 0; i < 2; i++) harness.commitOne(2, { retry: false });
  harness.run(1_000);
  for (let i = 0; i < 2; i++) harness.commitOne(2, { retry: false });
  harness.connect(harness.nextId(leader));
  harness.commitOne(3);
  harness.run(1_000);
  harness.commitOne(3, { retry: false });
  assert.deepEqual(
    [harness.waitForLeader(), harness.term()],
    [leader, term],
    'the reconnected follower must not depose the leader',
  );
  harness.verify();
});

test('FailNoAgree2B: nothing commits while three of five replicas are partitioned, and commits resume afterwards', async () => {
  await using harness = await RaftHarness.open({ seed: 2203, replicas: 5 });
  const before = harness.commitOne(5, { retry: false });
  const leader = harness.waitForLeader();
  const { lastIndex } = harness.raft(leader);
  assert.equal(lastIndex, before);
  harness.disconnect(harness.nextId(leader), harness.nextId(leader, 2), harness.nextId(leader, 3));
  const uncommitted = harness.propose(leader);
  assert.ok(uncommitted !== null);
  assert.equal(harness.waitForEntryId(uncommitted)?.index, before + 1);
  harness.run(2_000);
  assert.equal(harness.countApplied(before + 1), 0);
  assert.equal(harness.isLeader(leader), false, 'a leader without a quorum must step down');

  harness.connect(harness.nextId(leader), harness.nextId(leader, 2), harness.nextId(leader, 3));
  const secondLeader = harness.waitForLeader();
  const accepted = harness.propose(secondLeader);
  assert.ok(accepted !== null);
  // Between `before` and this proposal are the new leader's own entries, and the uncommitted entry if it survived.
  const index = harness.waitForEntryId(accepted)?.index ?? 0;
  assert.ok(
    index >= before + 2 && index <= before + 5,
    `index ${index} must follow at most the uncommitted entry and three entries of the new leader`,
  );
  harness.commitOne(5);
  harness.verify();
});

test('ConcurrentStarts2B: concurrent proposals are each committed once, in order and in the same term', async () => {
  await using harness = await RaftHarness.open({ seed: 2204, replicas: 3 });
  const leader = harness.waitForLeader();
  const { term } = harness.raft(leader);
  const first = harness.propose(leader);
  const concurrent = Array.from({ length: 5 }, () => harness.propose(leader));
  const proposals = [first, ...concurrent].filter((proposal): proposal is Proposal => proposal !== null);
  assert.equal(proposals.length, 6);
  for (const proposal of proposals) {
    const entryId = harness.waitForEntryId(proposal);
    assert.equal(entryId?.term, term);
    // Waits until all 3 replicas have applied the entry. Returns false if a node moves past `term` first.
    assert.ok(harness.waitForApplied(entryId?.index ?? 0, 3, term), 'the term has changed');
    assert.ok(harness.log.valuesAt(entryId?.index ?? 0).includes(proposal.value));
  }
  const loggedValues = Array.from({ length: harness.log.maxAppliedIndex + 1 }, (_, i) =>
    harness.log.valuesAt(i),
  ).flat();
  assert.deepEqual(loggedValues, proposals.map(({ value }) => value), 'proposals must be logged in arrival order'); // biome-ignore format: one line
  harness.verify();
});

test('Rejoin2B: uncommitted entries of a partitioned leader are overwritten when it rejoins', async () => {
  await using harness = await RaftHarness.open({ seed: 2205, replicas: 3 });
  harness.commitOne(3);
  const firstLeader = harness.waitForLeader();
  harness.disconnect(firstLeader);
  const minorityProposals = Array.from({ length: 3 }, () => harness.propose(firstLeader)).filter(
    (proposal): proposal is Proposal => proposal !== null,
  );
  assert.equal(minorityProposals.length, 3);
  harness.commitOne(2);
  const secondLeader = harness.waitForLeader();
  harness.disconnect(secondLeader);
  harness.connect(firstLeader);
  harness.commitOne(2);
  harness.connect(secondLeader);
  harness.commitOne(3);
  for (const { value } of minorityProposals) assert.equal(harness.log.isApplied(value), false);
  harness.verify();
});

test('Backup2B: logs that diverge by 50 entries converge with at most two rejected appends per follower on average', async () => {
  await using harness = await RaftHarness.open({ seed: 2206, replicas: 5 });
  harness.commitOne(5);
  const firstLeader = harness.waitForLeader();
  const [a, b, c, d] = [1, 2, 3, 4].map((offset) => harness.nextId(firstLeader, offset)) as [
    number,
    number,
    number,
    number,
  ];
  harness.disconnect(b, c, d);
  const uncommitted = proposeSeparately(harness, firstLeader, 50);
  harness.disconnect(firstLeader, a);
  harness.connect(b, c, d);
  for (let i = 0; i < 50; i++) harness.commitOne(3);

  const secondLeader = harness.waitForLeader();
  const other = secondLeader === b ? c : b;
  harness.disconnect(other);
  uncommitted.push(...proposeSeparately(harness, secondLeader, 50));
  harness.disconnect(b, c, d);
  harness.connect(firstLeader, a, other);
  for (let i = 0; i < 50; i++) harness.commitOne(3);
  harness.connect(...harness.ids);
  harness.commitOne(5);
  for (const { value } of uncommitted) assert.equal(harness.log.isApplied(value), false);
  // The bound is three new leaders, times four followers, times two rejections. `trafficSince()` counts from the start
  // of the test.
  const { rejectedAppends } = harness.trafficSince();
  assert.ok(
    rejectedAppends <= 3 * 4 * 2,
    `${rejectedAppends} rejected appends for four followers and three new leaders`,
  );
  harness.verify();
});

/**
 * Makes `count` proposals on a leader that cannot commit them. They are 2 ms apart, so that most get their own log
 * entry.
 */
function proposeSeparately(harness: RaftHarness, leader: number, count: number): Proposal[] {
  const { lastIndex } = harness.raft(leader);
  const proposals: Proposal[] = [];
  for (let i = 0; i < count; i++) {
    const proposal = harness.propose(leader);
    assert.ok(proposal !== null);
    proposals.push(proposal);
    harness.run(2);
  }
  assert.ok(harness.raft(leader).lastIndex - lastIndex >= count / 2, 'the proposals were batched into too few entries');
  harness.run(500);
  return proposals;
}
