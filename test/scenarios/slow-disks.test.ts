// TiKV's asynchronous I/O test cases, on whole nodes: a replica's durable log lags behind its in-memory log. Each test
// name starts with the name of the TiKV case.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readFrame } from '../support/simulated/frames.js';
import { Lab, type Proposal } from '../support/simulated/lab.js';
import { Asker } from '../support/simulated/simulation.js';

function proposeAt(lab: Lab, leader: number): Proposal {
  const proposal = lab.propose(leader);
  assert.ok(proposal !== null);
  return proposal;
}

for (const ending of ['recovers', 'loses power'] as const) {
  test(`commit_without_leader_persist: followers commit an entry while the leader's disk stalls, and it is kept when the leader ${ending}`, async () => {
    await using lab = await Lab.open({ seed: 4101, replicas: 3 });
    lab.one(3);
    const leader = lab.leader();
    lab.run(200);
    lab.stopDisk(leader);
    const proposal = proposeAt(lab, leader);
    lab.until(() => lab.isOn(proposal, 2), 'the followers to apply the entry', 500);
    lab.run(100);
    const { index } = lab.placeOf(proposal) ?? { index: 0 };
    assert.ok(lab.raft(leader).commit >= index, 'the leader must know that the entry is committed');
    assert.ok(lab.log.appliedBy(leader) < index, 'the leader must not apply an entry that is not durable locally');
    assert.equal(lab.answerTo(proposal), '', 'the leader must not respond yet');
    if (ending === 'recovers') {
      lab.resumeDisk(leader);
      lab.until(() => lab.isOn(proposal, 3) && lab.answerTo(proposal) === 'written', 'the leader to catch up', 500);
    } else {
      await lab.restart(leader);
      assert.ok(lab.raft(leader).lastIndex < index, 'the leader must have lost its unsynced copy');
    }
    lab.one(3);
    assert.ok(lab.log.holds(proposal.value));
    lab.verify();
  });
}

test('singleton_cannot_early_apply: a standalone store neither applies nor acknowledges an entry before it is durable', async () => {
  await using lab = await Lab.open({ seed: 4102, replicas: 1 });
  lab.one(1);
  lab.stopDisk(1);
  const proposal = proposeAt(lab, 1);
  lab.run(800);
  assert.deepEqual([lab.log.holds(proposal.value), lab.answerTo(proposal)], [false, '']);
  await lab.restart(1);
  lab.one(1);
  assert.equal(lab.log.holds(proposal.value), false);
  lab.verify();
});

test('early_apply_leader_demote_by_append: uncommitted entries of a deposed leader are overwritten while their disk write is pending', async () => {
  await using lab = await Lab.open({ seed: 4103, replicas: 3 });
  lab.one(3);
  const old = lab.leader();
  const rest = lab.ids.filter((id) => id !== old);
  lab.disconnect(old);
  lab.stopDisk(old);
  const doomed = [1, 2, 3].map(() => {
    const proposal = proposeAt(lab, old);
    lab.run(2);
    return proposal;
  });
  lab.one(2);
  lab.one(2);
  lab.connect(old);
  lab.run(300);
  assert.ok(lab.raft(old).durableIndex < lab.raft(old).lastIndex, 'the old leader must have entries that are not durable yet');
  lab.resumeDisk(old);
  lab.one(3);
  for (const { value } of doomed) assert.equal(lab.log.holds(value), false);
  assert.ok(rest.includes(lab.leader()));
  lab.verify();
});

test('read_index_after_transfer_leader: reads from a new leader include acknowledged writes that it had not applied when elected', async () => {
  await using lab = await Lab.open({ seed: 4104, replicas: 3 });
  lab.one(3);
  const old = lab.leader();
  const rest = lab.ids.filter((id) => id !== old);
  lab.run(200);
  const proposal = proposeAt(lab, old);
  lab.until(() => lab.answerTo(proposal) === 'written', 'the acknowledgement');
  await lab.crash(old);
  assert.ok(!lab.isOn(proposal, 1), 'the followers must not have applied the entry yet');
  const asker = new Asker(lab.sim);
  const requests = rest.map((id) => asker.send(id, readFrame([proposal.value])));
  lab.until(() => requests.every((request) => asker.answers.has(request)), 'answers');
  for (const request of requests) {
    const answer = asker.answers.get(request);
    assert.deepEqual(answer?.kind === 'values' && answer.values, [''], JSON.stringify(answer));
  }
  await lab.restart(old);
  lab.verify();
});
