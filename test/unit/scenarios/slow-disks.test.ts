// TiKV's asynchronous I/O test cases, run on simulated nodes: a replica's durable log lags behind its in-memory log.
// Each test name starts with the name of the TiKV case.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readFrame } from '../../support/simulated/frames.js';
import { type Proposal, RaftHarness } from '../../support/simulated/raft-harness.js';
import { FrameClient } from '../../support/simulated/simulation.js';

function proposeAt(harness: RaftHarness, leader: number): Proposal {
  const proposal = harness.propose(leader);
  assert.ok(proposal !== null);
  return proposal;
}

for (const ending of ['recovers', 'loses power'] as const) {
  test(`commit_without_leader_persist: followers commit an entry while the leader's disk stalls, and it is kept when the leader ${ending}`, async () => {
    await using harness = await RaftHarness.open({ seed: 4101, replicas: 3 });
    harness.commitOne(3);
    const leader = harness.waitForLeader();
    harness.run(200);
    harness.stallDisk(leader);
    const proposal = proposeAt(harness, leader);
    harness.runUntil(() => harness.isAppliedOn(proposal, 2), 'the followers to apply the entry', 500);
    harness.run(100);
    const { index } = harness.waitForEntryId(proposal) ?? { index: 0 };
    assert.ok(harness.raft(leader).commit >= index, 'the leader must know that the entry is committed');
    assert.ok(
      harness.log.appliedIndexOf(leader) < index,
      'the leader must not apply an entry that is not durable locally',
    );
    assert.equal(harness.outcomeOf(proposal), undefined, 'the leader must not respond yet');
    if (ending === 'recovers') {
      harness.resumeDisk(leader);
      harness.runUntil(
        () => harness.isAppliedOn(proposal, 3) && harness.outcomeOf(proposal) === 'written',
        'the leader to catch up',
        500,
      );
    } else {
      await harness.restart(leader);
      assert.ok(harness.raft(leader).lastIndex < index, 'the leader must have lost its unsynced copy');
    }
    harness.commitOne(3);
    assert.ok(harness.log.isApplied(proposal.value));
    harness.verify();
  });
}

test('singleton_cannot_early_apply: a standalone store neither applies nor acknowledges an entry before it is durable', async () => {
  await using harness = await RaftHarness.open({ seed: 4102, replicas: 1 });
  harness.commitOne(1);
  harness.stallDisk(1);
  const proposal = proposeAt(harness, 1);
  harness.run(800);
  assert.deepEqual([harness.log.isApplied(proposal.value), harness.outcomeOf(proposal)], [false, undefined]);
  await harness.restart(1);
  harness.commitOne(1);
  assert.equal(harness.log.isApplied(proposal.value), false);
  harness.verify();
});

test('early_apply_leader_demote_by_append: uncommitted entries of a deposed leader are overwritten while their disk write is pending', async () => {
  await using harness = await RaftHarness.open({ seed: 4103, replicas: 3 });
  harness.commitOne(3);
  const oldLeader = harness.waitForLeader();
  const others = harness.ids.filter((id) => id !== oldLeader);
  harness.disconnect(oldLeader);
  harness.stallDisk(oldLeader);
  const uncommitted = [1, 2, 3].map(() => {
    const proposal = proposeAt(harness, oldLeader);
    harness.run(2);
    return proposal;
  });
  harness.commitOne(2);
  harness.commitOne(2);
  harness.connect(oldLeader);
  harness.run(300);
  assert.ok(
    harness.raft(oldLeader).durableIndex < harness.raft(oldLeader).lastIndex,
    'the old leader must have entries that are not durable yet',
  );
  harness.resumeDisk(oldLeader);
  harness.commitOne(3);
  for (const { value } of uncommitted) assert.equal(harness.log.isApplied(value), false);
  assert.ok(others.includes(harness.waitForLeader()));
  harness.verify();
});

test('read_index_after_transfer_leader: reads from a new leader include acknowledged writes that it had not applied when elected', async () => {
  await using harness = await RaftHarness.open({ seed: 4104, replicas: 3 });
  harness.commitOne(3);
  const oldLeader = harness.waitForLeader();
  const others = harness.ids.filter((id) => id !== oldLeader);
  harness.run(200);
  const proposal = proposeAt(harness, oldLeader);
  harness.runUntil(() => harness.outcomeOf(proposal) === 'written', 'the acknowledgement');
  await harness.crash(oldLeader);
  assert.ok(!harness.isAppliedOn(proposal, 1), 'the followers must not have applied the entry yet');
  const client = new FrameClient(harness.sim);
  const requests = others.map((id) => client.send(id, readFrame([proposal.value])));
  harness.runUntil(() => requests.every((request) => client.responses.has(request)), 'all responses');
  for (const request of requests) {
    const response = client.responses.get(request);
    assert.deepEqual(response?.kind === 'values' && response.values, [''], JSON.stringify(response));
  }
  await harness.restart(oldLeader);
  harness.verify();
});
