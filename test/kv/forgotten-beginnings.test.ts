// Replicas that are created on a node whose data directory was rolled back, or that start with an empty log. Neither
// may cause the loss of an acknowledged write.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { codeOf, putFrame, readFrame } from '../support/simulated/frames.js';
import { groupAt, holdApply, of, pass, place, until } from '../support/simulated/shards.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

/** The shard that has all user keys after a split at the empty key, which leaves none in the meta group. */
const SHARD = 2;

async function put(sim: Simulation, to: number, value: string, shard = SHARD): Promise<void> {
  const asker = new Asker(sim);
  const request = asker.send(to, of(shard, putFrame([{ key: 'a', value }], { deadlineMs: 20_000 })));
  await until(sim, () => asker.answers.has(request), 'a response', 30_000);
  assert.equal(codeOf(asker.answers.get(request) ?? { kind: 'other', frame: 0 }), 'written');
}

async function demandValue(sim: Simulation, at: number, value: string): Promise<void> {
  const asker = new Asker(sim);
  const request = asker.send(at, of(SHARD, readFrame(['a'], { deadlineMs: 20_000 })));
  await until(sim, () => asker.answers.has(request), 'a response', 30_000);
  const answer = asker.answers.get(request);
  assert.deepEqual(answer?.kind === 'values' && answer.values, [value]);
}

/**
 * Copies a node's data directory, then restarts the node so that its peers record a newer incarnation than the copy
 * has.
 */
async function copyFolder(sim: Simulation, id: number): Promise<void> {
  await sim.process(id).stop();
  sim.process(id).copyFolder();
  await sim.start(id);
  await pass(sim, 1_000);
}

async function leads(sim: Simulation, node: number): Promise<void> {
  const isSo = (): boolean => groupAt(sim, node, SHARD)?.raft.role === 'leader';
  for (let i = 0; i < 20 && !isSo(); i++) {
    sim.process(sim.untilLeader()).host?.sendPlacementCommand({ type: 'lead', group: SHARD, node });
    await pass(sim, 100);
  }
  assert.ok(isSo(), `node ${node} does not lead the shard`);
}

interface Trio {
  readonly leader: number;
  readonly away: number;
  /** The node whose data directory will be replaced with an older copy. */
  readonly old: number;
}

/**
 * Commits a write on `leader` and `rolledBack` while `lagging` is down. Then restores the old data directory of
 * `rolledBack`, and partitions `leader` from `lagging` so that `lagging` cannot catch up.
 */
async function putBack(sim: Simulation, { leader, away, old }: Trio): Promise<void> {
  await leads(sim, leader);
  await sim.crash(away);
  await put(sim, leader, 'confirmed');
  await sim.process(old).stop();
  sim.process(old).putBack();
  sim.hub.partitionOneWay(leader, away);
  sim.hub.partitionOneWay(away, leader);
}

/**
 * Asserts that the shard elects no leader while `leader`, the only node that still has the write, is down, and that the
 * write is readable after it restarts.
 */
async function demandWaiting(sim: Simulation, { leader, away }: Trio): Promise<void> {
  await sim.crash(leader);
  sim.hub.healOneWay(leader, away);
  sim.hub.healOneWay(away, leader);
  await pass(sim, 5_000);
  assert.equal(groupAt(sim, away, SHARD)?.raft.leader, 0, 'elected a leader that lacks an acknowledged write');
  await sim.start(leader);
  await demandValue(sim, away, 'confirmed');
}

test('a node rolled back to before a split does not recreate its replica of the child shard as a voter', async () => {
  await using sim = await Simulation.start({ seed: 941, ids: [1, 2, 3, 4, 5] });
  const first = sim.untilLeader();
  const [leader = 0, away = 0, old = 0] = sim.ids.filter((id) => id !== first);
  const trio = { leader, away, old };
  await copyFolder(sim, old);
  await place(sim, first, { type: 'split', key: '' });
  await place(sim, first, { type: 'move', shard: SHARD, nodes: [leader, away, old] });
  await putBack(sim, trio);
  await sim.crash(leader); // Restarting the leader ends its leadership, so it cannot repair the replica for a while.
  for (const id of [leader, away, old]) await sim.start(id);
  await until(sim, () => sim.process(old).host?.isRepairingLog === true, 'the peers to report the rollback');
  await until(sim, () => sim.process(old).host?.isRepairingLog === false, 'the meta group replica to be repaired');
  await pass(sim, 100);
  await demandWaiting(sim, trio);
});

test('a node rolled back to before a move does not recreate its replica as a voter, even at the request of the leader', async () => {
  await using sim = await Simulation.start({ seed: 942, ids: [1, 2, 3, 4, 5] });
  const first = sim.untilLeader();
  const [leader = 0, away = 0, old = 0, before = 0] = sim.ids.filter((id) => id !== first);
  const trio = { leader, away, old };
  await place(sim, first, { type: 'split', key: '' });
  await place(sim, first, { type: 'move', shard: SHARD, nodes: [leader, away, before] });
  await until(sim, () => sim.process(old).storage?.tombstones().length === 1, 'the replica to be removed');
  await copyFolder(sim, old);
  await place(sim, first, { type: 'move', shard: SHARD, nodes: [leader, away, old] });
  await putBack(sim, trio);
  for (const id of [away, old]) await sim.start(id);
  await until(sim, () => sim.process(old).host?.isRepairingLog === true, 'the peers to report the rollback');
  const isOver = (): boolean => sim.process(old).host?.isRepairingLog === false || groupAt(sim, old, SHARD) !== undefined;
  await until(sim, isOver, 'the meta group replica to be repaired');
  await demandWaiting(sim, trio);
});

const SEGMENT_BYTES = 128 * 1024;
const SHORT_LOGS = { limits: { trailingLogBytes: 1 }, storage: { segmentBytes: SEGMENT_BYTES } };

/**
 * Splits so that only the leader creates the child shard. One follower appends the split entry and crashes before it
 * applies it. The other restarts, and needs a snapshot that was taken after the split. Returns the leader and that
 * second follower.
 */
async function passBySnapshot(sim: Simulation): Promise<readonly [leader: number, passed: number]> {
  const leader = sim.untilLeader();
  const [passed = 0, other = 0] = sim.ids.filter((id) => id !== leader);
  await pass(sim, 1_000);
  const before = groupAt(sim, passed, 1)?.raft.lastIndex ?? 0;
  await sim.crash(passed);
  for (const letter of 'abcdefgh') await put(sim, leader, letter.repeat(SEGMENT_BYTES / 4), 1);
  holdApply(sim, other, 1);
  void place(sim, leader, { type: 'split', key: '' }).catch(() => undefined);
  await until(sim, () => groupAt(sim, leader, SHARD) !== undefined, 'the leader to create the child shard');
  void sim.process(leader).host?.compact();
  await until(sim, () => (groupAt(sim, leader, 1)?.raft.firstIndex ?? 0) > before + 1, 'the log to be compacted past the crashed follower');
  await sim.crash(other);
  await sim.start(passed);
  return [leader, passed];
}

test('a child shard forms a quorum with a member that skipped the split by installing a snapshot', async () => {
  await using sim = await Simulation.start({ seed: 943, options: SHORT_LOGS });
  const [leader, passed] = await passBySnapshot(sim);
  await put(sim, leader, 'after');
  await demandValue(sim, passed, 'after');
});

test('a replica of a child shard does not campaign while its log is empty', async () => {
  await using sim = await Simulation.start({ seed: 944, options: SHORT_LOGS });
  const [leader, passed] = await passBySnapshot(sim);
  await until(sim, () => groupAt(sim, passed, SHARD) !== undefined, 'the follower to create its replica of the child shard');
  await sim.crash(leader);
  const node = groupAt(sim, passed, SHARD)?.raft;
  assert.equal(node?.lastIndex, 0, 'the log must still be empty');
  for (let i = 0; i < 50; i++) {
    await pass(sim, 100);
    assert.equal(node.role, 'follower');
  }
  await sim.start(leader);
  await put(sim, leader, 'after');
  await demandValue(sim, passed, 'after');
});
