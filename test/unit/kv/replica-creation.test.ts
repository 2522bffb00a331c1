// Tests replicas that are created on a node whose data directory was *rolled back* (replaced with an older copy), or
// that start with an empty log. Neither may cause the loss of an acknowledged write.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import {
  pauseApply,
  replicaOn,
  requestPlacement,
  runForAsync,
  runUntilAsync,
  withGroup,
} from '../../support/simulated/shards.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';
import { hideRollbacks } from '../../support/simulated/undetected-rollbacks.js';

/** The shard that holds all user keys. The tests create it by splitting the meta group at the empty key. */
const SHARD = 2;

async function put(sim: Simulation, nodeId: number, value: string, shard = SHARD): Promise<void> {
  const client = new FrameClient(sim);
  const request = client.send(nodeId, withGroup(shard, putFrame([{ key: 'a', value }], { deadlineMs: 20_000 })));
  await runUntilAsync(sim, () => client.responses.has(request), 'a response', 30_000);
  assert.equal(errorCodeOrKind(client.responses.get(request) ?? { kind: 'other', frame: 0 }), 'written');
}

async function assertValue(sim: Simulation, nodeId: number, value: string): Promise<void> {
  const client = new FrameClient(sim);
  const request = client.send(nodeId, withGroup(SHARD, readFrame(['a'], { deadlineMs: 20_000 })));
  await runUntilAsync(sim, () => client.responses.has(request), 'a response', 30_000);
  const response = client.responses.get(request);
  assert.deepEqual(response?.kind === 'values' && response.values, [value]);
}

/**
 * Saves the copy of a node's data directory that `rollBack` restores. Then restarts the node, so that its peers record
 * a newer incarnation than the copy has.
 */
async function copyDataDir(sim: Simulation, id: number): Promise<void> {
  await sim.node(id).stop();
  sim.node(id).copyDirectory();
  await sim.start(id);
  await runForAsync(sim, 1_000);
}

async function makeLeader(sim: Simulation, node: number): Promise<void> {
  const isLeader = (): boolean => replicaOn(sim, node, SHARD)?.role === 'leader';
  for (let i = 0; i < 20 && !isLeader(); i++) {
    sim.node(sim.waitForLeader()).multiRaft?.sendPlacementCommand({ type: 'transferLeadership', group: SHARD, node });
    await runForAsync(sim, 100);
  }
  assert.ok(isLeader(), `node ${node} does not lead the shard`);
}

interface ShardMembers {
  readonly leader: number;
  readonly lagging: number;
  /** The node whose data directory will be replaced with an older copy. */
  readonly rolledBack: number;
}

/**
 * Commits a write on `leader` and `rolledBack` while `lagging` is down. Then restores the old data directory of
 * `rolledBack`, and partitions `leader` from `lagging` so that `lagging` cannot catch up.
 */
async function writeThenRollBack(sim: Simulation, { leader, lagging, rolledBack }: ShardMembers): Promise<void> {
  await makeLeader(sim, leader);
  await sim.crash(lagging);
  await put(sim, leader, 'confirmed');
  await sim.node(rolledBack).stop();
  sim.node(rolledBack).rollBack();
  sim.hub.partitionOneWay(leader, lagging);
  sim.hub.partitionOneWay(lagging, leader);
}

/**
 * Asserts that the shard elects no leader while `leader`, the only node that still has the write, is down, and that the
 * write is readable after it restarts.
 */
async function assertWriteSurvivesLeaderCrash(sim: Simulation, { leader, lagging }: ShardMembers): Promise<void> {
  await sim.crash(leader);
  sim.hub.healOneWay(leader, lagging);
  sim.hub.healOneWay(lagging, leader);
  await runForAsync(sim, 5_000);
  assert.equal(replicaOn(sim, lagging, SHARD)?.leader, 0, 'elected a leader that lacks an acknowledged write');
  await sim.start(leader);
  await assertValue(sim, lagging, 'confirmed');
}

test('a node with an undetected rollback to before a move does not recreate its replica as a voter, even at the request of the leader', async (t) => {
  await using sim = await Simulation.start({ seed: 942, ids: [1, 2, 3, 4, 5] });
  const metaLeader = sim.waitForLeader();
  const [leader = 0, lagging = 0, rolledBack = 0, formerMember = 0] = sim.ids.filter((id) => id !== metaLeader);
  const members = { leader, lagging, rolledBack };
  await requestPlacement(sim, metaLeader, { type: 'split', key: '' });
  await requestPlacement(sim, metaLeader, { type: 'move', shard: SHARD, nodes: [leader, lagging, formerMember] });
  // A removed replica leaves a durable mark, its tombstone.
  await runUntilAsync(sim, () => sim.node(rolledBack).storage?.tombstones().length === 1, 'the replica to be removed');
  await copyDataDir(sim, rolledBack);
  await requestPlacement(sim, metaLeader, { type: 'move', shard: SHARD, nodes: [leader, lagging, rolledBack] });
  await writeThenRollBack(sim, members);
  hideRollbacks(t);
  for (const id of [lagging, rolledBack]) await sim.start(id);
  await runForAsync(sim, 2_000);
  assert.deepEqual(sim.node(rolledBack).multiRaft?.cluster.replicaFaults, [{ shard: SHARD, cause: 'refused' }]);
  await assertWriteSurvivesLeaderCrash(sim, members);
});

const SEGMENT_BYTES = 128 * 1024;
const SHORT_LOGS = { limits: { trailingLogBytes: 1 }, storage: { segmentBytes: SEGMENT_BYTES } };

/**
 * Splits the meta group so that only the leader creates the child shard. One follower appends the split entry, but
 * crashes before applying it. The other is down during the split, and after its restart needs a snapshot that was taken
 * after the split. Returns the leader and that second follower.
 */
async function skipSplitWithSnapshot(sim: Simulation): Promise<readonly [leader: number, snapshotReceiver: number]> {
  const leader = sim.waitForLeader();
  const [snapshotReceiver = 0, other = 0] = sim.ids.filter((id) => id !== leader);
  await runForAsync(sim, 1_000);
  const lastIndexAtCrash = replicaOn(sim, snapshotReceiver, 1)?.lastIndex ?? 0;
  await sim.crash(snapshotReceiver);
  // Write two WAL segments' worth of data to the meta group, so that its log can be compacted.
  for (const letter of 'abcdefgh') await put(sim, leader, letter.repeat(SEGMENT_BYTES / 4), /* shard */ 1);
  pauseApply(sim, other, /* groupId */ 1);
  void requestPlacement(sim, leader, { type: 'split', key: '' }).catch(() => undefined);
  await runUntilAsync(sim, () => replicaOn(sim, leader, SHARD) !== undefined, 'the leader to create the child shard');
  sim.node(leader).multiRaft?.compact();
  await runUntilAsync(
    sim,
    () => (replicaOn(sim, leader, 1)?.inspect().raft.firstIndex ?? 0) > lastIndexAtCrash + 1,
    'the log to be compacted past the crashed follower',
  );
  await sim.crash(other);
  await sim.start(snapshotReceiver);
  return [leader, snapshotReceiver];
}

test('a child shard forms a quorum with a member that skipped the split by installing a snapshot', async () => {
  await using sim = await Simulation.start({ seed: 943, options: SHORT_LOGS });
  const [leader, snapshotReceiver] = await skipSplitWithSnapshot(sim);
  await put(sim, leader, 'after');
  await assertValue(sim, snapshotReceiver, 'after');
});

test('a replica of a child shard does not campaign while its log is empty', async () => {
  await using sim = await Simulation.start({ seed: 944, options: SHORT_LOGS });
  const [leader, snapshotReceiver] = await skipSplitWithSnapshot(sim);
  await runUntilAsync(
    sim,
    () => replicaOn(sim, snapshotReceiver, SHARD) !== undefined,
    'the follower to create its replica of the child shard',
  );
  await sim.crash(leader);
  const raft = replicaOn(sim, snapshotReceiver, SHARD)?.inspect().raft;
  assert.equal(raft?.lastIndex, 0, 'the log must still be empty');
  for (let i = 0; i < 50; i++) {
    await runForAsync(sim, 100);
    assert.equal(raft.role, 'follower');
  }
  await sim.start(leader);
  await put(sim, leader, 'after');
  await assertValue(sim, snapshotReceiver, 'after');
});
