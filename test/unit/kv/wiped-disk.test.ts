// Tests node identity: a node whose disk was wiped must not vote under its old node id, and a new node must register
// its directory id with its peers before it votes.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { ROLE } from '../../../ts/proto/group-conf.js';
import { goldenFile } from '../../support/golden.js';
import { maskNumbers } from '../../support/messages.js';
import { errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import { changeMembership } from '../../support/simulated/membership.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

const assertGolden = goldenFile(import.meta.url);

test('a node restarted with a wiped disk neither votes nor acknowledges, and it and the leader report the mismatch', async () => {
  await using sim = await Simulation.start({ seed: 101 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  assert.equal(errorCodeOrKind(client.call(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  const wiped = sim.ids.find((id) => id !== leader) ?? 0;
  const other = sim.ids.find((id) => id !== leader && id !== wiped) ?? 0;
  await sim.crash(wiped);
  sim.wipe(wiped);
  await sim.start(wiped);
  sim.run(3_000);
  const status = sim.kvNode(wiped).service.status();
  assert.equal(status.role, 'identityMismatch', sim.describe());
  assertGolden('status of an emptied replica', maskNumbers(status.problem ?? ''));
  assert.deepEqual([status.term, status.lastIndex], [0, 0]);
  const peerStatus = sim
    .kvNode(leader)
    .service.status()
    .peers.find((peer) => peer.id === wiped);
  // `refused` is the reason why the leader rejects this peer.
  assert.match(peerStatus?.refused ?? '', /^ERAFT_IDENTITY_MISMATCH/);
  assert.ok(sim.node(leader).logLines.some((line) => line.includes('ERAFT_IDENTITY_MISMATCH')));

  // The acknowledged write may have been only on the leader and the wiped disk, so no election may succeed while the
  // leader is down.
  await sim.crash(leader);
  sim.run(10_000);
  assert.equal(sim.leader([wiped, other]), 0, 'a leader was elected with the vote of a wiped node');
  await sim.start(leader);
  const newLeader = sim.waitForLeader();
  const response = client.call(newLeader, readFrame(['a']));
  assert.deepEqual(response.kind === 'values' ? response.values : response, ['1']);
});

test('a three-node cluster bootstraps only after all three nodes have started, and then tolerates one failure', async () => {
  await using sim = new Simulation({ seed: 102 });
  await sim.start(1);
  await sim.start(2);
  sim.run(10_000);
  assert.equal(sim.leader(), 0);
  assert.equal(sim.kvNode(1).service.status().role, 'uninitialized');
  await sim.start(3);
  const leader = sim.waitForLeader();
  await sim.crash(sim.ids.find((id) => id !== leader) ?? 0);
  const client = new FrameClient(sim);
  assert.equal(errorCodeOrKind(client.call(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
});

test('a node that started late and is then wiped gets an identity mismatch, even after all its peers restart', async () => {
  await using sim = new Simulation({ seed: 103, ids: [1, 2, 3, 4, 5] });
  for (const id of [1, 2, 3, 4]) await sim.start(id);
  const leader = sim.waitForLeader();
  sim.run(500);
  await sim.start(5);
  const client = new FrameClient(sim);
  assert.equal(errorCodeOrKind(client.call(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  sim.runUntil(() => sim.kvNode(5).service.status().lastIndex > 0, 'node 5 to receive entries');
  sim.run(500);
  await sim.crash(5);
  for (const id of sim.ids) if (id !== 5) await sim.crash(id);
  for (const id of [1, 2, 3, 4]) await sim.start(id);
  sim.wipe(5);
  await sim.start(5);
  sim.run(3_000);
  assert.equal(sim.kvNode(5).service.status().role, 'identityMismatch', sim.describe());
});

test('a node stays uninitialized until enough peers record its directory id, even if the leader can reach it', async () => {
  await using sim = new Simulation({ seed: 104, ids: [1, 2, 3, 4, 5] });
  for (const id of [1, 2, 3, 4]) await sim.start(id);
  const leader = sim.waitForLeader();
  const client = new FrameClient(sim);
  // In a cluster of n nodes, a new node needs confirmations from ceil(n / 2) peers, here three. Node 5 can reach only
  // the leader. `sim.hub` is the simulated network.
  for (const id of [1, 2, 3, 4]) {
    if (id === leader) continue;
    sim.hub.partitionOneWay(id, 5);
    sim.hub.partitionOneWay(5, id);
  }
  await sim.start(5);
  assert.equal(errorCodeOrKind(client.call(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  sim.run(3_000);
  const { role, term, lastIndex } = sim.kvNode(5).service.status();
  assert.deepEqual({ role, term, lastIndex }, { role: 'uninitialized', term: 0, lastIndex: 0 });
  sim.hub.heal();
  sim.runUntil(() => sim.kvNode(5).service.status().role === 'follower', 'node 5 to be admitted');
  sim.runUntil(() => sim.kvNode(5).service.status().lastIndex > 0, 'node 5 to receive entries');
});

test('a new node whose disk is full is admitted once the disk has space again', async (t) => {
  await using sim = await Simulation.start({ seed: 105 });
  const markInitialized = t.mock.method(sim.node(3).storage ?? assert.fail(), 'markInitialized', () => {
    throw new EraftError('ERAFT_DISK_FULL', 'injected');
  }).mock;
  sim.runUntil(() => markInitialized.callCount() >= 2, 'a second attempt');
  assert.deepEqual([sim.node(3).failure, sim.kvNode(3).service.status().role], [null, 'uninitialized']);
  markInitialized.restore();
  sim.runUntil(() => sim.kvNode(3).service.status().lastIndex > 0, 'node 3 to receive entries');
});

test('a node that has recorded an abandoned directory of a peer adopts the one that the cluster has admitted', async (t) => {
  await using sim = new Simulation({ seed: 106, ids: [1, 2, 3, 4, 5] });
  for (const id of [1, 2, 3, 4]) await sim.start(id);
  const leader = sim.waitForLeader();
  const witness = sim.ids.find((id) => id !== leader) ?? 0;
  const others = [1, 2, 3, 4].filter((id) => id !== witness);
  sim.hub.partition([5], others);
  await sim.start(5);
  sim.run(1_000);
  await sim.crash(5);
  sim.wipe(5);
  const recordedByWitness = () => sim.node(witness).multiRaft?.membership.directoryIdOf(5);
  assert.equal(typeof recordedByWitness(), 'string');
  const disconnects = t.mock.method(sim.node(witness).endpoint ?? assert.fail(), 'disconnect').mock;
  sim.hub.heal();
  await sim.start(5);
  const { directoryId } = sim.node(5).multiRaft?.membership ?? assert.fail();
  sim.runUntil(() => recordedByWitness() === directoryId, 'the correction');
  assert.deepEqual(disconnects.calls.at(-1)?.arguments, [5], 'a connection to the abandoned directory must end');
  sim.runUntil(() => sim.kvNode(5).service.status().role === 'follower', 'node 5 to be admitted');
});

test('a member stops voting if a committed configuration records another directory for it', async (t) => {
  await using sim = await Simulation.start({ seed: 107 });
  const leader = sim.waitForLeader();
  const [id = 0, other = 0] = sim.ids.filter((each) => each !== leader);
  sim.run(500);
  const { membership } = sim.node(id).multiRaft ?? assert.fail();
  const adopt = membership.adopt.bind(membership);
  const adoptForged: typeof adopt = (conf, index) => {
    const members = new Map(conf.members).set(id, { role: ROLE.voter, directoryId: 'f'.repeat(16) });
    return adopt({ ...conf, members }, index);
  };
  t.mock.method(membership, 'adopt', adoptForged);
  changeMembership(sim, new FrameClient(sim), { type: 'readLease', ms: 1_000 });
  sim.run(500);
  assert.equal(sim.kvNode(id).service.status().role, 'identityMismatch');
  await sim.crash(leader);
  sim.run(5_000);
  assert.deepEqual([sim.leader([id, other]), sim.node(id).raft?.role], [0, 'follower']);
});
