// Which cluster this is: a random id that the log gives, the same everywhere and for good.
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

/** Says hello as a client does; what came back, in order. */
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
  sim.until(() => sim.ids.every((id) => idOf(sim, id) !== ''), 'everybody to know the cluster');
  return sim;
}

test('a cluster that is made anew in the same place is another one', async () => {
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
  assert.equal(greet(anew, 1, before)[0]?.[0], FRAME.error, 'a client of the old one is refused');
});

test('the id outlives crashes, other leaders, and the log that has named it', async () => {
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

test('clients are welcome when the cluster has formed; until then they are told why they wait', async () => {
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
  sim.until(() => patient.length > 0, 'an answer');
  assert.equal(patient[0]?.[0], FRAME.welcome);
  assert.equal(decodeWelcome(frameBody(patient[0] ?? new Uint8Array())).cluster, idOf(sim, 2));
});

test('a member that was away when the cluster formed is let in, and learns its id', async () => {
  await using sim = new Simulation({ seed: 204, ids: [1, 2, 3, 4, 5] });
  for (const id of [1, 2, 3, 4]) await sim.start(id);
  sim.until(() => [1, 2, 3, 4].every((id) => idOf(sim, id) !== ''), 'four to know the cluster');
  await sim.start(5);
  sim.until(() => idOf(sim, 5) === idOf(sim, 1), 'the fifth to know it as well');
});
