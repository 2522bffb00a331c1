// Quiescence: an idle group sends no messages, and becomes active again on a request or a node failure.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { codeOf, putFrame, readFrame } from '../support/simulated/frames.js';
import { base64, of, pass, place, until } from '../support/simulated/shards.js';
import { Asker, fillDisk, Simulation } from '../support/simulated/simulation.js';

test('an idle shard quiesces, unquiesces for a request, and elects a new leader when its leader crashes', async () => {
  await using sim = await Simulation.start({ seed: 921 });
  const asker = new Asker(sim);
  const first = sim.untilLeader();
  const { shards } = await place(sim, first, { type: 'split', key: base64('m') });
  assert.equal(shards.length, 2);
  const resting = (): number => sim.ids.filter((id) => sim.process(id).host?.quiescentCount === 2).length;
  sim.until(() => resting() === 3, 'both shards to quiesce on all nodes');
  const terms = (): unknown => sim.ids.map((id) => sim.process(id).host?.groups.map(({ raft }) => raft.term));
  const before = JSON.stringify(terms());
  sim.run(150_000);
  assert.deepEqual([resting(), JSON.stringify(terms())], [3, before], 'the shards must stay quiesced, in the same terms');
  assert.equal(codeOf(asker.ask(first, of(3, putFrame([{ key: 'x', value: '1' }])))), 'written');
  sim.until(() => resting() === 3, 'both shards to quiesce again');
  const leads =
    sim.ids.find((id) => sim.process(id).host?.groups.find((group) => group.id === 3)?.raft.role === 'leader') ?? 0;
  await sim.crash(leads);
  const [other = 0] = sim.ids.filter((id) => id !== leads);
  const answer = asker.ask(other, of(3, readFrame(['x'])));
  assert.deepEqual(answer.kind === 'values' && answer.values, ['1']);
});

test('when the leader of a quiesced shard is partitioned, a new leader is elected and the old one serves no reads', async () => {
  await using sim = await Simulation.start({ seed: 922 });
  const asker = new Asker(sim);
  const first = sim.untilLeader();
  await place(sim, first, { type: 'split', key: base64('m') });
  const groupAt = (id: number) => sim.process(id).host?.find(3);
  sim.until(() => sim.ids.every((id) => sim.process(id).host?.quiescentCount === 2), 'both shards to quiesce on all nodes');
  const leads = sim.ids.find((id) => groupAt(id)?.raft.role === 'leader') ?? 0;
  const others = sim.ids.filter((id) => id !== leads);
  sim.hub.partition([leads], others);
  sim.until(() => others.some((id) => groupAt(id)?.raft.role === 'leader'), 'a new leader');
  assert.equal(codeOf(asker.ask(others[0] ?? 0, of(3, putFrame([{ key: 'x', value: '2' }])))), 'written');
  const late = asker.ask(leads, of(3, readFrame(['x'], { deadlineMs: 1_000 })));
  assert.notEqual(late.kind, 'values');
});

test('a shard stays quiesced when the nodes of its leader and a follower exchange no other traffic', async () => {
  await using sim = await Simulation.start({ seed: 923 });
  const first = sim.untilLeader();
  await place(sim, first, { type: 'split', key: base64('m') });
  const groupAt = (id: number) => sim.process(id).host?.find(3);
  const leadsFirst = (): number => sim.leader(sim.ids);
  const leads = (): number => sim.ids.find((id) => groupAt(id)?.raft.role === 'leader') ?? 0;
  await until(sim, () => leads() !== 0 && leads() !== leadsFirst(), 'a node other than the meta leader to lead shard 3');
  const rests = (): boolean => sim.ids.every((id) => sim.process(id).host?.quiescentCount === 2);
  await until(sim, rests, 'both shards to quiesce on all nodes');
  for (let ms = 0; ms < 10_000; ms += 100) {
    sim.run(100);
    assert.ok(rests(), `after ${ms} ms`);
  }
});

test('a shard quiesces even if latency is so high that heartbeat responses are always in flight', async () => {
  await using sim = await Simulation.start({ seed: 924 });
  await place(sim, sim.untilLeader(), { type: 'split', key: base64('m') });
  sim.hub.faultModel = () => ({ delays: [120], inOrder: true });
  const asker = new Asker(sim);
  for (const key of ['a', 'x']) asker.ask(sim.untilLeader(), of(key < 'm' ? 2 : 3, putFrame([{ key, value: '1' }])));
  const rests = (): boolean => sim.ids.every((id) => sim.process(id).host?.quiescentCount === 2);
  await until(sim, rests, 'both shards to quiesce on all nodes');
  for (let ms = 0; ms < 10_000; ms += 100) {
    sim.run(100);
    assert.ok(rests(), `after ${ms} ms`);
  }
});

test('a full disk is logged once per node, not once per shard', async () => {
  await using sim = await Simulation.start({ seed: 925 });
  const first = sim.untilLeader();
  await place(sim, first, { type: 'split', key: base64('m') });
  const logged = (health: string): number =>
    sim.process(first).log.filter((line) => line.includes(`"health":"${health}"`)).length;
  const groups = sim.process(first).host?.groups ?? [];
  const makeRoom = fillDisk(sim, first);
  for (const group of groups) group.schedule();
  await pass(sim, 1_000);
  makeRoom();
  await pass(sim, 1_000);
  assert.deepEqual([groups.length, logged('full'), logged('well')], [3, 1, 1]);
});
