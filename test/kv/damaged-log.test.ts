// Log repair after bit rot in acknowledged entries. The replica queries its peers, receives the lost entries from the
// leader, and only then counts toward a quorum again.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { goldenFile } from '../support/golden.js';
import { assertMentions } from '../support/messages.js';
import { seeds } from '../support/seeds.js';
import { codeOf, putFrame, readFrame } from '../support/simulated/frames.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

const assertGolden = goldenFile(import.meta.url);

const write = (asker: Asker, to: number, key: string): void =>
  assert.equal(codeOf(asker.ask(to, putFrame([{ key, value: `of ${key}` }], { deadlineMs: 10_000 }))), 'written');

const problem = (sim: Simulation, id: number): string => sim.node(id).service.status().problem ?? '';

/** Returns the storage engine's description of the corruption that it found in the log. */
function damageOf(sim: Simulation, id: number): string {
  const damage = sim.process(id).storage?.recoveredGroups()[0]?.damaged;
  assert.ok(damage);
  return damage.description;
}

/** Writes `count` keys, each in a separate log entry. */
function writeMany(sim: Simulation, asker: Asker, leader: number, count: number): void {
  for (let i = 0; i < count; i++) {
    write(asker, leader, `key-${i}`);
    sim.run(5);
  }
}

for (const seed of seeds(501, 502, 503, 504, 505, 506)) {
  test(`a follower with a corrupt log is repaired by the leader and loses no acknowledged write; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const asker = new Asker(sim);
    const leader = sim.untilLeader();
    writeMany(sim, asker, leader, 40);
    const [damaged = 0, third = 0] = sim.ids.filter((id) => id !== leader);
    await sim.process(damaged).stop();
    assert.notEqual(sim.process(damaged).rot(seed), '');
    await sim.start(damaged);
    assertMentions(problem(sim, damaged), damageOf(sim, damaged));
    assert.equal(sim.node(damaged).metrics().logDamaged, 1);
    sim.until(() => problem(sim, damaged) === '', 'log repair to finish');
    assert.equal(sim.node(damaged).metrics().logDamaged, 0);
    // The repaired replica has every entry that it may have acknowledged, so it can form a quorum with either peer.
    await sim.crash(third);
    write(asker, leader, 'with it');
    await sim.crash(leader);
    await sim.start(third);
    const next = sim.untilLeader([damaged, third]);
    const answer = asker.ask(next, readFrame(['key-0', 'key-39', 'with it'], { deadlineMs: 10_000 }));
    assert.deepEqual(answer.kind === 'values' ? answer.values : answer, ['of key-0', 'of key-39', 'of with it']);
  });
}

test('a replica with a corrupt log does not vote while only one of its two peers is reachable', async () => {
  await using sim = await Simulation.start({ seed: 511 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  writeMany(sim, asker, leader, 20);
  const [damaged = 0, third = 0] = sim.ids.filter((id) => id !== leader);
  await sim.process(damaged).stop();
  await sim.crash(third);
  assert.notEqual(sim.process(damaged).rot(1), '');
  await sim.start(damaged);
  sim.run(10_000);
  assertGolden('one of two peers has answered', problem(sim, damaged).replace(damageOf(sim, damaged), '<damage>'));
  assert.equal(sim.leader(), 0, 'no leader may be elected, because one of the two running nodes is under repair');
  await sim.start(third);
  sim.until(() => problem(sim, damaged) === '', 'log repair to finish');
});

test('log repair waits while the disk is full, and finishes when space is available', async () => {
  await using sim = await Simulation.start({ seed: 521 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  writeMany(sim, asker, leader, 20);
  const damaged = sim.ids.find((id) => id !== leader) ?? 0;
  await sim.process(damaged).stop();
  assert.notEqual(sim.process(damaged).rot(1), '');
  await sim.start(damaged);
  const { storage } = sim.process(damaged);
  storage?.setCapacity(1);
  sim.run(10_000);
  assert.equal(sim.process(damaged).failed, null);
  assertMentions(problem(sim, damaged), damageOf(sim, damaged));
  storage?.setCapacity(-1);
  sim.until(() => problem(sim, damaged) === '', 'log repair to finish');
});
