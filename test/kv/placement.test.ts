// Shard placement: balancing across nodes, manual moves, and draining nodes that are removed or replaced.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ShardInfo } from '../../ts/proto/placement.js';
import { goldenFile } from '../support/golden.js';
import { assertMentions, goldenErrors, maskNumbers } from '../support/messages.js';
import { codeOf, membersFrame, putFrame, readFrame } from '../support/simulated/frames.js';
import { join } from '../support/simulated/members.js';
import { base64, of, pass, place, until } from '../support/simulated/shards.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

const assertGolden = goldenFile(import.meta.url);
const goldenError = goldenErrors(assertGolden);

/** Returns the shard descriptors that a node reports. */
async function shardsOf(sim: Simulation, by: number): Promise<readonly ShardInfo[]> {
  return (await place(sim, by, { type: 'shards' })).shards;
}

/** Waits until every shard has `replicas` voters and no learners, and returns the descriptors. */
async function settled(sim: Simulation, by: number, replicas = 3): Promise<readonly ShardInfo[]> {
  for (let i = 0; i < 200; i++) {
    const shards = await shardsOf(sim, by);
    if (shards.every(({ nodes, learners }) => nodes.length === replicas && learners.length === 0)) return shards;
    const end = sim.time.now() + 100;
    await until(sim, () => sim.time.now() >= end, 'time to pass');
  }
  throw new Error(`shards are still moving: ${JSON.stringify(await shardsOf(sim, by))}`);
}

test('shards are balanced over five nodes, and a moved shard is on the requested nodes and readable through any node', async () => {
  await using sim = await Simulation.start({ seed: 911, ids: [1, 2, 3, 4, 5] });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  for (const key of ['a', 'h', 'p', 'x']) asker.ask(leader, putFrame([{ key, value: `of ${key}` }]));
  for (const key of ['g', 'n', 't']) await place(sim, leader, { type: 'split', key: base64(key) });
  const shards = await settled(sim, leader);
  assert.equal(shards.length, 4);
  const counts = sim.ids.map((id) => shards.filter(({ nodes }) => nodes.includes(id)).length);
  assert.ok(Math.max(...counts) - Math.min(...counts) <= 1, `replicas per node: ${counts}`);
  const [first] = shards;
  assert.ok(first !== undefined);
  const to = [...sim.ids.filter((id) => !first.nodes.includes(id)), first.nodes[0] ?? 0];
  const moved = await place(sim, leader, { type: 'move', shard: first.shard, nodes: to });
  const there = moved.shards.find(({ shard }) => shard === first.shard);
  assert.deepEqual([...(there?.nodes ?? [])].sort(), [...to].sort());
  for (const id of sim.ids) {
    const answer = asker.ask(id, of(first.shard, readFrame(['a'])));
    assert.deepEqual(answer.kind === 'values' && answer.values, ['of a'], `read through node ${id}: ${codeOf(answer)}`);
  }
});

test('removing a node first moves its replicas to other nodes', async () => {
  await using sim = await Simulation.start({ seed: 912, ids: [1, 2, 3, 4, 5] });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  for (const key of ['g', 'n']) await place(sim, leader, { type: 'split', key: base64(key) });
  await settled(sim, leader);
  const leaver = sim.ids.find((id) => id !== leader) ?? 0;
  const request = asker.send(leader, membersFrame({ type: 'remove', id: leaver }, 60_000));
  await until(sim, () => asker.answers.has(request), 'the node to be removed', 60_000);
  assert.equal(codeOf(asker.answers.get(request) ?? { kind: 'other', frame: 0 }), 'members');
  for (const { nodes, learners } of await shardsOf(sim, leader)) assert.ok(![...nodes, ...learners].includes(leaver));
});

test('when a replacement is rejected, the node keeps its replicas', async () => {
  await using sim = await Simulation.start({ seed: 916, ids: [1, 2, 3, 4, 5] });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  for (const key of ['g', 'n']) await place(sim, leader, { type: 'split', key: base64(key) });
  const homes = (shards: readonly ShardInfo[]): unknown => shards.map(({ shard, nodes }) => [shard, [...nodes].sort()]);
  const before = homes(await settled(sim, leader));
  const [id = 0, by = 0] = sim.ids.filter((other) => other !== leader);
  const request = asker.send(leader, membersFrame({ type: 'replace', id, by }, 60_000));
  await until(sim, () => asker.answers.has(request), 'the replacement to be rejected', 60_000);
  assert.equal(codeOf(asker.answers.get(request) ?? { kind: 'other', frame: 0 }), 'ERAFT_BAD_REQUEST');
  assert.deepEqual(homes(await shardsOf(sim, leader)), before);
});

test('removing a node clears the placement overrides that name it, and they stay cleared after a leader change', async () => {
  await using sim = await Simulation.start({ seed: 917, ids: [1, 2, 3, 4, 5] });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  await place(sim, leader, { type: 'split', key: base64('m') });
  const shard = (await settled(sim, leader))[1]?.shard ?? 0;
  const [leaver = 0, ...others] = sim.ids.filter((id) => id !== leader);
  await place(sim, leader, { type: 'move', shard, nodes: [leaver, ...others.slice(0, 1)] });
  const request = asker.send(leader, membersFrame({ type: 'remove', id: leaver }, 60_000));
  await until(sim, () => asker.answers.has(request), 'the node to be removed', 60_000);
  const pinOf = async (by: number): Promise<unknown> => {
    const found = (await settled(sim, by)).find((each) => each.shard === shard);
    return [found?.pinned, found?.wanted];
  };
  await pass(sim, 2_000);
  assert.deepEqual(await pinOf(leader), [false, []]);
  const next = others[0] ?? 0;
  assert.equal(codeOf(asker.ask(leader, membersFrame({ type: 'lead', id: next }))), 'members');
  await pass(sim, 2_000);
  assert.deepEqual(await pinOf(next), [false, []]);
});

test('a move that times out reports the unreachable node or the leaderless shard that blocks it', async () => {
  await using sim = await Simulation.start({ seed: 918, ids: [1, 2, 3, 4, 5] });
  const leader = sim.untilLeader();
  await place(sim, leader, { type: 'split', key: base64('m') });
  const [first = 0, second = 0] = (await settled(sim, leader)).map(({ shard }) => shard);
  const lost = sim.ids.find((id) => id !== leader) ?? 0;
  const move = (shard: number, nodes: readonly number[]) => place(sim, leader, { type: 'move', shard, nodes });
  await move(second, [lost]);
  await sim.crash(lost);
  await pass(sim, 1_000);
  await assert.rejects(
    move(first, [leader, lost]),
    goldenError('move to an unreachable node', 'ERAFT_TIMEOUT', { mentions: [lost], mask: maskNumbers }),
  );
  await assert.rejects(
    move(second, [leader]),
    goldenError('move of a shard without a leader', 'ERAFT_TIMEOUT', { mentions: [second], mask: maskNumbers }),
  );
});

test('when two moves of one shard overlap, the later one takes effect and the earlier one fails', async () => {
  await using sim = await Simulation.start({ seed: 913, ids: [1, 2, 3, 4, 5] });
  const leader = sim.untilLeader();
  await place(sim, leader, { type: 'split', key: base64('m') });
  const [first] = await settled(sim, leader);
  assert.ok(first !== undefined);
  const { shard } = first;
  const earlier = assert.rejects(
    place(sim, leader, { type: 'move', shard, nodes: [1, 2, 3] }),
    goldenError('superseded move', 'ERAFT_BAD_REQUEST', { mask: maskNumbers }),
  );
  await place(sim, leader, { type: 'move', shard, nodes: [3, 4, 5] });
  await earlier;
  const end = sim.time.now() + 2_000;
  await until(sim, () => sim.time.now() >= end, 'time to pass');
  const found = (await shardsOf(sim, leader)).find((each) => each.shard === shard);
  assert.deepEqual(
    [[...(found?.nodes ?? [])].sort(), found?.wanted],
    [
      [3, 4, 5],
      [3, 4, 5],
    ],
  );
});

test('a node that is being replaced receives no replicas while its replacement is down', async () => {
  await using sim = await Simulation.start({ seed: 913, ids: [1, 2, 3, 4, 5] });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  for (const key of ['g', 'n']) await place(sim, leader, { type: 'split', key: base64(key) });
  const newcomer = await join(sim, asker);
  await settled(sim, leader);
  const leaver = sim.ids.find((id) => id !== leader) ?? 0;
  await sim.crash(newcomer);
  await pass(sim, 1_000);
  const request = asker.send(leader, membersFrame({ type: 'replace', id: leaver, by: newcomer }, 60_000));
  const isEmpty = async (): Promise<boolean> => {
    const shards = await shardsOf(sim, leader);
    return shards.every(({ nodes, learners }) => ![...nodes, ...learners].includes(leaver));
  };
  await pass(sim, 5_000);
  for (let second = 5; second < 30; second++) {
    assert.ok(await isEmpty(), `after ${second} s`);
    await pass(sim, 1_000);
  }
  assert.ok(!asker.answers.has(request), 'the replacement must wait for the new node');
  await sim.start(newcomer);
  await until(sim, () => asker.answers.has(request), 'the replacement to finish', 30_000);
  assert.equal(codeOf(asker.answers.get(request) ?? { kind: 'other', frame: 0 }), 'members');
  assert.ok(await isEmpty());
});

test('when a replacement times out, the drained node receives replicas again', async () => {
  await using sim = await Simulation.start({ seed: 914, ids: [1, 2, 3] });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  await place(sim, leader, { type: 'split', key: base64('g') });
  const newcomer = await join(sim, asker);
  await sim.crash(newcomer);
  await pass(sim, 1_000);
  const leaver = sim.ids.find((id) => id !== leader) ?? 0;
  const request = asker.send(leader, membersFrame({ type: 'replace', id: leaver, by: newcomer }, 20_000));
  const holds = async (): Promise<boolean> =>
    (await shardsOf(sim, leader)).every(({ nodes }) => nodes.includes(leaver));
  await pass(sim, 15_000);
  assert.ok(!(await holds()));
  await until(sim, () => asker.answers.has(request), 'the replacement to time out');
  assert.equal(codeOf(asker.answers.get(request) ?? { kind: 'other', frame: 0 }), 'ERAFT_TIMEOUT');
  await pass(sim, 10_000);
  assert.ok(await holds());
});

test('removing a node with a shard that cannot move fails with an error that names the shard', async () => {
  await using sim = await Simulation.start({ seed: 915, ids: [1, 2, 3, 4, 5] });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  await place(sim, leader, { type: 'split', key: base64('m') });
  const shard = (await settled(sim, leader))[1]?.shard ?? 0;
  const lost = sim.ids.find((id) => id !== leader) ?? 0;
  await place(sim, leader, { type: 'move', shard, nodes: [lost] });
  await sim.crash(lost);
  const answer = async (): Promise<string> => {
    const request = asker.send(leader, membersFrame({ type: 'remove', id: lost }, 10_000));
    await until(sim, () => asker.answers.has(request), 'a response');
    const found = asker.answers.get(request);
    return found?.kind === 'error' ? found.error.message : `${found?.kind}`;
  };
  const refusal = await answer();
  assertMentions(refusal, shard, lost);
  assertGolden('removal of the only node of a shard', maskNumbers(refusal));
  const others = (await shardsOf(sim, leader)).filter((each) => each.shard !== shard);
  for (const { nodes } of others) assert.ok(!nodes.includes(lost), 'the other shards must still have moved');
});

test('a node under log repair is not assigned new replicas', async () => {
  await using sim = await Simulation.start({ seed: 977, ids: [1, 2, 3, 4] });
  const leader = sim.untilLeader();
  await place(sim, leader, { type: 'split', key: base64('m') });
  const homes = async (): Promise<readonly (readonly number[])[]> => {
    await pass(sim, 3_000);
    const { shards } = await place(sim, leader, { type: 'shards' });
    return shards.map(({ nodes, learners }) => [...nodes, ...learners]);
  };
  const before = await homes();
  const lacking = before.map((nodes) => sim.ids.find((id) => !nodes.includes(id)) ?? 0);
  const damaged = lacking.find((id) => id !== leader) ?? 0;
  const facts = sim.process(leader).host?.peers.get(damaged);
  assert.ok(facts !== undefined);
  facts.isRepairing = true; // Simulates the node's report that its log is corrupt.
  await place(sim, leader, { type: 'replicas', count: 4 });
  assert.deepEqual(
    (await homes()).map(({ length }) => length),
    lacking.map((id) => (id === damaged ? 3 : 4)),
  );
});
