// Log replication tests from MIT 6.824, lab 2B. The lab assumes that the n-th command has index n. In eraft a new
// leader also appends a no-op entry and a configuration entry, so these tests compare indexes relative to the last
// entry.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Lab, type Proposal } from '../support/simulated/lab.js';

test('BasicAgree2B: each proposal is committed on all replicas at the next index, and nothing is committed earlier', async () => {
  await using lab = await Lab.open({ seed: 2201, replicas: 3 });
  let { lastIndex } = lab.raft(lab.leader());
  for (let i = 0; i < 3; i++) {
    assert.equal(lab.committedOn(lastIndex + 1), 0);
    assert.equal(lab.one(3, { retry: false }), lastIndex + 1);
    lastIndex++;
  }
  lab.verify();
});

test('FailAgree2B: two of three replicas keep committing, and the third catches up when it reconnects', async () => {
  await using lab = await Lab.open({ seed: 2202, replicas: 3 });
  lab.one(3, { retry: false });
  const leader = lab.leader();
  const { term } = lab.raft(leader);
  lab.disconnect(lab.next(leader));
  for (let i = 0; i < 2; i++) lab.one(2, { retry: false });
  lab.run(1_000);
  for (let i = 0; i < 2; i++) lab.one(2, { retry: false });
  lab.connect(lab.next(leader));
  lab.one(3);
  lab.run(1_000);
  lab.one(3, { retry: false });
  assert.deepEqual([lab.leader(), lab.term()], [leader, term], 'the reconnected follower must not depose the leader');
  lab.verify();
});

test('FailNoAgree2B: nothing commits while three of five replicas are partitioned, and commits resume afterwards', async () => {
  await using lab = await Lab.open({ seed: 2203, replicas: 5 });
  const before = lab.one(5, { retry: false });
  const leader = lab.leader();
  const { lastIndex } = lab.raft(leader);
  assert.equal(lastIndex, before);
  lab.disconnect(lab.next(leader), lab.next(leader, 2), lab.next(leader, 3));
  const doomed = lab.propose(leader);
  assert.ok(doomed !== null);
  assert.equal(lab.placeOf(doomed)?.index, before + 1);
  lab.run(2_000);
  assert.equal(lab.committedOn(before + 1), 0);
  assert.equal(lab.leads(leader), false, 'a leader without a quorum must step down');

  lab.connect(lab.next(leader), lab.next(leader, 2), lab.next(leader, 3));
  const second = lab.leader();
  const accepted = lab.propose(second);
  assert.ok(accepted !== null);
  const index = lab.placeOf(accepted)?.index ?? 0;
  assert.ok(
    index >= before + 2 && index <= before + 5,
    `index ${index} must follow at most the uncommitted entry and three entries of the new leader`,
  );
  lab.one(5);
  lab.verify();
});

test('ConcurrentStarts2B: concurrent proposals are each committed once, in order and in the same term', async () => {
  await using lab = await Lab.open({ seed: 2204, replicas: 3 });
  const leader = lab.leader();
  const { term } = lab.raft(leader);
  const first = lab.propose(leader);
  const more = Array.from({ length: 5 }, () => lab.propose(leader));
  const proposals = [first, ...more].filter((p): p is Proposal => p !== null);
  assert.equal(proposals.length, 6);
  for (const proposal of proposals) {
    const place = lab.placeOf(proposal);
    assert.equal(place?.term, term);
    assert.ok(lab.wait(place?.index ?? 0, 3, term), 'the term has changed');
    assert.ok(lab.log.valuesAt(place?.index ?? 0).includes(proposal.value));
  }
  const all = Array.from({ length: lab.log.last + 1 }, (_, i) => lab.log.valuesAt(i)).flat();
  assert.deepEqual(all, proposals.map(({ value }) => value), 'proposals must be logged in arrival order'); // biome-ignore format: one line
  lab.verify();
});

test('Rejoin2B: uncommitted entries of a partitioned leader are overwritten when it rejoins', async () => {
  await using lab = await Lab.open({ seed: 2205, replicas: 3 });
  lab.one(3);
  const first = lab.leader();
  lab.disconnect(first);
  const alone = Array.from({ length: 3 }, () => lab.propose(first)).filter((p): p is Proposal => p !== null);
  assert.equal(alone.length, 3);
  lab.one(2);
  const second = lab.leader();
  lab.disconnect(second);
  lab.connect(first);
  lab.one(2);
  lab.connect(second);
  lab.one(3);
  for (const { value } of alone) assert.equal(lab.log.holds(value), false);
  lab.verify();
});

test('Backup2B: logs that diverge by 50 entries converge with at most two rejected appends per follower on average', async () => {
  await using lab = await Lab.open({ seed: 2206, replicas: 5 });
  lab.one(5);
  const first = lab.leader();
  const [a, b, c, d] = [1, 2, 3, 4].map((by) => lab.next(first, by)) as [number, number, number, number];
  lab.disconnect(b, c, d);
  const doomed = proposeApart(lab, first, 50);
  lab.disconnect(first, a);
  lab.connect(b, c, d);
  for (let i = 0; i < 50; i++) lab.one(3);

  const second = lab.leader();
  const other = second === b ? c : b;
  lab.disconnect(other);
  doomed.push(...proposeApart(lab, second, 50));
  lab.disconnect(b, c, d);
  lab.connect(first, a, other);
  for (let i = 0; i < 50; i++) lab.one(3);
  lab.connect(...lab.ids);
  lab.one(5);
  for (const { value } of doomed) assert.equal(lab.log.holds(value), false);
  const { refusals } = lab.traffic();
  assert.ok(refusals <= 3 * 4 * 2, `${refusals} rejected appends for four followers and three new leaders`);
  lab.verify();
});

/** Makes `count` proposals, spaced so that most get their own log entry, on a leader that cannot commit them. */
function proposeApart(lab: Lab, leader: number, count: number): Proposal[] {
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
