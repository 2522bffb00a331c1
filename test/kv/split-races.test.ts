// Races between splits and moves. The simulator checks its invariants throughout each test.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeGroupConf } from '../../ts/proto/group-conf.js';
import { encodeControlMessages } from '../../ts/proto/group-words.js';
import { PEER_FRAME, PEER_PREFIX_BYTES } from '../../ts/proto/peer-frames.js';
import { codeOf, putFrame, readFrame } from '../support/simulated/frames.js';
import { join } from '../support/simulated/members.js';
import { base64, groupAt, holdApply, of, pass, place, until } from '../support/simulated/shards.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

/**
 * Hides the child shards that a node's storage creates from its multi-Raft layer, until the returned function is
 * called.
 */
function holdBirths(sim: Simulation, at: number): () => void {
  const { storage } = sim.process(at);
  assert.ok(storage !== null);
  const poll = storage.poll.bind(storage);
  const { splitCount } = poll();
  storage.poll = () => Object.assign(poll(), { splitCount });
  return () => {
    storage.poll = poll;
  };
}

/**
 * Makes every peer frame reach a node after its storage has applied a split, but before the turn in which the
 * multi-Raft layer learns of the split. Lasts until the returned function is called.
 */
function comeBeforeBirths(sim: Simulation, at: number): () => void {
  const { storage, events } = sim.process(at);
  assert.ok(storage !== null && events !== null);
  const { poll } = storage;
  const tell = holdBirths(sim, at);
  const { poll: held } = storage;
  const { onFrame } = events;
  events.onFrame = (...frame) => {
    storage.poll = poll;
    onFrame.apply(events, frame);
    storage.poll = held;
  };
  return () => {
    events.onFrame = onFrame;
    tell();
  };
}

/** Splits a three-node cluster at `t` into shards 2 and 3. Returns the leader, followed by the two other nodes. */
async function sharded(sim: Simulation): Promise<readonly [number, number, number]> {
  const leader = sim.untilLeader();
  await place(sim, leader, { type: 'split', key: base64('t') });
  await until(sim, () => sim.ids.every((id) => groupAt(sim, id, 3) !== undefined), 'shard 3 everywhere');
  const [one = 0, two = 0] = sim.ids.filter((id) => id !== leader);
  return [leader, one, two];
}

/** Asserts that `key` of `shard` can be written and read through every node. */
async function isServed(sim: Simulation, shard: number, key: string): Promise<void> {
  const asker = new Asker(sim);
  for (const id of sim.ids) {
    const written = asker.send(id, of(shard, putFrame([{ key, value: `by ${id}` }], { deadlineMs: 10_000 })));
    await until(sim, () => asker.answers.has(written), `a response from shard ${shard} through node ${id}`);
    assert.equal(codeOf(asker.answers.get(written) ?? { kind: 'other', frame: 0 }), 'written');
    const read = asker.ask(id, of(shard, readFrame([key])));
    assert.deepEqual(read.kind === 'values' && read.values, [`by ${id}`]);
  }
}

test('when a child shard moves off and back onto a node that applies the split late, both shards stay available', async () => {
  await using sim = await Simulation.start({ seed: 921 });
  const [leader, other, late] = await sharded(sim);
  const release = holdApply(sim, late, 2);
  await place(sim, leader, { type: 'split', key: base64('g') });
  await place(sim, leader, { type: 'move', shard: 4, nodes: [leader, other] });
  assert.equal(groupAt(sim, late, 4), undefined);
  await pass(sim, 500);
  const moved = place(sim, leader, { type: 'move', shard: 4, nodes: [leader, other, late] });
  await pass(sim, 3_000);
  release();
  await moved;
  await isServed(sim, 4, 'h');
  await isServed(sim, 2, 'a');
});

test('a node that is 30 chained splits behind catches up without waiting for heartbeats', async () => {
  await using sim = await Simulation.start({ seed: 924 });
  const [leader, , late] = await sharded(sim);
  const release = holdApply(sim, late, 2);
  const keys = Array.from({ length: 30 }, (_, i) => `h${100 + i}`);
  for (const key of keys) await place(sim, leader, { type: 'split', key: base64(key) });
  const count = (id: number): number => sim.process(id).host?.groups.length ?? 0;
  assert.ok(count(late) < count(leader) - keys.length / 2);
  release();
  await until(sim, () => count(late) === count(leader), 'the lagging node to create all shards', 1_000);
});

test('a node that is still removing a parent shard does not create a replica of its child', async () => {
  await using sim = await Simulation.start({ seed: 926 });
  const [leader, other, late] = await sharded(sim);
  const { storage } = sim.process(late);
  assert.ok(storage !== null);
  const remove = storage.removeReplica.bind(storage);
  const removals: Parameters<typeof remove>[] = [];
  storage.removeReplica = (...removal) => removals.push(removal); // Stall removals, as a full disk would.
  const release = holdApply(sim, late, 2);
  await place(sim, leader, { type: 'split', key: base64('g') });
  await place(sim, leader, { type: 'move', shard: 4, nodes: [leader, other] });
  await place(sim, leader, { type: 'move', shard: 2, nodes: [leader, other] });
  await until(sim, () => removals.length > 0, 'the removal of the replica of shard 2 to start');
  const moved = place(sim, leader, { type: 'move', shard: 4, nodes: [leader, other, late] });
  await pass(sim, 2_000);
  assert.equal(groupAt(sim, late, 4), undefined);
  storage.removeReplica = remove;
  for (const removal of removals) remove(...removal);
  release();
  await moved;
  await isServed(sim, 4, 'h');
});

test('a shard can move to a joining node that has not yet applied the split that created the shard', async () => {
  await using sim = await Simulation.start({ seed: 922 });
  const asker = new Asker(sim);
  const [leader] = await sharded(sim);
  const newcomer = await join(sim, asker);
  const release = holdApply(sim, newcomer, 1);
  const moved = place(sim, leader, { type: 'move', shard: 2, nodes: [leader, newcomer] });
  await pass(sim, 2_000);
  release();
  await moved;
  await isServed(sim, 2, 'a');
});

test('the membership of a parent shard does not change until its child shard has a quorum', async () => {
  await using sim = await Simulation.start({ seed: 923 });
  const [leader, ...others] = await sharded(sim);
  const releases = others.map((id) => holdApply(sim, id, 2));
  const group = groupAt(sim, leader, 2);
  assert.ok(group !== undefined);
  const split = place(sim, leader, { type: 'split', key: base64('g') });
  await until(sim, () => groupAt(sim, leader, 4) !== undefined, 'the leader to create the child shard');
  const { confIndex } = group;
  sim.process(leader).host?.sendPlacementCommand({ type: 'place', group: 2, nodes: [leader], confIndex });
  await pass(sim, 2_000);
  assert.equal(group.confIndex, confIndex, 'the membership changed before the child shard had a quorum');
  for (const release of releases) release();
  await split;
  await isServed(sim, 4, 'h');
});

test('a child shard elects a leader in its first term, even if the followers apply the split slightly later', async () => {
  await using sim = await Simulation.start({ seed: 924 });
  const [leader, ...others] = await sharded(sim);
  const releases = others.map((id) => holdApply(sim, id, 2));
  const term = groupAt(sim, leader, 2)?.raft.term ?? 0;
  const split = place(sim, leader, { type: 'split', key: base64('g') });
  await until(sim, () => groupAt(sim, leader, 4) !== undefined, 'the leader to create the child shard');
  await pass(sim, 50);
  for (const release of releases) release();
  await pass(sim, 100);
  assert.deepEqual([groupAt(sim, leader, 4)?.raft.role, groupAt(sim, leader, 4)?.raft.term], ['leader', term + 1]);
  await split;
});

test('a placement command for an outdated configuration is ignored', async () => {
  await using sim = await Simulation.start({ seed: 925 });
  const [leader, other] = await sharded(sim);
  const before = groupAt(sim, leader, 2)?.confIndex ?? 0;
  await place(sim, leader, { type: 'move', shard: 2, nodes: [leader, other] });
  const after = groupAt(sim, leader, 2)?.confIndex ?? 0;
  assert.ok(after > before);
  sim.process(leader).host?.sendPlacementCommand({ type: 'place', group: 2, nodes: sim.ids, confIndex: before });
  await pass(sim, 1_000);
  assert.equal(groupAt(sim, leader, 2)?.confIndex, after);
});

test('a removed leader that loses power before it deletes its replica tombstones the replica after the restart', async () => {
  await using sim = await Simulation.start({ seed: 926 });
  const [leader, other, mover] = await sharded(sim);
  await place(sim, leader, { type: 'move', shard: 2, nodes: [leader, other] });
  await place(sim, leader, { type: 'move', shard: 2, nodes: [leader, other, mover] });
  const id = groupAt(sim, mover, 2)?.raft.id ?? 0;
  assert.ok(id > 2 ** 32);
  sim.process(leader).host?.sendPlacementCommand({ type: 'lead', group: 2, node: mover });
  await until(sim, () => groupAt(sim, mover, 2)?.raft.role === 'leader', 'the leadership transfer');
  const storage = sim.process(mover).storage;
  assert.ok(storage !== null);
  storage.removeReplica = () => undefined; // The removal does not finish before the crash.
  await place(sim, leader, { type: 'move', shard: 2, nodes: [leader, other] });
  await until(sim, () => groupAt(sim, mover, 2) === undefined, 'the replica to be removed');
  await pass(sim, 100);
  await sim.crash(mover);
  await sim.start(mover);
  const removed = (): number =>
    sim
      .process(mover)
      .storage?.tombstones()
      .find(({ group }) => group === 2)?.replica ?? 0;
  await until(sim, () => removed() >= id, `a tombstone for replica ${id} and all earlier ones`);
});

test('a write to a newly created child shard survives a power failure of all nodes', async () => {
  await using sim = await Simulation.start({ seed: 927 });
  const [leader] = await sharded(sim);
  void place(sim, leader, { type: 'split', key: base64('g') }).catch(() => undefined);
  await until(sim, () => groupAt(sim, leader, 4)?.raft.role === 'leader', 'the child shard to elect a leader');
  const asker = new Asker(sim);
  assert.equal(codeOf(asker.ask(leader, of(4, putFrame([{ key: 'h', value: 'kept' }])))), 'written');
  for (const id of sim.ids) await sim.crash(id);
  for (const id of sim.ids) await sim.start(id);
  const again = sim.untilLeader();
  const reader = new Asker(sim);
  const read = reader.ask(again, of(4, readFrame(['h'], { deadlineMs: 20_000 })));
  assert.deepEqual(read.kind === 'values' ? read.values : read, ['kept']);
});

test('a request to create a replica that a split has just created in storage leaves that replica intact', async () => {
  await using sim = await Simulation.start({ seed: 933 });
  const [leader, , late] = await sharded(sim);
  const tell = holdBirths(sim, late);
  await place(sim, leader, { type: 'split', key: base64('g') });
  await pass(sim, 500);
  tell();
  await isServed(sim, 4, 'h');
});

test('a request to create a replica for part of a newly split shard does not replace the replica from the split', async () => {
  await using sim = await Simulation.start({ seed: 935 });
  const [leader, , late] = await sharded(sim);
  const tell = comeBeforeBirths(sim, late);
  await place(sim, leader, { type: 'split', key: base64('g') });
  await place(sim, leader, { type: 'split', key: base64('j') });
  await pass(sim, 500);
  tell();
  await until(sim, () => groupAt(sim, late, 5) !== undefined, 'the replica of shard 5');
  assert.equal(groupAt(sim, late, 5)?.raft.id, late, 'the node must have the replica from the split, not a replacement');
  await isServed(sim, 5, 'k');
});

test('a leader with a slow disk transfers leadership before its replica is removed by a move', async () => {
  await using sim = await Simulation.start({ seed: 927, ids: [1, 2, 3, 4, 5] });
  const first = sim.untilLeader();
  await place(sim, first, { type: 'split', key: base64('t') });
  const leader = (): number | undefined => sim.ids.find((id) => groupAt(sim, id, 3)?.raft.role === 'leader');
  await until(sim, () => sim.ids.filter((id) => groupAt(sim, id, 3) !== undefined).length === 3, 'three replicas');
  await until(sim, () => leader() !== undefined, 'a leader');
  const before = leader() ?? 0;
  const { storage } = sim.process(before);
  assert.ok(storage !== null);
  const hasLeft = (): boolean => groupAt(sim, before, 3)?.raft.conf.allVoters.includes(before) === false;
  const poll = storage.poll.bind(storage);
  let { durableSeq } = poll();
  storage.poll = () => {
    const progress = poll();
    // The entry that removes the leader is durable on every disk except the leader's.
    if (!hasLeft()) durableSeq = progress.durableSeq;
    return Object.assign(progress, { durableSeq });
  };
  const nodes = sim.ids.filter((id) => id !== before).slice(0, 3);
  const moved = place(sim, first, { type: 'move', shard: 3, nodes });
  const isOut = (id: number): boolean => groupAt(sim, id, 3)?.conf.members.has(before) === false;
  await until(sim, () => nodes.every(isOut), 'the new members to apply the change');
  await pass(sim, 150);
  assert.equal(groupAt(sim, before, 3)?.raft.role, 'leader', 'the leader was removed before it transferred leadership');
  storage.poll = poll;
  await until(sim, () => nodes.includes(leader() ?? 0), 'a new leader, without an election timeout', 100);
  await moved;
});

test('a replica that was down when a move removed it is deleted after its node restarts', async () => {
  await using sim = await Simulation.start({ seed: 928 });
  const [leader, other, away] = await sharded(sim);
  await sim.crash(away);
  await place(sim, leader, { type: 'move', shard: 2, nodes: [leader, other] });
  await sim.start(away);
  assert.ok(groupAt(sim, away, 2) !== undefined);
  await until(sim, () => groupAt(sim, away, 2) === undefined, 'the replica to be removed');
});

test('a delayed request to create a replica does not recreate a removed replica', async () => {
  await using sim = await Simulation.start({ seed: 929 });
  const [leader, other, former] = await sharded(sim);
  const group = groupAt(sim, former, 2);
  assert.ok(group !== undefined);
  const confIndex = Buffer.from(encodeGroupConf({ ...group.conf, parent: 0 })).toString('base64');
  const { id: replica } = group.raft;
  const { confIndex: index } = group;
  await place(sim, leader, { type: 'move', shard: 2, nodes: [leader, other] });
  await until(sim, () => sim.process(former).storage?.tombstones().length === 1, 'the replica to be removed');
  await pass(sim, 100);
  for (const isVoter of [true, false]) {
    const [frame] = encodeControlMessages([{ type: 'summons', group: 2, replica, isVoter, index, confIndex, start: '' }]);
    assert.ok(frame !== undefined);
    const late = frame.subarray(PEER_PREFIX_BYTES);
    sim.process(former).events?.onFrame(leader, PEER_FRAME.controlMessages, late, new Uint8Array(0));
    await pass(sim, 100);
    assert.equal(groupAt(sim, former, 2), undefined);
  }
});

test('a replica that was down while its shard moved to entirely new nodes is deleted after its node restarts', async () => {
  await using sim = await Simulation.start({ seed: 934, ids: [1, 2, 3, 4, 5, 6] });
  const [leader] = await sharded(sim);
  const shard = async () => (await place(sim, leader, { type: 'shards' })).shards[0];
  for (let nodes = 0; nodes !== 3; nodes = (await shard())?.nodes.length ?? 0) await pass(sim, 100);
  const before = (await shard())?.nodes ?? [];
  const away = before.find((id) => id !== leader) ?? 0;
  await sim.crash(away);
  const others = sim.ids.filter((id) => !before.includes(id));
  await place(sim, leader, { type: 'move', shard: 2, nodes: others });
  await sim.start(away);
  assert.ok(groupAt(sim, away, 2) !== undefined);
  await until(sim, () => groupAt(sim, away, 2) === undefined, 'the replica to be removed');
});
