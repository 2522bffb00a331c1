// Tests rolling upgrades between two consecutive versions: when the feature level rises, and which nodes are rejected
// afterwards. `BUILD` describes this release, and `NEXT_BUILD` a future one that supports one more level.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Build, highestLevel, toBuildInfo } from '../../../ts/base/feature-level.js';
import { BUILD } from '../../../ts/base/version.js';
import { goldenFile } from '../../support/golden.js';
import { AppendClient, checkAppendHistory } from '../../support/kv/append-workload.js';
import { assertMentions, goldenErrors, maskNumbers } from '../../support/messages.js';
import { NEW_LEVEL, NEXT_BUILD, OLD_LEVEL } from '../../support/next-build.js';
import { errorCodeOrKind, membersFrame, putFrame, readFrame } from '../../support/simulated/frames.js';
import { changeMembership, joinNode } from '../../support/simulated/membership.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

/** Returns the active feature level, according to node `id`. */
function featureLevel(sim: Simulation, id = sim.waitForLeader()): number {
  return sim.node(id).multiRaft?.membership.conf.level.number ?? 0;
}

/** Starts node `id` with `build`, crashing it first if it is running. */
async function restart(sim: Simulation, id: number, build: Build): Promise<void> {
  if (sim.node(id).kvNode !== null) await sim.crash(id);
  sim.node(id).build = build;
  await sim.start(id);
}

test('the feature level rises when the last node is upgraded, and a node can be downgraded until then', async () => {
  await using sim = await Simulation.start({ seed: 601 });
  const adminClient = new FrameClient(sim);
  const write = (): void =>
    assert.equal(
      errorCodeOrKind(adminClient.call(sim.waitForLeader(), putFrame([{ key: 'k', value: 'v' }]))),
      'written',
    );
  for (const [id, build] of [
    [1, NEXT_BUILD],
    [2, NEXT_BUILD],
    [2, BUILD],
    [3, NEXT_BUILD],
  ] as const) {
    sim.waitForLeader();
    await restart(sim, id, build);
    write();
    sim.run(3_000);
    assert.equal(featureLevel(sim), OLD_LEVEL);
  }
  await sim.crash(2);
  sim.run(3_000);
  assert.equal(featureLevel(sim), OLD_LEVEL, 'the level must not rise while a node with the old version is down');
  await restart(sim, 2, NEXT_BUILD);
  sim.runUntil(() => sim.ids.every((id) => featureLevel(sim, id) === NEW_LEVEL), 'the feature level to rise');
  for (const id of sim.ids) {
    const logLines = sim.node(id).logLines.filter((line) => line.includes(`"featureLevel":${NEW_LEVEL}`));
    assert.equal(logLines.length, 1, logLines.join('\n'));
  }
  write();
});

test('after the feature level rises, the old version is rejected at startup, when it joins, and by its peers', async () => {
  await using sim = await Simulation.start({ seed: 602 });
  const adminClient = new FrameClient(sim);
  sim.waitForLeader();
  sim.run(1_000);
  await sim.crash(1);
  // Saves a copy of the data directory, which `rollBack` restores below.
  sim.node(1).copyDirectory();
  for (const id of sim.ids) await restart(sim, id, NEXT_BUILD);
  sim.runUntil(() => sim.ids.every((id) => featureLevel(sim, id) === NEW_LEVEL), 'the feature level to rise');

  const versionError = { code: 'ERAFT_VERSION', message: /\b99\.0\.0\b/ };
  await assert.rejects(restart(sim, 1, BUILD), versionError);
  const joiningNode = { directoryId: '0123456789abcdef', address: 'replica-4:2470' };
  const response = adminClient.call(
    sim.waitForLeader(),
    membersFrame({ type: 'join', ...joiningNode, ...toBuildInfo(BUILD) }),
  );
  assert.ok(response.kind === 'error');
  assert.match(`${response.error.code} ${response.error.message}`, /^ERAFT_VERSION .*\b99\.0\.0\b/);

  // The restored copy of the data directory does not record the new level, so the node starts, and its peers must
  // reject it.
  sim.node(1).rollBack();
  await restart(sim, 1, BUILD);
  for (const id of [2, 3]) {
    const peerError = sim.node(1).multiRaft?.cluster.peers.get(id)?.error;
    assert.equal(peerError?.source, 'peer');
    assert.match(`${peerError.code} ${peerError.reason}`, /^ERAFT_VERSION .*\b99\.0\.0\b/);
  }
  await restart(sim, 1, NEXT_BUILD);
  assert.equal(sim.node(1).hasDetectedRollback, true);
});

test('a version that requires a higher feature level than the active one is rejected', async () => {
  await using sim = await Simulation.start({ seed: 603 });
  sim.waitForLeader();
  sim.run(1_000);
  const futureBuild: Build = { version: '100.0.0', levels: [{ number: NEW_LEVEL, since: '99.0.0' }] };
  const versionError = goldenError('version skips a feature level', 'ERAFT_VERSION', { mask: maskNumbers });
  await assert.rejects(restart(sim, 1, futureBuild), versionError);
  const response = new FrameClient(sim).call(
    sim.waitForLeader(),
    membersFrame({
      type: 'join',
      directoryId: '0123456789abcdef',
      address: 'replica-4:2470',
      ...toBuildInfo(futureBuild),
    }),
  );
  assert.equal(errorCodeOrKind(response), 'ERAFT_VERSION');
});

test('a learner with the old version holds back the feature level until it is upgraded or removed', async () => {
  await using sim = await Simulation.start({ seed: 604 });
  const adminClient = new FrameClient(sim);
  const learners = [await joinNode(sim, adminClient), await joinNode(sim, adminClient)];
  for (const id of [1, 2, 3]) await restart(sim, id, NEXT_BUILD);
  sim.run(3_000);
  assert.equal(featureLevel(sim), OLD_LEVEL);
  await restart(sim, learners[0] ?? 0, NEXT_BUILD);
  sim.run(3_000);
  assert.equal(featureLevel(sim), OLD_LEVEL);
  changeMembership(sim, adminClient, { type: 'remove', id: learners[1] ?? 0 });
  sim.runUntil(() => featureLevel(sim) === NEW_LEVEL, 'the feature level to rise');
});

for (let seed = 611; seed < 619; seed++) {
  test(`when an old node joins during the last upgrade, it is rejected or the feature level does not rise; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const adminClient = new FrameClient(sim);
    for (const id of [1, 2]) await restart(sim, id, NEXT_BUILD);
    sim.waitForLeader();
    sim.run(1_000);
    await restart(sim, 3, NEXT_BUILD);
    // A random delay of up to 12 ms makes the join race with the level's rise.
    sim.run(12 * sim.random());
    const joiningNode = { directoryId: '0123456789abcdef', address: 'replica-4:2470' };
    const request = { type: 'join', ...joiningNode, ...toBuildInfo(BUILD) } as const;
    const response = adminClient.call(sim.waitForLeader(), membersFrame(request, 10_000));
    sim.run(3_000);
    // A response of the kind 'members' means that the join succeeded.
    assert.equal(featureLevel(sim), response.kind === 'members' ? OLD_LEVEL : NEW_LEVEL, errorCodeOrKind(response));
    if (response.kind !== 'members') assert.equal(errorCodeOrKind(response), 'ERAFT_VERSION');
  });
}

for (let seed = 621; seed < 627; seed++) {
  test(`under random upgrades, downgrades and crashes, no node runs at an unsupported feature level; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const clients = ['a', 'b', 'c'].map((name) => new AppendClient(sim, name));
    // A node that is downgraded just as the level rises cannot accept the log entry that raises it, and closes the
    // connection. The simulated network (`hub`) reports that as an invalid frame, which is expected here.
    const { onInvalidFrame } = sim.hub;
    sim.hub.onInvalidFrame = (from, to, error) => {
      const isVersionError = String(error).includes(NEXT_BUILD.version);
      if (!isVersionError) onInvalidFrame?.(from, to, error);
    };
    const runWorkload = (steps: number): void => {
      for (let i = 0; i < steps; i++) {
        sim.run(8 * sim.random());
        for (const client of clients) client.step();
        for (const id of sim.ids) {
          const { multiRaft, build } = sim.node(id);
          if (multiRaft !== null)
            assert.ok(multiRaft.metaReplica.level.number <= highestLevel(build.levels).number, `node ${id}`);
        }
      }
    };
    sim.waitForLeader();
    for (let phase = 0; phase < 25; phase++) {
      const id = sim.ids[Math.floor(sim.random() * 3)] ?? 1;
      await sim.crash(id);
      runWorkload(Math.floor(60 * sim.random()));
      try {
        await restart(sim, id, sim.random() < 0.7 ? NEXT_BUILD : BUILD);
      } catch (error) {
        assertMentions(String(error), NEXT_BUILD.version);
        await restart(sim, id, NEXT_BUILD);
      }
      runWorkload(Math.floor(60 * sim.random()));
    }
    for (const id of sim.ids) await restart(sim, id, NEXT_BUILD);
    sim.runUntil(() => sim.ids.every((id) => featureLevel(sim, id) === NEW_LEVEL), 'the feature level to rise');
    runWorkload(50);
    // The clients append to the key `log`.
    const finalRead = clients[0]?.client.call(sim.waitForLeader(), readFrame(['log']));
    assert.ok(finalRead?.kind === 'values');
    checkAppendHistory(
      clients.flatMap((client) => client.operations),
      finalRead.values[0] ?? '',
    );
  });
}
