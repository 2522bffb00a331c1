// TiKV's asynchronous I/O test cases, on whole nodes: a replica's durable log lags behind its in-memory log. Each test
// name starts with the name of the TiKV case. `commitOne(n)` proposes one write, waits until n replicas have applied
// it, and returns its index. `outcomeOf` returns '' while a proposal has no response.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readFrame } from '../support/simulated/frames.js';
import { type Proposal, RaftHarness } from '../support/simulated/raft-harness.js';
import { FrameClient } from '../support/simulated/simulation.js';

function proposeAt(lab: RaftHarness, leader: number): Proposal {
  const proposal = lab.propose(leader);
  assert.ok(proposal !== null);
  return proposal;
}

for (const ending of ['recovers', 'loses power'] as const) {
  test(`commit_without_leader_persist: followers commit an entry while the leader's disk stalls, and it is kept when the leader ${ending}`, async () => {
    await using lab = await RaftHarness.open({ seed: 4101, replicas: 3 });
    lab.commitOne(3);
    const leader = lab.waitForLeader();
    lab.run(200);
    lab.stallDisk(leader);
    const proposal = proposeAt(lab, leader);
    lab.runUntil(() => lab.isAppliedOn(proposal, 2), 'the followers to apply the entry', 500);
    lab.run(100);
    const { index } = lab.waitForEntryId(proposal) ?? { index: 0 };
    assert.ok(lab.raft(leader).commit >= index, 'the leader must know that the entry is committed');
    assert.ok(lab.log.appliedIndexOf(leader) < index, 'the leader must not apply an entry that is not durable locally');
    assert.equal(lab.outcomeOf(proposal), '', 'the leader must not respond yet');
    if (ending === 'recovers') {
      lab.resumeDisk(leader);
      lab.runUntil(
        () => lab.isAppliedOn(proposal, 3) && lab.outcomeOf(proposal) === 'written',
        'the leader to catch up',
        500,
      );
    } else {
      await lab.restart(leader);
      assert.ok(lab.raft(leader).lastIndex < index, 'the leader must have lost its unsynced copy');
    }
    lab.commitOne(3);
    assert.ok(lab.log.isApplied(proposal.value));
    lab.verify();
  });
}

test('singleton_cannot_early_apply: a standalone store neither applies nor acknowledges an entry before it is durable', async () => {
  await using lab = await RaftHarness.open({ seed: 4102, replicas: 1 });
  lab.commitOne(1);
  lab.stallDisk(1);
  const proposal = proposeAt(lab, 1);
  lab.run(800);
  assert.deepEqual([lab.log.isApplied(proposal.value), lab.outcomeOf(proposal)], [false, '']);
  await lab.restart(1);
  lab.commitOne(1);
  assert.equal(lab.log.isApplied(proposal.value), false);
  lab.verify();
});

test('early_apply_leader_demote_by_append: uncommitted entries of a deposed leader are overwritten while their disk write is pending', async () => {
  await using lab = await RaftHarness.open({ seed: 4103, replicas: 3 });
  lab.commitOne(3);
  const oldLeader = lab.waitForLeader();
  const others = lab.ids.filter((id) => id !== oldLeader);
  lab.disconnect(oldLeader);
  lab.stallDisk(oldLeader);
  const uncommitted = [1, 2, 3].map(() => {
    const proposal = proposeAt(lab, oldLeader);
    lab.run(2);
    return proposal;
  });
  lab.commitOne(2);
  lab.commitOne(2);
  lab.connect(oldLeader);
  lab.run(300);
  assert.ok(
    lab.raft(oldLeader).durableIndex < lab.raft(oldLeader).lastIndex,
    'the old leader must have entries that are not durable yet',
  );
  lab.resumeDisk(oldLeader);
  lab.commitOne(3);
  for (const { value } of uncommitted) assert.equal(lab.log.isApplied(value), false);
  assert.ok(others.includes(lab.waitForLeader()));
  lab.verify();
});

test('read_index_after_transfer_leader: reads from a new leader include acknowledged writes that it had not applied when elected', async () => {
  await using lab = await RaftHarness.open({ seed: 4104, replicas: 3 });
  lab.commitOne(3);
  const oldLeader = lab.waitForLeader();
  const others = lab.ids.filter((id) => id !== oldLeader);
  lab.run(200);
  const proposal = proposeAt(lab, oldLeader);
  lab.runUntil(() => lab.outcomeOf(proposal) === 'written', 'the acknowledgement');
  await lab.crash(oldLeader);
  assert.ok(!lab.isAppliedOn(proposal, 1), 'the followers must not have applied the entry yet');
  const client = new FrameClient(lab.sim);
  const requests = others.map((id) => client.send(id, readFrame([proposal.value])));
  lab.runUntil(() => requests.every((request) => client.responses.has(request)), 'all responses');
  for (const request of requests) {
    const response = client.responses.get(request);
    assert.deepEqual(response?.kind === 'values' && response.values, [''], JSON.stringify(response));
  }
  await lab.restart(oldLeader);
  lab.verify();
});
