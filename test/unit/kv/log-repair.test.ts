// Log repair after bit rot in acknowledged entries. The damaged replica queries its peers, receives the lost entries
// from the leader, and only then counts toward a quorum again. `injectBitRot(seed)` corrupts the log of a stopped node.
// It returns a description of the damage, or an empty string if it changed nothing.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, goldenErrors } from '../../support/messages.js';
import { seeds } from '../../support/seeds.js';
import { errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import { changeMembership, joinNode } from '../../support/simulated/membership.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

const assertGolden = goldenFile(import.meta.url);
const goldenError = goldenErrors(assertGolden);

/** Puts `key` with the value `of <key>` through a node, and asserts that the write succeeds. */
const write = (client: FrameClient, nodeId: number, key: string): void =>
  assert.equal(
    errorCodeOrKind(client.call(nodeId, putFrame([{ key, value: `of ${key}` }], { deadlineMs: 10_000 }))),
    'written',
  );

/** The problem that the node reports in its status, or an empty string if it has none. */
const statusProblem = (sim: Simulation, id: number): string => sim.kvNode(id).service.status().problem ?? '';

/** Returns the storage engine's description of the corruption that it found in the log. */
function corruptionOf(sim: Simulation, id: number): string {
  const corruption = sim.node(id).storage?.recoveredGroups()[0]?.damaged;
  assert.ok(corruption);
  return corruption.description;
}

/** Writes `count` keys, each in a separate log entry. */
function writeMany(sim: Simulation, client: FrameClient, leader: number, count: number): void {
  for (let i = 0; i < count; i++) {
    write(client, leader, `key-${i}`);
    sim.run(5);
  }
}

for (const seed of seeds(501, 502, 503, 504, 505, 506)) {
  test(`a follower with a corrupt log is repaired by the leader and loses no acknowledged write; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const client = new FrameClient(sim);
    const leader = sim.waitForLeader();
    writeMany(sim, client, leader, 40);
    const [damaged = 0, otherFollower = 0] = sim.ids.filter((id) => id !== leader);
    await sim.node(damaged).stop();
    assert.notEqual(sim.node(damaged).injectBitRot(seed), '');
    await sim.start(damaged);
    assert.equal(sim.node(damaged).bitRot, '', 'recovery must find the corruption and begin the repair');
    assertMentions(statusProblem(sim, damaged), corruptionOf(sim, damaged));
    assert.equal(sim.kvNode(damaged).metrics().logDamaged, 1);
    sim.runUntil(() => statusProblem(sim, damaged) === '', 'log repair to finish');
    assert.equal(sim.kvNode(damaged).metrics().logDamaged, 0);
    // The repaired replica has every entry that it may have acknowledged, so it can form a quorum with either peer.
    await sim.crash(otherFollower);
    // Writes the key 'with it'. This can commit only with the acknowledgement of the repaired replica.
    write(client, leader, 'with it');
    await sim.crash(leader);
    await sim.start(otherFollower);
    const newLeader = sim.waitForLeader([damaged, otherFollower]);
    const response = client.call(newLeader, readFrame(['key-0', 'key-39', 'with it'], { deadlineMs: 10_000 }));
    assert.deepEqual(response.kind === 'values' ? response.values : response, ['of key-0', 'of key-39', 'of with it']);
  });
}

test('a replica with a corrupt log does not vote while only one of its two peers is reachable', async () => {
  await using sim = await Simulation.start({ seed: 511 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  writeMany(sim, client, leader, 20);
  const [damaged = 0, otherFollower = 0] = sim.ids.filter((id) => id !== leader);
  await sim.node(damaged).stop();
  await sim.crash(otherFollower);
  assert.notEqual(sim.node(damaged).injectBitRot(1), '');
  await sim.start(damaged);
  sim.run(10_000);
  assertGolden(
    'one of two peers has answered',
    statusProblem(sim, damaged).replace(corruptionOf(sim, damaged), '<damage>'),
  );
  // The damaged replica ignores Raft messages until both peers have reported their terms. The old leader therefore had
  // no quorum, and stepped down. 0 means no leader.
  assert.equal(sim.leader(), 0, 'no leader may be elected, because one of the two running nodes is under repair');
  await sim.start(otherFollower);
  sim.runUntil(() => statusProblem(sim, damaged) === '', 'log repair to finish');
});

for (const [label, learners] of [
  ['the only voter has no learner', 0],
  ['the only voter has a learner', 1],
] as const) {
  test(`a corrupt log prevents every start, and the error gives the next steps: ${label}`, async () => {
    await using sim = await Simulation.start({ seed: 512, ids: [1] });
    const client = new FrameClient(sim);
    for (let i = 0; i < learners; i++) await joinNode(sim, client);
    writeMany(sim, client, sim.waitForLeader(), 40);
    const node = sim.node(1);
    await node.stop();
    const bitRot = node.injectBitRot(1);
    const mask = (message: string): string => message.replace(/Cause: .*(?=\. Next step)/, 'Cause: <damage>');
    for (let start = 0; start < 2; start++) {
      await assert.rejects(node.start(), goldenError(label, 'ERAFT_DATA_DAMAGED', { mask }));
      // The simulator must still record the bit rot as unrepaired. Otherwise it would take the refusal for a bug.
      assert.deepEqual([node.bitRot, node.repairing], [bitRot, false]);
    }
  });
}

test('log repair waits while the disk is full, and finishes when space is available', async () => {
  await using sim = await Simulation.start({ seed: 521 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  writeMany(sim, client, leader, 20);
  const damaged = sim.ids.find((id) => id !== leader) ?? 0;
  await sim.node(damaged).stop();
  assert.notEqual(sim.node(damaged).injectBitRot(1), '');
  await sim.start(damaged);
  sim.node(damaged).limitCapacity(1); // A capacity of one byte: the disk is full.
  sim.run(10_000);
  assert.equal(sim.node(damaged).failure, null);
  assertMentions(statusProblem(sim, damaged), corruptionOf(sim, damaged));
  sim.node(damaged).limitCapacity(-1); // No limit.
  sim.runUntil(() => statusProblem(sim, damaged) === '', 'log repair to finish');
});

test('after a membership change, two of five voters with corrupt logs are both repaired', async () => {
  await using sim = await Simulation.start({ seed: 531, ids: [1, 2, 3, 4, 5] });
  const client = new FrameClient(sim);
  await joinNode(sim, client);
  changeMembership(sim, client, { type: 'lead', id: 1 });
  writeMany(sim, client, 1, 20);
  for (const id of [4, 5]) {
    await sim.node(id).stop();
    assert.notEqual(sim.node(id).injectBitRot(id), '');
  }
  for (const id of [4, 5]) await sim.start(id);
  sim.runUntil(() => [4, 5].every((id) => statusProblem(sim, id) === ''), 'both repairs to finish');
  for (const id of [1, 2]) await sim.crash(id);
  const response = client.call(sim.waitForLeader([3, 4, 5]), readFrame(['key-19'], { deadlineMs: 10_000 }));
  assert.deepEqual(response.kind === 'values' ? response.values : response, ['of key-19']);
});

test('a node that loses power just after its repair from a rollback is not repaired again', async () => {
  await using sim = await Simulation.start({ seed: 541 });
  const leader = sim.waitForLeader();
  const node = sim.node(leader === 1 ? 2 : 1);
  await node.stop();
  node.copyDirectory();
  await node.start();
  sim.run(2_000);
  await node.stop();
  node.rollBack();
  await node.start();
  const isRepairing = (): boolean => node.multiRaft?.cluster.isRepairingLog === true;
  sim.runUntil(isRepairing, 'the rollback to be detected');
  // Advance from event to event, so that the power fails right after the one that ends the repair, before any
  // asynchronous write that it has requested completes.
  while (isRepairing()) sim.run(sim.time.nextDueAt - sim.time.now());
  await node.crash();
  await node.start();
  sim.runUntil(() => isRepairing() || node.raft?.leader === leader, 'the node to hear from its peers');
  assert.equal(isRepairing(), false);
});

test('a node whose repair waits for an absent peer is not ready until that peer returns and it has caught up', async () => {
  await using sim = await Simulation.start({ seed: 542, ids: [1, 2, 3, 4, 5] });
  const leader = sim.waitForLeader();
  const [repaired = 0, absent = 0] = [1, 2, 3].filter((id) => id !== leader);
  writeMany(sim, new FrameClient(sim), leader, 3);
  sim.run(500);
  const node = sim.node(repaired);
  await node.stop();
  node.copyDirectory();
  await node.start();
  sim.run(2_000);
  await node.stop();
  await sim.crash(absent);
  node.rollBack();
  await node.start();
  sim.run(5_000);
  const { service } = sim.kvNode(repaired);
  assert.notEqual(service.notReadyReason, undefined);
  writeMany(sim, new FrameClient(sim), leader, 20);
  const committed = sim.node(leader).multiRaft?.cluster.metaReplica.commitIndex ?? Number.NaN;
  await sim.node(absent).start();
  sim.runUntil(() => service.notReadyReason === undefined, 'the node to become ready');
  assert.ok((node.multiRaft?.cluster.metaReplica.appliedIndex ?? 0) >= committed);
  write(new FrameClient(sim), repaired, 'key');
});
