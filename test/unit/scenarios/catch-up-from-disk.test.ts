// A leader reads one append per disk access, so `appendBytesMax` limits how fast a learner catches up from its disk.
// The simulator's liveness check allows for that with tiny appends, but only for a learner that advances.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { watchForSlowLearner } from '../../simulation/members/slow-learners.js';
import { putFrame } from '../../support/simulated/frames.js';
import { joinNode } from '../../support/simulated/membership.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

const BACKLOG_ENTRIES = 300;
const WRITE_INTERVAL_MS = 2;

/** Writes `count` entries through node 1, without waiting for the responses. */
function write(sim: Simulation, count: number): void {
  const client = new FrameClient(sim);
  for (let i = 0; i < count; i++) {
    client.send(1, putFrame([{ key: 'key', value: `${i}` }]));
    sim.run(WRITE_INTERVAL_MS);
  }
}

/** Starts a leader with a slow disk. Node 2 is a learner that is down, and lacks entries which only that disk has. */
async function startWithBacklog(limits: { appendBytesMax?: number }): Promise<Simulation> {
  const sim = await Simulation.start({ seed: 1, ids: [1], options: { limits, storage: { tailBytes: 4_096 } } });
  await joinNode(sim, new FrameClient(sim));
  sim.runUntil(() => lagOf(sim) === 0, 'the learner to join');
  await sim.node(2).stop();
  write(sim, BACKLOG_ENTRIES);
  sim.node(1).diskSlowdown = 10;
  return sim;
}

const lagOf = (sim: Simulation): number => (sim.node(1).raft?.lastIndex ?? 0) - (sim.node(2).raft?.lastIndex ?? 0);

test('with appends of the default size, a learner catches up from the disk while clients write', async () => {
  await using sim = await startWithBacklog({});
  await sim.start(2);
  const hasSlowLearner = watchForSlowLearner(sim);
  write(sim, 1_000);
  assert.ok(lagOf(sim) < BACKLOG_ENTRIES / 10, `the learner lacks ${lagOf(sim)} entries`);
  assert.equal(hasSlowLearner(), false);
});

test('with one entry per append, a learner falls further behind, and catches up once the clients stop', async () => {
  await using sim = await startWithBacklog({ appendBytesMax: 1 });
  await sim.start(2);
  const hasSlowLearner = watchForSlowLearner(sim);
  write(sim, 1_000);
  assert.ok(lagOf(sim) > BACKLOG_ENTRIES, `the learner lacks ${lagOf(sim)} entries`);
  assert.equal(hasSlowLearner(), true);
  sim.runUntil(() => lagOf(sim) === 0, 'the learner to catch up');
});

test('a learner that receives no entries does not count as slow', async () => {
  await using sim = await startWithBacklog({ appendBytesMax: 1 });
  sim.hub.partitionOneWay(1, 2);
  await sim.start(2);
  const hasSlowLearner = watchForSlowLearner(sim);
  write(sim, 200);
  assert.equal(hasSlowLearner(), false);
});
