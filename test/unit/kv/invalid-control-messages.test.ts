// Control messages that no correct peer sends, or that are outdated. None may change a replica or fail its node.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ControlMessageSender } from '../../../ts/multiraft/peers/control-messages.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import { encodeGroupConf, type GroupConf, ROLE } from '../../../ts/proto/group-conf.js';
import { makeReplicaId } from '../../../ts/proto/replica-ids.js';
import { deliverControlMessage } from '../../support/simulated/control-messages.js';
import { changeMembership } from '../../support/simulated/membership.js';
import { replicaOn, requestPlacement, runForAsync, runUntilAsync } from '../../support/simulated/shards.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

const SHARD = 2;

function leaderFirst(sim: Simulation): readonly [leader: number, follower: number, other: number] {
  const leader = sim.waitForLeader();
  const [follower = 0, other = 0] = sim.ids.filter((id) => id !== leader);
  sim.run(500);
  return [leader, follower, other];
}

test("a confirmation of another node's copy is rejected", async () => {
  await using sim = await Simulation.start({ seed: 111 });
  const [leader, follower, other] = leaderFirst(sim);
  const copy = { group: META_GROUP, id: 1, index: 1, end: '', system: false, nodes: sim.ids, learners: [] };
  const confirm = (replica: number) =>
    deliverControlMessage(sim, follower, leader, { type: 'copyConfirmation', ...copy, replica });
  confirm(follower);
  assert.throws(() => confirm(other), { code: 'ERAFT_BAD_REQUEST' });
  assert.equal(sim.node(leader).failure, null);
});

test('a report of a lost replica removes no member of the meta group', async () => {
  await using sim = await Simulation.start({ seed: 112 });
  const [leader, follower] = leaderFirst(sim);
  deliverControlMessage(sim, follower, leader, { type: 'replicaLost', group: META_GROUP, replica: follower });
  sim.run(1_000);
  assert.deepEqual(sim.node(leader).raft?.conf.voters, sim.ids);
});

test("a lease is granted only for the sender's own replica, and only for the leader's term", async (t) => {
  await using sim = await Simulation.start({ seed: 113 });
  const [leader, follower, other] = leaderFirst(sim);
  changeMembership(sim, new FrameClient(sim), { type: 'readLease', ms: 2_000 });
  sim.run(500);
  const sent = t.mock.method(ControlMessageSender.prototype, 'send').mock;
  const isGranted = (replica: number, term: number): boolean => {
    sent.resetCalls();
    const request = { type: 'leaseRequest', group: META_GROUP, replica, holderId: 1, term, sentAt: 0 } as const;
    deliverControlMessage(sim, follower, leader, request);
    sim.run(50);
    return sent.calls.some(({ arguments: [, message] }) => message.type === 'leaseGrant');
  };
  const { term } = sim.node(leader).raft ?? assert.fail();
  assert.deepEqual(
    [isGranted(other, term), isGranted(follower, term + 1), isGranted(follower, term)],
    [false, false, true],
  );
});

test('a follower agrees to quiesce only for its leader, its term and its commit index', async (t) => {
  await using sim = await Simulation.start({ seed: 114 });
  const [leader, follower, other] = leaderFirst(sim);
  await requestPlacement(sim, leader, { type: 'split', key: '' });
  await runForAsync(sim, 500);
  const shardLeader = replicaOn(sim, leader, SHARD)?.leader ?? assert.fail();
  const [to = 0, third = 0] = [leader, follower, other].filter((id) => id !== shardLeader);
  const { term, commitIndex: index } = replicaOn(sim, to, SHARD) ?? assert.fail();
  const sent = t.mock.method(ControlMessageSender.prototype, 'send').mock;
  const agrees = (from: number, fields: object): boolean => {
    sent.resetCalls();
    deliverControlMessage(sim, from, to, { type: 'quiesce', group: SHARD, term, index, ...fields });
    return sent.calls.some(({ arguments: [, message] }) => message.type === 'quiesced');
  };
  const invalid = [
    agrees(third, {}),
    agrees(shardLeader, { term: term + 1 }),
    agrees(shardLeader, { index: index + 1 }),
  ];
  assert.deepEqual([invalid, agrees(shardLeader, {})], [[false, false, false], true]);
});

test('a replica is not created under a foreign or unlisted id, as a voter without a split, or over existing state', async (t) => {
  await using sim = await Simulation.start({ seed: 115 });
  const [leader, other, node] = leaderFirst(sim);
  await requestPlacement(sim, leader, { type: 'split', key: '' });
  await requestPlacement(sim, leader, { type: 'move', shard: SHARD, nodes: [leader, other] });
  await runUntilAsync(sim, () => sim.node(node).storage?.tombstones().length === 1, 'the removal');
  await runForAsync(sim, 500);
  const { conf: current, confIndex: index } = replicaOn(sim, leader, SHARD) ?? assert.fail();
  const id = makeReplicaId(node, 100);
  const members = new Map(current.members).set(id, { directoryId: null, role: ROLE.learner });
  const withLearner = { ...current, members, nextId: id + 1 };
  const isCreated = (replica: number, groupConf: GroupConf, isVoter = false): boolean => {
    const conf = Buffer.from(encodeGroupConf(groupConf)).toString('base64');
    const request = { type: 'createReplica', group: SHARD, replica, isVoter, index, conf, start: '' } as const;
    deliverControlMessage(sim, leader, node, request);
    return replicaOn(sim, node, SHARD) !== undefined;
  };
  assert.equal(isCreated(makeReplicaId(other, 100), withLearner), false, 'the id of another node');
  assert.equal(isCreated(id + 2 ** 32, withLearner), false, 'an id that the configuration lacks');
  assert.equal(isCreated(id, { ...withLearner, origin: undefined }, /* isVoter */ true), false, 'a voter');
  const { stateMachine } = sim.node(node).storage ?? assert.fail();
  const keyRange = stateMachine.keyRange.bind(stateMachine);
  const leftoverRange = sim.node(leader).storage?.stateMachine.keyRange(SHARD) ?? assert.fail();
  const withLeftoverState = (group: number) => (group === SHARD ? leftoverRange : keyRange(group));
  const leftoverState = t.mock.method(stateMachine, 'keyRange', withLeftoverState).mock;
  assert.equal(isCreated(id, withLearner), false, 'a group that has state in the store');
  leftoverState.restore();
  assert.equal(isCreated(id, withLearner), true);
});
