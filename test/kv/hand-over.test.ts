// Leadership transfer: requests that arrive during a transfer are held briefly, and then served by the new leader.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { goldenFile } from '../support/golden.js';
import { maskNumbers } from '../support/messages.js';
import { codeOf, putFrame, readFrame } from '../support/simulated/frames.js';
import { Asker, fillDisk, Simulation } from '../support/simulated/simulation.js';

const assertGolden = goldenFile(import.meta.url);

/** An election timeout far longer than any test here, so that only a leadership transfer can cause an election. */
const PATIENT = { electionTimeoutMs: 600_000 };

async function patient(seed: number): Promise<{ sim: Simulation; asker: Asker; leader: number }> {
  const sim = await Simulation.start({ seed, options: PATIENT });
  sim.until(() => sim.ids.every((id) => sim.process(id).node?.service.role === 'follower'), 'members');
  sim.process(1).raft?.campaign();
  sim.process(1).host?.requestTurn();
  return { sim, asker: new Asker(sim), leader: sim.untilLeader() };
}

/** Sends one write and one read to each node, `rounds` times. Returns the request ids. */
function askAll(sim: Simulation, asker: Asker, rounds: number): number[] {
  const requests: number[] = [];
  for (let round = 0; round < rounds; round++) {
    for (const id of sim.ids) {
      requests.push(asker.send(id, putFrame([{ key: `k${id}-${round}`, value: 'v' }])));
      requests.push(asker.send(id, readFrame(['k'])));
    }
    sim.run(1);
  }
  return requests;
}

const codes = (asker: Asker, requests: readonly number[]): Set<string> =>
  new Set(
    requests.map((request) => {
      const answer = asker.answers.get(request);
      return answer === undefined ? 'none' : codeOf(answer);
    }),
  );

test('during a leadership transfer, requests to any node succeed', async () => {
  for (const seed of [1, 2, 3, 4]) {
    const { sim, asker, leader } = await patient(seed);
    await using _ = sim;
    const before = askAll(sim, asker, 3);
    sim.process(leader).raft?.transferLeadership();
    sim.process(leader).host?.requestTurn();
    const meanwhile = askAll(sim, asker, 20);
    sim.run(100);
    assert.notEqual(sim.leader(), leader);
    assert.notEqual(sim.leader(), 0);
    assert.deepEqual(codes(asker, [...before, ...meanwhile]), new Set(['written', 'values']), `seed ${seed}`);
  }
});

test('a leader with a full disk transfers leadership, and reads and writes continue', async () => {
  const { sim, asker, leader } = await patient(5);
  await using _ = sim;
  sim.run(20); // Let the followers catch up, so that one of them can be the transferee.
  const makeRoom = fillDisk(sim, leader);
  const requests = askAll(sim, asker, 20);
  sim.run(100);
  const next = sim.leader();
  assert.notEqual(next, leader);
  assert.deepEqual(codes(asker, requests), new Set(['written', 'values']));
  // Fill the new leader's disk too. The last node with free space cannot commit alone, and its error gives the reason.
  fillDisk(sim, next);
  sim.run(500);
  const last = sim.leader();
  assert.ok(last !== next && last !== leader && last !== 0);
  const refused = asker.ask(last, putFrame([{ key: 'k', value: 'v' }]));
  assert.equal(codeOf(refused), 'ERAFT_DISK_FULL');
  assertGolden('most disks are full', maskNumbers(refused.kind === 'error' ? refused.error.message : ''));
  assert.equal(codeOf(asker.ask(last, readFrame(['k']))), 'values');
  makeRoom();
  sim.run(500);
  assert.equal(codeOf(asker.ask(last, putFrame([{ key: 'k', value: 'v' }]))), 'written');
});

test('when a leader that is slow to apply transfers leadership, no write fails', async () => {
  const { sim, asker, leader } = await patient(6);
  await using _ = sim;
  const machine = sim.process(leader).storage?.stateMachine;
  if (machine === undefined) throw new Error('the leader is down');
  const { takeResults, execute, executedIndex } = machine;
  machine.takeResults = () => 0; // Simulates a busy apply thread.
  machine.executedIndex = () => 0;
  machine.execute = (group, to) => execute.call(machine, group, to) && false;
  const write = (): number => asker.send(leader, putFrame([{ key: 'k', value: 'v' }]));
  const requests: number[] = [];
  for (let n = 0; n < 10; n += 1) {
    requests.push(write());
    sim.run(10);
  }
  requests.push(write()); // This write is queued, because too many entries are waiting to be applied.
  sim.process(leader).raft?.transferLeadership();
  sim.process(leader).host?.requestTurn();
  sim.run(100);
  assert.notEqual(sim.leader(), leader);
  Object.assign(machine, { takeResults, execute, executedIndex });
  sim.run(100);
  assert.deepEqual(codes(asker, requests), new Set(['written']));
});
