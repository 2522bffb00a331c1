// Replicas of two neighbouring versions in one cluster: when the feature level rises, and who has no place any more then.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Build, highestOf, infoOf } from '../../ts/base/feature-level.js';
import { BUILD } from '../../ts/base/version.js';
import { goldenFile } from '../support/golden.js';
import { assertMentions, goldenErrors, maskNumbers } from '../support/messages.js';
import { codeOf, membersFrame, putFrame, readFrame } from '../support/simulated/frames.js';
import { change, join } from '../support/simulated/members.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';
import { checkMarks, MarkClient } from './marks.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

const OLD = highestOf(BUILD.levels).number;
const NEW = OLD + 1;
const NEXT: Build = { version: '99.0.0', levels: [...BUILD.levels, { number: NEW, since: '99.0.0' }] };

/** In force, as far as this replica knows. */
function level(sim: Simulation, id = sim.untilLeader()): number {
  return sim.process(id).host?.membership.conf.level.number ?? 0;
}

async function restart(sim: Simulation, id: number, build: Build): Promise<void> {
  if (sim.process(id).node !== null) await sim.crash(id);
  sim.process(id).build = build;
  await sim.start(id);
}

test('the level rises when the last replica is upgraded, and one may go back until then', async () => {
  await using sim = await Simulation.start({ seed: 601 });
  const asker = new Asker(sim);
  const write = (): void =>
    assert.equal(codeOf(asker.ask(sim.untilLeader(), putFrame([{ key: 'k', value: 'v' }]))), 'written');
  for (const [id, build] of [
    [1, NEXT],
    [2, NEXT],
    [2, BUILD],
    [3, NEXT],
  ] as const) {
    sim.untilLeader();
    await restart(sim, id, build);
    write();
    sim.run(3_000);
    assert.equal(level(sim), OLD);
  }
  await sim.crash(2);
  sim.run(3_000);
  assert.equal(level(sim), OLD, 'one of an older version is away');
  await restart(sim, 2, NEXT);
  sim.until(() => sim.ids.every((id) => level(sim, id) === NEW), 'the level to rise');
  for (const id of sim.ids) {
    const said = sim.process(id).log.filter((line) => line.includes(`"featureLevel":${NEW}`));
    assert.equal(said.length, 1, said.join('\n'));
  }
  write();
});

test('an older version is refused then: with its folder, as a newcomer, and by the others', async () => {
  await using sim = await Simulation.start({ seed: 602 });
  const asker = new Asker(sim);
  sim.untilLeader();
  sim.run(1_000);
  await sim.crash(1);
  sim.process(1).copyFolder();
  for (const id of sim.ids) await restart(sim, id, NEXT);
  sim.until(() => sim.ids.every((id) => level(sim, id) === NEW), 'the level to rise');

  const refused = { code: 'ERAFT_VERSION', message: /\b99\.0\.0\b/ };
  await assert.rejects(restart(sim, 1, BUILD), refused);
  const newcomer = { uid: '0123456789abcdef', address: 'replica-4:2470' };
  const answer = asker.ask(sim.untilLeader(), membersFrame({ what: 'join', ...newcomer, ...infoOf(BUILD) }));
  assert.ok(answer.kind === 'error');
  assert.match(`${answer.error.code} ${answer.error.message}`, /^ERAFT_VERSION .*\b99\.0\.0\b/);

  // A copy of its folder from before does not know the level. The others do.
  sim.process(1).putBack();
  await restart(sim, 1, BUILD);
  for (const id of [2, 3]) {
    const trouble = sim.process(1).host?.peers.get(id)?.trouble;
    assert.equal(trouble?.by, 'them');
    assert.match(`${trouble.code} ${trouble.why}`, /^ERAFT_VERSION .*\b99\.0\.0\b/);
  }
  await restart(sim, 1, NEXT);
  sim.until(() => level(sim, 1) === NEW, 'it to learn the level');
});

test('a version that needs a higher level than the one in force is refused as well', async () => {
  await using sim = await Simulation.start({ seed: 603 });
  sim.untilLeader();
  sim.run(1_000);
  const far: Build = { version: '100.0.0', levels: [{ number: NEW, since: '99.0.0' }] };
  const refused = goldenError('version skips a feature level', 'ERAFT_VERSION', { mask: maskNumbers });
  await assert.rejects(restart(sim, 1, far), refused);
  const answer = new Asker(sim).ask(
    sim.untilLeader(),
    membersFrame({ what: 'join', uid: '0123456789abcdef', address: 'replica-4:2470', ...infoOf(far) }),
  );
  assert.equal(codeOf(answer), 'ERAFT_VERSION');
});

test('a learner of the old version holds the level back until it is upgraded or removed', async () => {
  await using sim = await Simulation.start({ seed: 604 });
  const asker = new Asker(sim);
  const learners = [await join(sim, asker), await join(sim, asker)];
  for (const id of [1, 2, 3]) await restart(sim, id, NEXT);
  sim.run(3_000);
  assert.equal(level(sim), OLD);
  await restart(sim, learners[0] ?? 0, NEXT);
  sim.run(3_000);
  assert.equal(level(sim), OLD);
  change(sim, asker, { what: 'remove', id: learners[1] ?? 0 });
  sim.until(() => level(sim) === NEW, 'the level to rise');
});

for (let seed = 611; seed < 619; seed++) {
  test(`one of the old version joins while the last replica is upgraded: it is refused, or the level waits; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const asker = new Asker(sim);
    for (const id of [1, 2]) await restart(sim, id, NEXT);
    sim.untilLeader();
    sim.run(1_000);
    await restart(sim, 3, NEXT);
    sim.run(12 * sim.random());
    const newcomer = { uid: '0123456789abcdef', address: 'replica-4:2470' };
    const request = { what: 'join', ...newcomer, ...infoOf(BUILD) } as const;
    const answer = asker.ask(sim.untilLeader(), membersFrame(request, 10_000));
    sim.run(3_000);
    assert.equal(level(sim), answer.kind === 'members' ? OLD : NEW, codeOf(answer));
    if (answer.kind !== 'members') assert.equal(codeOf(answer), 'ERAFT_VERSION');
  });
}

for (let seed = 621; seed < 627; seed++) {
  test(`replicas go back and forth between versions under crashes: none is in a level that it does not know; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const clients = ['a', 'b', 'c'].map((name) => new MarkClient(sim, name));
    // Who came back as an older version at the very moment ends the connection on which it gets the record, and is then refused.
    const { onGarbage } = sim.hub;
    sim.hub.onGarbage = (from, to, error) => {
      const asksForUpgrade = String(error).includes(NEXT.version);
      if (!asksForUpgrade) onGarbage?.(from, to, error);
    };
    const work = (times: number): void => {
      for (let i = 0; i < times; i++) {
        sim.run(8 * sim.random());
        for (const client of clients) client.step();
        for (const id of sim.ids) {
          const { host, build } = sim.process(id);
          if (host !== null) assert.ok(host.group.level.number <= highestOf(build.levels).number, `replica ${id}`);
        }
      }
    };
    sim.untilLeader();
    for (let phase = 0; phase < 25; phase++) {
      const id = sim.ids[Math.floor(sim.random() * 3)] ?? 1;
      await sim.crash(id);
      work(Math.floor(60 * sim.random()));
      try {
        await restart(sim, id, sim.random() < 0.7 ? NEXT : BUILD);
      } catch (error) {
        assertMentions(String(error), NEXT.version);
        await restart(sim, id, NEXT);
      }
      work(Math.floor(60 * sim.random()));
    }
    for (const id of sim.ids) await restart(sim, id, NEXT);
    sim.until(() => sim.ids.every((id) => level(sim, id) === NEW), 'the level to rise');
    work(50);
    const final = clients[0]?.asker.ask(sim.untilLeader(), readFrame(['log']));
    assert.ok(final?.kind === 'values');
    checkMarks(
      clients.flatMap((client) => client.operations),
      final.values[0] ?? '',
    );
  });
}
