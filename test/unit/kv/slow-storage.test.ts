// What a node does while its storage is slow: entries that take long to execute, and reads that wait for the disk.
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { SILENT_LOGGER } from '../../../ts/base/logger.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import { RESULT_RECORD_HEADER_BYTES } from '../../../ts/storage/index.js';
import { errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import { pauseApply } from '../../support/simulated/shards.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

test('the leader logs a slow entry with its user, although another node has received the write', async (t) => {
  const warnings: unknown[] = [];
  const logger = { ...SILENT_LOGGER, warn: (_: string, fields: unknown) => void warnings.push(fields) };
  await using sim = await Simulation.start({ seed: 1, options: { logger } });
  const leader = sim.waitForLeader();
  sim.run(500);
  const { stateMachine } = sim.node(leader).storage ?? assert.fail();
  const takeResults = stateMachine.takeResults.bind(stateMachine);
  t.mock.method(stateMachine, 'takeResults', (out: Uint8Array, outStart: number) => {
    const output = takeResults(out, outStart);
    new DataView(out.buffer).setUint32(RESULT_RECORD_HEADER_BYTES + 4, /* microseconds */ 250_000, true);
    return output;
  });
  const { service } = sim.kvNode(sim.ids.find((id) => id !== leader) ?? 0);
  for (let i = 0; i < 3; i++) {
    service.handle(putFrame([{ key: 'a', value: '1' }]), { alive: true, user: 'ada', reply: () => undefined });
    sim.run(100);
  }
  const logged = (warnings as Record<string, unknown>[]).filter(({ event }) => event === 'slow-entry');
  assert.deepEqual(
    logged.map(({ user, durationMs }) => [user, durationMs]),
    [['ada', 250]],
  );
});

test('while entries wait for the disk, only the reads of their keys wait for them', async (t) => {
  await using sim = await Simulation.start({ seed: 2 });
  const leader = sim.waitForLeader();
  const client = new FrameClient(sim);
  client.call(leader, putFrame([...'ab'].map((key) => ({ key, value: 'old' }))));
  client.call(leader, readFrame(['a'])); // makes the leader apply the puts
  const storage = sim.node(leader).storage ?? assert.fail();
  const poll = storage.poll.bind(storage);
  t.mock.method(storage, 'poll', () => ({ ...poll(), isApplyReadingDisk: true }));
  const resumeApply = pauseApply(sim, leader, META_GROUP);
  client.send(leader, putFrame([{ key: 'b', value: 'new' }]));
  sim.run(300);
  const requests = [...'ba'].map((key) => client.send(leader, readFrame([key])));
  const values = () =>
    requests.map((id) => client.responses.get(id)).map((reply) => reply?.kind === 'values' && reply.values[0]);
  sim.run(300);
  assert.deepEqual(values(), [false, 'old']);
  resumeApply();
  sim.run(300);
  assert.deepEqual(values(), ['new', 'old']);
});

test('a cached read overtakes hundreds of reads that wait for the disk, and those all complete', async () => {
  await using sim = await Simulation.start({ seed: 3, ids: [1] });
  const client = new FrameClient(sim);
  const keys = Array.from({ length: 600 }, (_, i) => `key${i}`);
  client.call(sim.waitForLeader(), putFrame(keys.map((key) => ({ key, value: key.padEnd(2_000) }))));
  sim.run(500);
  sim.node(1).storage?.stateMachine.flush();
  sim.run(500);
  await sim.crash(1);
  await sim.start(1);
  client.call(sim.waitForLeader(), readFrame(['key0']));
  sim.node(1).isDiskStalled = true;
  const cold = keys.slice(100).map((key) => client.send(1, readFrame([key], { stale: true })));
  sim.run(10);
  assert.equal(errorCodeOrKind(client.call(1, readFrame(['key0'], { stale: true }))), 'values');
  assert.ok(cold.filter((id) => !client.responses.has(id)).length > 400);
  sim.node(1).isDiskStalled = false;
  sim.runUntil(() => cold.every((id) => client.responses.has(id)), 'the cold reads');
  const values = cold
    .map((id) => client.responses.get(id))
    .map((reply) => reply?.kind === 'values' && reply.values[0]?.trim());
  assert.deepEqual(values, keys.slice(100));
});

function fillWriteQueue(t: TestContext, sim: Simulation, id: number) {
  return t.mock.method(sim.node(id).storage?.log ?? assert.fail(), 'submit', () => {
    throw new EraftError('ERAFT_OVERLOADED', 'injected');
  }).mock;
}

test("a follower drops entries while its log's write queue is full, and catches up afterwards", async (t) => {
  await using sim = await Simulation.start({ seed: 4 });
  const leader = sim.waitForLeader();
  const follower = sim.node(sim.ids.find((id) => id !== leader) ?? 0);
  sim.run(500);
  const { lastIndex } = follower.raft ?? assert.fail();
  const fullQueue = fillWriteQueue(t, sim, follower.id);
  const client = new FrameClient(sim);
  for (const key of 'abc')
    assert.equal(errorCodeOrKind(client.call(leader, putFrame([{ key, value: 'v' }]))), 'written');
  sim.run(50);
  assert.equal(follower.raft?.lastIndex, lastIndex + 1);
  fullQueue.restore();
  sim.runUntil(() => follower.raft?.durableIndex === sim.node(leader).raft?.lastIndex, 'the follower to catch up');
});

test("a leader forces no snapshot while its log's write queue is full", async (t) => {
  await using sim = await Simulation.start({ seed: 5 });
  const leader = sim.waitForLeader();
  const follower = sim.ids.find((id) => id !== leader) ?? 0;
  sim.run(500);
  fillWriteQueue(t, sim, leader);
  new FrameClient(sim).send(leader, putFrame([{ key: 'a', value: 'v' }]));
  sim.run(10);
  const replica = sim.node(leader).multiRaft?.metaReplica ?? assert.fail();
  assert.deepEqual([replica.forceSnapshot(follower), replica.forcedSnapshotIndex(follower)], [false, 0]);
});
