// A data folder was copied, and runs beside its original: the copy has the votes of the original, and must not use them.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Trouble } from '../../ts/transport/trouble.js';
import { goldenFile } from '../support/golden.js';
import { maskNumbers } from '../support/messages.js';
import { Simulation } from '../support/simulated/simulation.js';

const assertGolden = goldenFile(import.meta.url);

const TWICE: Trouble = {
  by: 'them',
  code: 'ERAFT_REPLICA_TWICE',
  about: 0,
  why: 'two processes run as replica 2',
  proven: true,
};

test('who is told by a peer that it runs twice takes no part until that is over', async () => {
  await using sim = await Simulation.start({ seed: 401 });
  const leader = sim.untilLeader();
  const [told = 0, other = 0] = sim.ids.filter((id) => id !== leader);
  const host = sim.process(told).endpoint?.host;
  host?.onTrouble(leader, TWICE);
  assertGolden('status of a replica that runs twice', maskNumbers(sim.node(told).service.status().problem ?? ''));
  await sim.crash(leader);
  sim.run(10_000);
  assert.equal(sim.leader([told, other]), 0, 'elected by the vote of a copy');
  host?.onTrouble(leader, null);
  sim.untilLeader([told, other]);
  assert.equal(sim.node(told).service.status().problem, undefined);
});

test('a leader that is told so steps down, and the others elect another one', async () => {
  await using sim = await Simulation.start({ seed: 402 });
  const leader = sim.untilLeader();
  const others = sim.ids.filter((id) => id !== leader);
  sim.process(leader).endpoint?.host?.onTrouble(others[0] ?? 0, TWICE);
  sim.until(() => sim.node(leader).service.role !== 'leader', 'the leader to step down');
  sim.untilLeader(others);
});

test('what somebody says who has not shown who it is has no such effect', async () => {
  await using sim = await Simulation.start({ seed: 403 });
  const leader = sim.untilLeader();
  const others = sim.ids.filter((id) => id !== leader);
  for (const id of others) sim.process(id).endpoint?.host?.onTrouble(leader, { ...TWICE, proven: false });
  await sim.crash(leader);
  sim.untilLeader(others);
});
