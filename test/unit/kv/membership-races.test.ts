// Regression tests for membership changes that race with other events. Each case once lost a committed entry or made a
// cluster permanently unavailable.
//
// In a membership request, `voters` sets the target number of voters, and `lead` transfers leadership. A node joins as
// a learner, which is promoted while there are fewer voters than the target (3 by default). A node redirects its
// clients to `service.leaderNotice.target`.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toBuildInfo } from '../../../ts/base/feature-level.js';
import { BUILD } from '../../../ts/base/version.js';
import type { RaftNode } from '../../../ts/raft/raft-node.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, maskNumbers } from '../../support/messages.js';
import { errorCodeOrKind, membersFrame, putFrame } from '../../support/simulated/frames.js';
import { changeMembership, joinNode } from '../../support/simulated/membership.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

const assertGolden = goldenFile(import.meta.url);

const MiB = 1024 * 1024;
const SMALL_LOG = {
  limits: { logBytesMax: 4 * MiB, trailingLogBytes: MiB },
  storage: { segmentBytes: 16 * MiB, flushLogBytes: 4 * MiB },
};
const LARGE_VALUE = 'x'.repeat(400_000);

function raft(sim: Simulation, id: number): RaftNode {
  const raftNode = sim.node(id).raft;
  assert.ok(raftNode, `node ${id} is down`);
  return raftNode;
}

function write(sim: Simulation, client: FrameClient, leader: number): void {
  const response = client.call(leader, putFrame([{ key: 'k', value: LARGE_VALUE }], { deadlineMs: 20_000 }));
  assert.equal(errorCodeOrKind(response), 'written');
  sim.run(20);
}

/** Writes until the first index of the leader's log is at least `index`. */
function writeUntilCompacted(sim: Simulation, client: FrameClient, leader: number, index: number): void {
  while (sim.kvNode(leader).service.status().firstIndex < index) write(sim, client, leader);
}

function transferLeadership(sim: Simulation, from: number): void {
  raft(sim, from).transferLeadership();
  sim.node(from).multiRaft?.requestControlTurn();
}

/** Makes a node start to compact its log. */
function compact(sim: Simulation, id: number): void {
  sim.node(id).multiRaft?.compact();
  sim.run(10);
}

function otherNodes(sim: Simulation, id: number): [number, number] {
  const [one = 0, two = 0] = sim.ids.filter((other) => other !== id);
  return [one, two];
}

test('a snapshot taken while the leader replays its log does not restore removed members', async () => {
  await using sim = await Simulation.start({ seed: 531, options: SMALL_LOG });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  sim.run(500);
  const [replaced, lagging] = otherNodes(sim, leader);
  const newNode = await joinNode(sim, client);
  sim.run(1_000);
  await sim.crash(replaced);
  sim.run(100);
  // Crash `lagging` as soon as the leader commits the joint configuration, so that `lagging` has acknowledged that
  // entry but does not know that it is committed.
  client.send(leader, membersFrame({ type: 'replace', id: replaced, by: newNode }, 5_000));
  const jointIndex = raft(sim, leader).lastIndex + 1;
  while (raft(sim, leader).commit < jointIndex) sim.run(0.02);
  await sim.crash(lagging);
  sim.run(1_000);
  // Compact away the entries that `lagging` lacks, so that it will need a snapshot.
  writeUntilCompacted(sim, client, leader, 25);
  for (let i = 0; i < 6; i++) write(sim, client, leader);
  changeMembership(sim, client, { type: 'voters', count: 5 });
  sim.run(100);
  await sim.crash(leader);
  await sim.crash(newNode);
  await sim.start(leader);
  await sim.start(newNode);
  // Take a snapshot as soon as the restarted node has begun to replay its log.
  const applied = sim.kvNode(leader).service.status().appliedIndex;
  while (sim.kvNode(leader).service.status().appliedIndex <= applied) sim.run(0.1);
  compact(sim, leader);
  while (sim.waitForLeader() !== leader) {
    transferLeadership(sim, sim.leader());
    sim.run(300);
  }
  await sim.start(lagging);
  sim.runUntil(() => sim.kvNode(lagging).metrics().snapshotsInstalled > 0, 'a snapshot to be installed', 60_000);
  // If the snapshot had restored the removed node as a voter, it and `lagging` could elect a second leader.
  sim.hub.partition([lagging, replaced], [leader, newNode]);
  await sim.start(replaced);
  sim.run(8_000);
  assert.equal(sim.leader([lagging, replaced]), 0);
  assert.notEqual(sim.leader([leader, newNode]), 0);
});

test('a node that joins after log compaction receives a snapshot whose configuration includes it', async () => {
  await using sim = await Simulation.start({ seed: 532, ids: [1], options: SMALL_LOG });
  const client = new FrameClient(sim);
  sim.waitForLeader();
  const removedNode = await joinNode(sim, client);
  sim.run(1_000);
  changeMembership(sim, client, { type: 'remove', id: removedNode });
  writeUntilCompacted(sim, client, 1, 8);
  compact(sim, 1);
  const joined = [await joinNode(sim, client), await joinNode(sim, client)];
  const isCaughtUp = (id: number) =>
    sim.kvNode(id).service.status().appliedIndex === raft(sim, sim.waitForLeader()).commit;
  const hasThreeVoters = () => raft(sim, sim.waitForLeader()).conf.voters.length === 3;
  sim.runUntil(
    () => joined.every(isCaughtUp) && hasThreeVoters(),
    'both new nodes to catch up and become voters',
    60_000,
  );
});

test('a node that was down during a join votes for the new node and accepts its entries', async () => {
  await using sim = await Simulation.start({ seed: 533 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  sim.run(500);
  const [replaced, lagging] = otherNodes(sim, leader);
  await sim.crash(lagging);
  const newNode = await joinNode(sim, client);
  sim.run(1_000);
  changeMembership(sim, client, { type: 'replace', id: replaced, by: newNode });
  await sim.crash(replaced);
  await sim.crash(leader);
  await sim.start(lagging);
  assert.equal(sim.waitForLeader([lagging, newNode]), newNode);
  write(sim, client, newNode);
  sim.runUntil(
    () => sim.kvNode(lagging).service.status().lastIndex === raft(sim, newNode).lastIndex,
    'the restarted node to catch up',
  );
});

test('a new leader does not make a membership change whose quorum needs a member that has not responded', async () => {
  await using sim = await Simulation.start({ seed: 534 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  sim.run(500);
  // Removing the old leader would leave these two as the only voters. That quorum needs the crashed node.
  const [crashedFollower, liveFollower] = otherNodes(sim, leader);
  await sim.crash(crashedFollower);
  sim.run(5_000);
  transferLeadership(sim, leader);
  sim.runUntil(() => sim.leader() === liveFollower, 'the live follower to become leader');
  sim.runUntil(() => raft(sim, liveFollower).commit === raft(sim, liveFollower).lastIndex, 'its first commit');
  const voters = [crashedFollower, liveFollower];
  const plan = () => raft(sim, liveFollower).planConfChange({ voters, learners: [] });
  assert.equal(plan(), 'no-quorum');
  // A forced snapshot sets the member's position without a response.
  raft(sim, liveFollower).forceSnapshot(crashedFollower);
  assert.equal(plan(), 'no-quorum');
  assert.equal(
    errorCodeOrKind(client.call(liveFollower, membersFrame({ type: 'remove', id: leader }, 3_000))),
    'ERAFT_BAD_REQUEST',
  );
  write(sim, client, sim.waitForLeader());
});

test('a membership change that cannot start does not block a later change', async () => {
  await using sim = await Simulation.start({ seed: 535 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  sim.run(500);
  const [liveFollower, crashedFollower] = otherNodes(sim, leader);
  await sim.crash(crashedFollower);
  sim.run(5_000);
  client.send(leader, membersFrame({ type: 'remove', id: liveFollower }, 60_000));
  sim.run(1_000);
  assert.equal(
    errorCodeOrKind(client.call(leader, membersFrame({ type: 'remove', id: crashedFollower }, 3_000))),
    'members',
  );
});

test('a join request with an invalid address is rejected', async () => {
  await using sim = await Simulation.start({ seed: 536, ids: [1] });
  const client = new FrameClient(sim);
  const directoryId = '0123456789abcdef';
  for (const address of ['abc', 'host:0', 'host:x', ':1', 'a b:1']) {
    const response = client.call(
      sim.waitForLeader(),
      membersFrame({ type: 'join', directoryId, address, ...toBuildInfo(BUILD) }, 3_000),
    );
    assert.equal(errorCodeOrKind(response), 'ERAFT_BAD_REQUEST', address);
  }
});

test('the original node of a store that grew into a cluster does not bootstrap again after its disk is wiped', async () => {
  await using sim = await Simulation.start({ seed: 537, ids: [1] });
  const client = new FrameClient(sim);
  sim.waitForLeader();
  const joined = [await joinNode(sim, client), await joinNode(sim, client)];
  sim.runUntil(() => raft(sim, sim.waitForLeader()).conf.voters.length === 3, 'all nodes to become voters');
  sim.run(1_000);
  await sim.crash(1);
  sim.waitForLeader(joined);
  // Node 1 was the cluster's first replica. It now restarts with an empty disk.
  sim.wipe(1);
  await sim.start(1);
  sim.run(20_000);
  assert.equal(sim.leader([1]), 0);
  assertGolden('status of an emptied first replica', maskNumbers(sim.kvNode(1).service.status().problem ?? ''));
});

test('a removed follower or learner reports the role "removed"', async () => {
  await using sim = await Simulation.start({ seed: 538 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  sim.run(500);
  const learner = await joinNode(sim, client);
  sim.run(1_000);
  for (const id of [learner, otherNodes(sim, leader)[0]]) {
    changeMembership(sim, client, { type: 'remove', id });
    const status = () => sim.kvNode(id).service.status();
    sim.runUntil(() => status().role === 'removed', `node ${id} to learn of its removal`, 30_000);
    assertMentions(status().problem, id);
  }
});

test('a write that waits for the transfer of a removed leader is rejected as not applied if the transfer fails', async () => {
  await using sim = await Simulation.start({ seed: 1 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  sim.run(1_000);
  client.send(leader, membersFrame({ type: 'remove', id: leader }));
  sim.runUntil(() => raft(sim, leader).transferee !== 0, 'the transfer');
  sim.hub.partitionOneWay(leader, raft(sim, leader).transferee);
  const write = client.send(leader, putFrame([{ key: 'k', value: 'v' }], { deadlineMs: 10_000 }));
  sim.runUntil(() => client.responses.has(write), 'the response');
  const response = client.responses.get(write);
  assert.ok(response?.kind === 'error');
  assert.deepEqual([response.error.code, response.error.outcome], ['ERAFT_NOT_LEADER', 'not-applied']);
});

test('a removed leader redirects its clients to the new leader', async () => {
  await using sim = await Simulation.start({ seed: 539 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  sim.run(500);
  changeMembership(sim, client, { type: 'remove', id: leader });
  const newLeader = sim.waitForLeader(otherNodes(sim, leader));
  sim.run(10);
  const { leaderNotice, leader: known } = sim.kvNode(leader).service;
  assert.deepEqual([leaderNotice.target?.id, leaderNotice.removed, known], [newLeader, true, undefined]);
});

test('a removed node redirects clients to each current member in rotation, and not to a removed former transferee', async () => {
  await using sim = await Simulation.start({ seed: 540 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  sim.run(500);
  transferLeadership(sim, leader);
  // Wait until another node leads. That node is removed first, and the original leader is removed after it.
  sim.runUntil(() => ![0, leader].includes(sim.leader()), 'a new leader');
  const transferee = sim.leader();
  changeMembership(sim, client, { type: 'lead', id: leader });
  changeMembership(sim, client, { type: 'remove', id: transferee });
  await sim.crash(transferee);
  const newNode = await joinNode(sim, client);
  sim.runUntil(() => raft(sim, sim.waitForLeader()).conf.voters.includes(newNode), 'the new node to become a voter');
  changeMembership(sim, client, { type: 'lead', id: leader });
  changeMembership(sim, client, { type: 'remove', id: leader });
  const redirectTargets = new Set<number>();
  for (let i = 0; i < 30; i++) {
    sim.run(100);
    redirectTargets.add(sim.kvNode(leader).service.leaderNotice.target?.id ?? 0);
  }
  const members = raft(sim, sim.waitForLeader(sim.ids.filter((id) => id !== leader && id !== transferee))).conf.voters;
  assert.deepEqual([...redirectTargets].sort(), [...members].sort());
});

test('when the leader crashes, a removed node redirects its clients to the new leader', async () => {
  await using sim = await Simulation.start({ seed: 541, ids: [1, 2, 3, 4, 5] });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  sim.run(500);
  const [removed, ...remaining] = sim.ids.filter((id) => id !== leader);
  changeMembership(sim, client, { type: 'remove', id: removed ?? 0 });
  await sim.crash(leader);
  const newLeader = sim.waitForLeader(remaining);
  sim.runUntil(
    () => sim.kvNode(removed ?? 0).service.leaderNotice.target?.id === newLeader,
    'the removed node to redirect to the new leader',
    10_000,
  );
});

test('a configuration that Raft has refused is proposed again', async (t) => {
  await using sim = await Simulation.start({ seed: 6 });
  const leader = sim.node(sim.waitForLeader());
  sim.run(500);
  const reject = () => ({ rejected: 'not-leader' }) as const;
  const refusals = t.mock.method(leader.raft ?? assert.fail(), 'proposeConf', reject, { times: 2 }).mock;
  changeMembership(sim, new FrameClient(sim), { type: 'readLease', ms: 1_000 });
  assert.deepEqual([refusals.callCount(), leader.multiRaft?.membership.conf.readLeaseMs], [2, 1_000]);
});
