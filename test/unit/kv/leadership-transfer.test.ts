// Leadership transfer: requests that arrive during a transfer are held briefly, and then served by the new leader.
// Calling the Raft core (`raft`) directly sends nothing, so the tests then call `requestControlTurn()`, which makes the
// node process the core's output. `sim.run(ms)` advances virtual time, and `sim.leader()` returns 0 if there is no
// leader.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { goldenFile } from '../../support/golden.js';
import { maskNumbers } from '../../support/messages.js';
import { errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import { FrameClient, fillDisk, Simulation } from '../../support/simulated/simulation.js';

const assertGolden = goldenFile(import.meta.url);

/** An election timeout far longer than any test here, so that only a leadership transfer can cause an election. */
const NO_ELECTION_TIMEOUT = { electionTimeoutMs: 600_000 };

async function startWithoutElectionTimeout(
  seed: number,
): Promise<{ sim: Simulation; client: FrameClient; leader: number }> {
  const sim = await Simulation.start({ seed, options: NO_ELECTION_TIMEOUT });
  sim.runUntil(
    () => sim.ids.every((id) => sim.node(id).kvNode?.service.role === 'follower'),
    'all nodes to become followers',
  );
  sim.node(1).raft?.campaign();
  sim.node(1).multiRaft?.requestControlTurn();
  return { sim, client: new FrameClient(sim), leader: sim.waitForLeader() };
}

/** Sends one write and one read to each node, `rounds` times. Returns the request ids. */
function sendToAllNodes(sim: Simulation, client: FrameClient, rounds: number): number[] {
  const requests: number[] = [];
  for (let round = 0; round < rounds; round++) {
    for (const id of sim.ids) {
      requests.push(client.send(id, putFrame([{ key: `k${id}-${round}`, value: 'v' }])));
      requests.push(client.send(id, readFrame(['k'])));
    }
    sim.run(1);
  }
  return requests;
}

/**
 * Returns the distinct outcomes: 'written' for a write, 'values' for a read, an error code, or 'none' if unanswered.
 */
const responseCodes = (client: FrameClient, requests: readonly number[]): Set<string> =>
  new Set(
    requests.map((request) => {
      const response = client.responses.get(request);
      return response === undefined ? 'none' : errorCodeOrKind(response);
    }),
  );

test('during a leadership transfer, requests to any node succeed', async () => {
  for (const seed of [1, 2, 3, 4]) {
    const { sim, client, leader } = await startWithoutElectionTimeout(seed);
    await using _ = sim;
    const requestsBefore = sendToAllNodes(sim, client, 3);
    sim.node(leader).raft?.transferLeadership();
    sim.node(leader).multiRaft?.requestControlTurn();
    const requestsDuring = sendToAllNodes(sim, client, 20);
    sim.run(100);
    assert.notEqual(sim.leader(), leader);
    assert.notEqual(sim.leader(), 0);
    assert.deepEqual(
      responseCodes(client, [...requestsBefore, ...requestsDuring]),
      new Set(['written', 'values']),
      `seed ${seed}`,
    );
  }
});

test('a leader with a full disk transfers leadership, and reads and writes continue', async () => {
  const { sim, client, leader } = await startWithoutElectionTimeout(5);
  await using _ = sim;
  sim.run(20); // Let the followers catch up, so that one of them can be the transferee.
  const freeDisk = fillDisk(sim, leader);
  const requests = sendToAllNodes(sim, client, 20);
  sim.run(100);
  const secondLeader = sim.leader();
  assert.notEqual(secondLeader, leader);
  assert.deepEqual(responseCodes(client, requests), new Set(['written', 'values']));
  // Fill the new leader's disk too. The last node with free space cannot commit alone, and its error gives the reason.
  fillDisk(sim, secondLeader);
  sim.run(500);
  const thirdLeader = sim.leader();
  assert.ok(thirdLeader !== secondLeader && thirdLeader !== leader && thirdLeader !== 0);
  const refused = client.call(thirdLeader, putFrame([{ key: 'k', value: 'v' }]));
  assert.equal(errorCodeOrKind(refused), 'ERAFT_DISK_FULL');
  // Compares the message with the section of this name in the test's .golden file.
  assertGolden('most disks are full', maskNumbers(refused.kind === 'error' ? refused.error.message : ''));
  assert.equal(errorCodeOrKind(client.call(thirdLeader, readFrame(['k']))), 'values');
  freeDisk();
  sim.run(500);
  assert.equal(errorCodeOrKind(client.call(thirdLeader, putFrame([{ key: 'k', value: 'v' }]))), 'written');
});

test('when a leader that is slow to apply transfers leadership, no write fails', async () => {
  const { sim, client, leader } = await startWithoutElectionTimeout(6);
  await using _ = sim;
  const stateMachine = sim.node(leader).storage?.stateMachine;
  if (stateMachine === undefined) throw new Error('the leader is down');
  const { takeResults, execute, executedIndex } = stateMachine;
  stateMachine.takeResults = () => ({ kind: 'written', bytes: 0 }); // Simulates a busy apply thread, which returns no results.
  stateMachine.executedIndex = () => 0;
  // Still applies the entries up to index `to`, but always returns false, which means "queued, not finished".
  stateMachine.execute = (group, to) => execute.call(stateMachine, group, to) && false;
  const write = (): number => client.send(leader, putFrame([{ key: 'k', value: 'v' }]));
  const requests: number[] = [];
  for (let n = 0; n < 10; n += 1) {
    requests.push(write());
    sim.run(10);
  }
  requests.push(write()); // This write is queued, because too many entries are waiting to be applied.
  sim.node(leader).raft?.transferLeadership();
  sim.node(leader).multiRaft?.requestControlTurn();
  sim.run(100);
  assert.notEqual(sim.leader(), leader);
  Object.assign(stateMachine, { takeResults, execute, executedIndex });
  sim.run(100);
  assert.deepEqual(responseCodes(client, requests), new Set(['written']));
});
