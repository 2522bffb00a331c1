// Replicas that begin with less than their node once had, or with nothing: nothing that was confirmed may be lost by them.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { codeOf, putFrame, readFrame } from '../support/simulated/frames.js';
import { groupAt, holdApply, of, pass, place, until } from '../support/simulated/shards.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

/** All keys of users, once the first group has none any more. */
const SHARD = 2;

async function put(sim: Simulation, to: number, value: string, shard = SHARD): Promise<void> {
  const asker = new Asker(sim);
  const request = asker.send(to, of(shard, putFrame([{ key: 'a', value }], { deadlineMs: 20_000 })));
  await until(sim, () => asker.answers.has(request), 'an answer', 30_000);
  assert.equal(codeOf(asker.answers.get(request) ?? { kind: 'other', frame: 0 }), 'written');
}

async function demandValue(sim: Simulation, at: number, value: string): Promise<void> {
  const asker = new Asker(sim);
  const request = asker.send(at, of(SHARD, readFrame(['a'], { deadlineMs: 20_000 })));
  await until(sim, () => asker.answers.has(request), 'an answer', 30_000);
  const answer = asker.answers.get(request);
  assert.deepEqual(answer?.kind === 'values' && answer.values, [value]);
}

/** Somebody copies the folder of that node; the others remember that it has started since. */
async function copyFolder(sim: Simulation, id: number): Promise<void> {
  await sim.process(id).stop();
  sim.process(id).copyFolder();
  await sim.start(id);
  await pass(sim, 1_000);
}

async function leads(sim: Simulation, node: number): Promise<void> {
  const isSo = (): boolean => groupAt(sim, node, SHARD)?.node.role === 'leader';
  for (let i = 0; i < 20 && !isSo(); i++) {
    sim.process(sim.untilLeader()).host?.order({ what: 'lead', group: SHARD, node });
    await pass(sim, 100);
  }
  assert.ok(isSo(), `${node} does not lead the shard`);
}

interface Trio {
  readonly leader: number;
  readonly away: number;
  /** Its folder is going to be an older copy. */
  readonly old: number;
}

/** These confirm a write without the one that is away. Then the folder is put back, before the leader and the other have met again. */
async function putBack(sim: Simulation, { leader, away, old }: Trio): Promise<void> {
  await leads(sim, leader);
  await sim.crash(away);
  await put(sim, leader, 'confirmed');
  await sim.process(old).stop();
  sim.process(old).putBack();
  sim.hub.cut(leader, away);
  sim.hub.cut(away, leader);
}

/** The leader is the only one that has the write now. */
async function demandWaiting(sim: Simulation, { leader, away }: Trio): Promise<void> {
  await sim.crash(leader);
  sim.hub.mend(leader, away);
  sim.hub.mend(away, leader);
  await pass(sim, 5_000);
  assert.equal(groupAt(sim, away, SHARD)?.node.leader, 0, 'elected without a write that was confirmed');
  await sim.start(leader);
  await demandValue(sim, away, 'confirmed');
}

test('a folder from before a split makes no voter of the new shard anew', async () => {
  await using sim = await Simulation.start({ seed: 941, ids: [1, 2, 3, 4, 5] });
  const first = sim.untilLeader();
  const [leader = 0, away = 0, old = 0] = sim.ids.filter((id) => id !== first);
  const trio = { leader, away, old };
  await copyFolder(sim, old);
  await place(sim, first, { what: 'split', key: '' });
  await place(sim, first, { what: 'move', shard: SHARD, nodes: [leader, away, old] });
  await putBack(sim, trio);
  await sim.crash(leader); // so that it does not lead for a while, and gives nothing back
  for (const id of [leader, away, old]) await sim.start(id);
  await until(sim, () => sim.process(old).host?.logDamaged === true, 'the others to tell it');
  await until(sim, () => sim.process(old).host?.logDamaged === false, 'the first group to have everything back');
  await pass(sim, 100);
  await demandWaiting(sim, trio);
});

test('a folder from before a move makes no voter of the shard anew, though its leader calls for it', async () => {
  await using sim = await Simulation.start({ seed: 942, ids: [1, 2, 3, 4, 5] });
  const first = sim.untilLeader();
  const [leader = 0, away = 0, old = 0, before = 0] = sim.ids.filter((id) => id !== first);
  const trio = { leader, away, old };
  await place(sim, first, { what: 'split', key: '' });
  await place(sim, first, { what: 'move', shard: SHARD, nodes: [leader, away, before] });
  await until(sim, () => sim.process(old).storage?.removed().length === 1, 'its end');
  await copyFolder(sim, old);
  await place(sim, first, { what: 'move', shard: SHARD, nodes: [leader, away, old] });
  await putBack(sim, trio);
  for (const id of [away, old]) await sim.start(id);
  await until(sim, () => sim.process(old).host?.logDamaged === true, 'the others to tell it');
  const isOver = (): boolean => sim.process(old).host?.logDamaged === false || groupAt(sim, old, SHARD) !== undefined;
  await until(sim, isOver, 'the first group to have everything back');
  await demandWaiting(sim, trio);
});

const SEGMENT_BYTES = 128 * 1024;
const SHORT_LOGS = { limits: { trailingLogBytes: 1 }, storage: { segmentBytes: SEGMENT_BYTES } };

/**
 * The shard begins at the leader. Another node has the split in its log, and goes down; the third one comes back, and gets a snapshot from
 * behind the split. Returns them.
 */
async function passBySnapshot(sim: Simulation): Promise<readonly [leader: number, passed: number]> {
  const leader = sim.untilLeader();
  const [passed = 0, other = 0] = sim.ids.filter((id) => id !== leader);
  await pass(sim, 1_000);
  const before = groupAt(sim, passed, 1)?.node.lastIndex ?? 0;
  await sim.crash(passed);
  for (const letter of 'abcdefgh') await put(sim, leader, letter.repeat(SEGMENT_BYTES / 4), 1);
  holdApply(sim, other, 1);
  void place(sim, leader, { what: 'split', key: '' }).catch(() => undefined);
  await until(sim, () => groupAt(sim, leader, SHARD) !== undefined, 'the new shard at the leader');
  void sim.process(leader).host?.compact();
  await until(sim, () => (groupAt(sim, leader, 1)?.node.firstIndex ?? 0) > before + 1, 'a log that is of no help');
  await sim.crash(other);
  await sim.start(passed);
  return [leader, passed];
}

test('a new shard gets its majority from a member that a snapshot has brought past the split', async () => {
  await using sim = await Simulation.start({ seed: 943, options: SHORT_LOGS });
  const [leader, passed] = await passBySnapshot(sim);
  await put(sim, leader, 'after');
  await demandValue(sim, passed, 'after');
});

test('a member that has nothing of a new shard yet does not stand for election', async () => {
  await using sim = await Simulation.start({ seed: 944, options: SHORT_LOGS });
  const [leader, passed] = await passBySnapshot(sim);
  await until(sim, () => groupAt(sim, passed, SHARD) !== undefined, 'the new shard there');
  await sim.crash(leader);
  const node = groupAt(sim, passed, SHARD)?.node;
  assert.equal(node?.lastIndex, 0, 'it has something already');
  for (let i = 0; i < 50; i++) {
    await pass(sim, 100);
    assert.equal(node.role, 'follower');
  }
  await sim.start(leader);
  await put(sim, leader, 'after');
  await demandValue(sim, passed, 'after');
});
