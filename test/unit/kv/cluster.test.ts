// Smoke tests of a simulated three-node cluster, and of the simulation's determinism.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

const values = (response: ReturnType<FrameClient['call']>): readonly (string | undefined)[] => {
  assert.equal(response.kind, 'values', JSON.stringify(response));
  return response.kind === 'values' ? response.values : [];
};

test('three nodes elect a leader, and a write through the leader is readable on every node', async () => {
  await using sim = await Simulation.start({ seed: 1 });
  const leader = sim.waitForLeader();
  const client = new FrameClient(sim);
  assert.equal(errorCodeOrKind(client.call(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  for (const id of sim.ids) assert.deepEqual(values(client.call(id, readFrame(['a', 'b']))), ['1', undefined]);
});

/** Runs requests under message loss and a leader crash. Returns a hash of all frames and their delivery times. */
async function runWorkload(seed: number): Promise<string> {
  await using sim = await Simulation.start({ seed });
  const client = new FrameClient(sim);
  sim.waitForLeader();
  sim.hub.lossRate = 0.02;
  for (let i = 0; i < 60; i++) {
    const nodeId = sim.ids[Math.floor(sim.random() * sim.ids.length)] ?? 1;
    if (sim.node(nodeId).kvNode !== null) {
      client.send(nodeId, putFrame([{ key: `k${i % 7}`, value: `v${i}` }], { deadlineMs: 800 }));
      client.send(nodeId, readFrame([`k${i % 7}`], { deadlineMs: 800 }));
    }
    sim.run(20 * sim.random());
    if (i === 20) await sim.crash(sim.waitForLeader());
    if (i === 40) for (const id of sim.ids) if (sim.node(id).kvNode === null) await sim.start(id);
  }
  sim.run(3_000);
  return sim.traceHash;
}

test('the same seed produces the same trace, and a different seed produces a different trace', async () => {
  const [first, second, otherSeed] = [await runWorkload(7), await runWorkload(7), await runWorkload(8)];
  assert.equal(first, second);
  assert.notEqual(first, otherSeed);
});
