// The cluster id: a random id that is assigned through the log, is the same on all nodes, and never changes.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeError, decodeWelcome, encodeHello } from '../../ts/proto/control-frames.js';
import { FRAME, frameBody } from '../../ts/proto/frame.js';
import { goldenFile } from '../support/golden.js';
import { goldenErrors } from '../support/messages.js';
import { codeOf, putFrame } from '../support/simulated/frames.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

const idOf = (sim: Simulation, id: number): string => sim.node(id).clusterId;

/** Sends a client hello to a node. Returns an array to which the response frames are appended as they arrive. */
function greet(sim: Simulation, to: number, cluster = ''): Uint8Array[] {
  const answers: Uint8Array[] = [];
  const reply = (frame: Uint8Array): void => {
    answers.push(frame.slice());
  };
  const hello = encodeHello({ versionMin: 1, versionMax: 1, features: 0n, cluster, client: 'test' });
  sim.node(to).service.handle(hello, { alive: true, reply });
  return answers;
}

async function formed(seed: number): Promise<Simulation> {
  const sim = await Simulation.start({ seed });
  sim.untilLeader();
  sim.until(() => sim.ids.every((id) => idOf(sim, id) !== ''), 'all nodes to learn the cluster id');
  return sim;
}

test('a cluster recreated with the same nodes and addresses gets a different cluster id', async () => {
  let before = '';
  {
    await using sim = await formed(201);
    before = idOf(sim, 1);
    assert.match(before, /^[0-9a-f]{32}$/);
    for (const id of sim.ids) assert.equal(idOf(sim, id), before);
    assert.equal(greet(sim, 1, before)[0]?.[0], FRAME.welcome);
  }
  await using anew = await formed(205);
  assert.notEqual(idOf(anew, 1), before);
  assert.equal(greet(anew, 1, before)[0]?.[0], FRAME.error, 'a client of the old cluster must be rejected');
});

test('the cluster id is unchanged after crashes and leader changes', async () => {
  await using sim = await formed(202);
  const before = idOf(sim, 1);
  const asker = new Asker(sim);
  for (let round = 0; round < 3; round++) {
    const leader = sim.untilLeader();
    assert.equal(codeOf(asker.ask(leader, putFrame([{ key: `k${round}`, value: 'v' }]))), 'written');
    await sim.crash(leader);
    sim.untilLeader(sim.ids.filter((id) => id !== leader));
    await sim.start(leader);
  }
  sim.run(1_000);
  for (const id of sim.ids) assert.equal(idOf(sim, id), before);
});

test('a hello fails with ERAFT_UNAVAILABLE before the cluster has formed, and succeeds afterwards', async () => {
  await using sim = new Simulation({ seed: 203 });
  await sim.start(1);
  await sim.start(2);
  const early = greet(sim, 1);
  sim.run(900);
  assert.equal(early.length, 0);
  sim.run(200);
  const refusal = decodeError(frameBody(early[0] ?? new Uint8Array(0)));
  goldenError('hello before the cluster has formed', 'ERAFT_UNAVAILABLE')(refusal);
  await sim.start(3);
  sim.untilLeader();
  const patient = greet(sim, 2);
  sim.until(() => patient.length > 0, 'a response');
  assert.equal(patient[0]?.[0], FRAME.welcome);
  assert.equal(decodeWelcome(frameBody(patient[0] ?? new Uint8Array())).cluster, idOf(sim, 2));
});

test('a member that was down during bootstrap is admitted and learns the cluster id', async () => {
  await using sim = new Simulation({ seed: 204, ids: [1, 2, 3, 4, 5] });
  for (const id of [1, 2, 3, 4]) await sim.start(id);
  sim.until(() => [1, 2, 3, 4].every((id) => idOf(sim, id) !== ''), 'nodes 1 to 4 to learn the cluster id');
  await sim.start(5);
  sim.until(() => idOf(sim, 5) === idOf(sim, 1), 'node 5 to learn the cluster id');
});
