// Rolling upgrades between two consecutive versions: when the feature level rises, and which nodes are rejected
// afterwards.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Build, highestLevel, toBuildInfo } from '../../ts/base/feature-level.js';
import { BUILD } from '../../ts/base/version.js';
import { goldenFile } from '../support/golden.js';
import { assertMentions, goldenErrors, maskNumbers } from '../support/messages.js';
import { codeOf, membersFrame, putFrame, readFrame } from '../support/simulated/frames.js';
import { change, join } from '../support/simulated/members.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';
import { checkMarks, MarkClient } from './marks.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

const OLD = highestLevel(BUILD.levels).number;
const NEW = OLD + 1;
const NEXT: Build = { version: '99.0.0', levels: [...BUILD.levels, { number: NEW, since: '99.0.0' }] };

/** Returns the active feature level, as a node knows it. */
function level(sim: Simulation, id = sim.untilLeader()): number {
  return sim.process(id).host?.membership.conf.level.number ?? 0;
}

async function restart(sim: Simulation, id: number, build: Build): Promise<void> {
  if (sim.process(id).node !== null) await sim.crash(id);
  sim.process(id).build = build;
  await sim.start(id);
}

test('the feature level rises when the last node is upgraded, and a node can be downgraded until then', async () => {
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
  assert.equal(level(sim), OLD, 'the level must not rise while a node with the old version is down');
  await restart(sim, 2, NEXT);
  sim.until(() => sim.ids.every((id) => level(sim, id) === NEW), 'the feature level to rise');
  for (const id of sim.ids) {
    const said = sim.process(id).log.filter((line) => line.includes(`"featureLevel":${NEW}`));
    assert.equal(said.length, 1, said.join('\n'));
  }
  write();
});

test('after the feature level rises, the old version is rejected at startup, when it joins, and by its peers', async () => {
  await using sim = await Simulation.start({ seed: 602 });
  const asker = new Asker(sim);
  sim.untilLeader();
  sim.run(1_000);
  await sim.crash(1);
  sim.process(1).copyFolder();
  for (const id of sim.ids) await restart(sim, id, NEXT);
  sim.until(() => sim.ids.every((id) => level(sim, id) === NEW), 'the feature level to rise');

  const refused = { code: 'ERAFT_VERSION', message: /\b99\.0\.0\b/ };
  await assert.rejects(restart(sim, 1, BUILD), refused);
  const newcomer = { uid: '0123456789abcdef', address: 'replica-4:2470' };
  const answer = asker.ask(sim.untilLeader(), membersFrame({ type: 'join', ...newcomer, ...toBuildInfo(BUILD) }));
  assert.ok(answer.kind === 'error');
  assert.match(`${answer.error.code} ${answer.error.message}`, /^ERAFT_VERSION .*\b99\.0\.0\b/);

  // An older copy of the data directory does not record the new level, so the peers must reject the node.
  sim.process(1).putBack();
  await restart(sim, 1, BUILD);
  for (const id of [2, 3]) {
    const trouble = sim.process(1).host?.peers.get(id)?.error;
    assert.equal(trouble?.source, 'them');
    assert.match(`${trouble.code} ${trouble.reason}`, /^ERAFT_VERSION .*\b99\.0\.0\b/);
  }
  await restart(sim, 1, NEXT);
  sim.until(() => level(sim, 1) === NEW, 'node 1 to learn the feature level');
});

test('a version that requires a higher feature level than the active one is rejected', async () => {
  await using sim = await Simulation.start({ seed: 603 });
  sim.untilLeader();
  sim.run(1_000);
  const far: Build = { version: '100.0.0', levels: [{ number: NEW, since: '99.0.0' }] };
  const refused = goldenError('version skips a feature level', 'ERAFT_VERSION', { mask: maskNumbers });
  await assert.rejects(restart(sim, 1, far), refused);
  const answer = new Asker(sim).ask(
    sim.untilLeader(),
    membersFrame({ type: 'join', uid: '0123456789abcdef', address: 'replica-4:2470', ...toBuildInfo(far) }),
  );
  assert.equal(codeOf(answer), 'ERAFT_VERSION');
});

test('a learner with the old version holds back the feature level until it is upgraded or removed', async () => {
  await using sim = await Simulation.start({ seed: 604 });
  const asker = new Asker(sim);
  const learners = [await join(sim, asker), await join(sim, asker)];
  for (const id of [1, 2, 3]) await restart(sim, id, NEXT);
  sim.run(3_000);
  assert.equal(level(sim), OLD);
  await restart(sim, learners[0] ?? 0, NEXT);
  sim.run(3_000);
  assert.equal(level(sim), OLD);
  change(sim, asker, { type: 'remove', id: learners[1] ?? 0 });
  sim.until(() => level(sim) === NEW, 'the feature level to rise');
});

for (let seed = 611; seed < 619; seed++) {
  test(`when an old node joins during the last upgrade, it is rejected or the feature level does not rise; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const asker = new Asker(sim);
    for (const id of [1, 2]) await restart(sim, id, NEXT);
    sim.untilLeader();
    sim.run(1_000);
    await restart(sim, 3, NEXT);
    sim.run(12 * sim.random());
    const newcomer = { uid: '0123456789abcdef', address: 'replica-4:2470' };
    const request = { type: 'join', ...newcomer, ...toBuildInfo(BUILD) } as const;
    const answer = asker.ask(sim.untilLeader(), membersFrame(request, 10_000));
    sim.run(3_000);
    assert.equal(level(sim), answer.kind === 'members' ? OLD : NEW, codeOf(answer));
    if (answer.kind !== 'members') assert.equal(codeOf(answer), 'ERAFT_VERSION');
  });
}

for (let seed = 621; seed < 627; seed++) {
  test(`under random upgrades, downgrades and crashes, no node runs at an unsupported feature level; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const clients = ['a', 'b', 'c'].map((name) => new MarkClient(sim, name));
    // A node that is downgraded just as the level rises closes the connection on which it receives that entry, and its
    // peers then reject it. This protocol error is expected.
    const { onInvalidFrame } = sim.hub;
    sim.hub.onInvalidFrame = (from, to, error) => {
      const asksForUpgrade = String(error).includes(NEXT.version);
      if (!asksForUpgrade) onInvalidFrame?.(from, to, error);
    };
    const work = (times: number): void => {
      for (let i = 0; i < times; i++) {
        sim.run(8 * sim.random());
        for (const client of clients) client.step();
        for (const id of sim.ids) {
          const { host, build } = sim.process(id);
          if (host !== null) assert.ok(host.group.level.number <= highestLevel(build.levels).number, `node ${id}`);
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
    sim.until(() => sim.ids.every((id) => level(sim, id) === NEW), 'the feature level to rise');
    work(50);
    const final = clients[0]?.asker.ask(sim.untilLeader(), readFrame(['log']));
    assert.ok(final?.kind === 'values');
    checkMarks(
      clients.flatMap((client) => client.operations),
      final.values[0] ?? '',
    );
  });
}
