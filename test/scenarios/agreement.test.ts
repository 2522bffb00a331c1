// Log replication tests from MIT's distributed systems course 6.824, lab 2B. The lab assumes that the n-th command has
// index n. In eraft a new leader also appends a no-op entry and a configuration entry, so these tests compare indexes
// relative to the last entry. `commitOne(n)` proposes one write, waits until n replicas have applied it, and returns
// its index.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Proposal, RaftHarness } from '../support/simulated/raft-harness.js';

test('BasicAgree2B: each proposal is committed on all replicas at the next index, and nothing is committed earlier', async () => {
  await using lab = await RaftHarness.open({ seed: 2201, replicas: 3 });
  let { lastIndex } = lab.raft(lab.waitForLeader());
  for (let i = 0; i < 3; i++) {
    assert.equal(lab.countApplied(lastIndex + 1), 0);
    assert.equal(lab.commitOne(3, { retry: false }), lastIndex + 1);
    lastIndex++;
  }
  lab.verify();
});

test('FailAgree2B: two of three replicas keep committing, and the third catches up when it reconnects', async () => {
  await using lab = await RaftHarness.open({ seed: 2202, replicas: 3 });
  lab.commitOne(3, { retry: false });
  const leader = lab.waitForLeader();
  const { term } = lab.raft(leader);
  lab.disconnect(lab.nextId(leader));
  for (let i = 0; i < 2; i++) lab.commitOne(2, { retry: false });
  lab.run(1_000);
  for (let i = 0; i < 2; i++) lab.commitOne(2, { retry: false });
  lab.connect(lab.nextId(leader));
  lab.commitOne(3);
  lab.run(1_000);
  lab.commitOne(3, { retry: false });
  assert.deepEqual(
    [lab.waitForLeader(), lab.term()],
    [leader, term],
    'the reconnected follower must not depose the leader',
  );
  lab.verify();
});

test('FailNoAgree2B: nothing commits while three of five replicas are partitioned, and commits resume afterwards', async () => {
  await using lab = await RaftHarness.open({ seed: 2203, replicas: 5 });
  const before = lab.commitOne(5, { retry: false });
  const leader = lab.waitForLeader();
  const { lastIndex } = lab.raft(leader);
  assert.equal(lastIndex, before);
  lab.disconnect(lab.nextId(leader), lab.nextId(leader, 2), lab.nextId(leader, 3));
  const uncommitted = lab.propose(leader);
  assert.ok(uncommitted !== null);
  assert.equal(lab.waitForEntryId(uncommitted)?.index, before + 1);
  lab.run(2_000);
  assert.equal(lab.countApplied(before + 1), 0);
  assert.equal(lab.isLeader(leader), false, 'a leader without a quorum must step down');

  lab.connect(lab.nextId(leader), lab.nextId(leader, 2), lab.nextId(leader, 3));
  const secondLeader = lab.waitForLeader();
  const accepted = lab.propose(secondLeader);
  assert.ok(accepted !== null);
  const index = lab.waitForEntryId(accepted)?.index ?? 0;
  assert.ok(
    index >= before + 2 && index <= before + 5,
    `index ${index} must follow at most the uncommitted entry and three entries of the new leader`,
  );
  lab.commitOne(5);
  lab.verify();
});

test('ConcurrentStarts2B: concurrent proposals are each committed once, in order and in the same term', async () => {
  await using lab = await RaftHarness.open({ seed: 2204, replicas: 3 });
  const leader = lab.waitForLeader();
  const { term } = lab.raft(leader);
  const first = lab.propose(leader);
  const concurrent = Array.from({ length: 5 }, () => lab.propose(leader));
  const proposals = [first, ...concurrent].filter((proposal): proposal is Proposal => proposal !== null);
  assert.equal(proposals.length, 6);
  for (const proposal of proposals) {
    const position = lab.waitForEntryId(proposal);
    assert.equal(position?.term, term);
    assert.ok(lab.waitForApplied(position?.index ?? 0, 3, term), 'the term has changed');
    assert.ok(lab.log.valuesAt(position?.index ?? 0).includes(proposal.value));
  }
  const loggedValues = Array.from({ length: lab.log.maxAppliedIndex + 1 }, (_, i) => lab.log.valuesAt(i)).flat();
  assert.deepEqual(loggedValues, proposals.map(({ value }) => value), 'proposals must be logged in arrival order'); // biome-ignore format: one line
  lab.verify();
});

test('Rejoin2B: uncommitted entries of a partitioned leader are overwritten when it rejoins', async () => {
  await using lab = await RaftHarness.open({ seed: 2205, replicas: 3 });
  lab.commitOne(3);
  const firstLeader = lab.waitForLeader();
  lab.disconnect(firstLeader);
  const minorityProposals = Array.from({ length: 3 }, () => lab.propose(firstLeader)).filter(
    (proposal): proposal is Proposal => proposal !== null,
  );
  assert.equal(minorityProposals.length, 3);
  lab.commitOne(2);
  const secondLeader = lab.waitForLeader();
  lab.disconnect(secondLeader);
  lab.connect(firstLeader);
  lab.commitOne(2);
  lab.connect(secondLeader);
  lab.commitOne(3);
  for (const { value } of minorityProposals) assert.equal(lab.log.isApplied(value), false);
  lab.verify();
});

test('Backup2B: logs that diverge by 50 entries converge with at most two rejected appends per follower on average', async () => {
  await using lab = await RaftHarness.open({ seed: 2206, replicas: 5 });
  lab.commitOne(5);
  const firstLeader = lab.waitForLeader();
  const [a, b, c, d] = [1, 2, 3, 4].map((offset) => lab.nextId(firstLeader, offset)) as [
    number,
    number,
    number,
    number,
  ];
  lab.disconnect(b, c, d);
  const uncommitted = proposeSeparately(lab, firstLeader, 50);
  lab.disconnect(firstLeader, a);
  lab.connect(b, c, d);
  for (let i = 0; i < 50; i++) lab.commitOne(3);

  const secondLeader = lab.waitForLeader();
  const other = secondLeader === b ? c : b;
  lab.disconnect(other);
  uncommitted.push(...proposeSeparately(lab, secondLeader, 50));
  lab.disconnect(b, c, d);
  lab.connect(firstLeader, a, other);
  for (let i = 0; i < 50; i++) lab.commitOne(3);
  lab.connect(...lab.ids);
  lab.commitOne(5);
  for (const { value } of uncommitted) assert.equal(lab.log.isApplied(value), false);
  // The bound is three new leaders, times four followers, times two rejections.
  const { rejectedAppends } = lab.trafficSince();
  assert.ok(
    rejectedAppends <= 3 * 4 * 2,
    `${rejectedAppends} rejected appends for four followers and three new leaders`,
  );
  lab.verify();
});

/** Makes `count` proposals, spaced so that most get their own log entry, on a leader that cannot commit them. */
function proposeSeparately(lab: RaftHarness, leader: number, count: number): Proposal[] {
  const { lastIndex } = lab.raft(leader);
  const proposals: Proposal[] = [];
  for (let i = 0; i < count; i++) {
    const proposal = lab.propose(leader);
    assert.ok(proposal !== null);
    proposals.push(proposal);
    lab.run(2);
  }
  assert.ok(lab.raft(leader).lastIndex - lastIndex >= count / 2, 'the proposals were batched into too few entries');
  lab.run(500);
  return proposals;
}
