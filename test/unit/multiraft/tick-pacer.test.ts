// An idle node sleeps through ticks. These tests use the default timing: a tick of 50 ms, a heartbeat interval of
// 100 ms, and an election timeout between one and two seconds.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DEFAULT_RAFT_TIMEOUTS } from '../../../ts/multiraft/options.js';
import { TickPacer } from '../../../ts/multiraft/tick-pacer.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';
import { errorCodeOrKind, readFrame } from '../../support/simulated/frames.js';
import { base64, requestPlacement, runForAsync, withGroup } from '../../support/simulated/shards.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

async function startIdleCluster(): Promise<Simulation> {
  const sim = await Simulation.start({ seed: 4101, options: DEFAULT_RAFT_TIMEOUTS });
  sim.waitForLeader();
  sim.run(5_000);
  return sim;
}

/** Returns a follower's pacer at 3,000 ms, when a heartbeat has just ended one sleep and started the next. */
function sleepingFollower() {
  const time = new VirtualTime();
  const clock = new ProcessClock(time);
  const log = { lastIndex: 1, appliedIndex: 1, awaitsStorage: false, isDiskUnhealthy: false };
  const metaReplica = { role: 'follower' as const, term: 1, leader: 2, transferee: 0, canQuiesce: false, ...log };
  const ticks: [at: number, count: number][] = [];
  const pacer = new TickPacer({
    clock,
    times: DEFAULT_RAFT_TIMEOUTS,
    metaReplica,
    needsTicks: () => false,
    tick: ({ now, skippedTicks }) => ticks.push([now, skippedTicks + 1]),
  });
  pacer.start();
  for (let at = 250; at <= 3_000; at += 250) {
    time.runTo(at);
    pacer.onLeaderMessage();
  }
  assert.deepEqual(ticks.splice(0).at(-1), [3_000, 1]);
  return { time, clock, metaReplica, pacer, ticks };
}

test('a follower whose heartbeat is overdue counts the ticks since the last one, and stops sleeping', () => {
  const { time, pacer, ticks } = sleepingFollower();
  time.runTo(3_050);
  pacer.onLeaderMessage();
  time.runTo(3_360);
  assert.deepEqual(ticks, [
    [3_300, 5],
    [3_350, 1],
  ]);
});

test('a new entry ends a sleep without losing ticks', () => {
  const { time, metaReplica, pacer, ticks } = sleepingFollower();
  time.runTo(3_120);
  metaReplica.lastIndex++;
  pacer.afterTurn();
  time.runTo(3_210);
  assert.deepEqual(ticks, [
    [3_150, 3],
    [3_200, 1],
  ]);
});

test('a process pause during a sleep counts as one tick', () => {
  const { time, clock, ticks } = sleepingFollower();
  clock.pause();
  time.runTo(9_000);
  clock.resume();
  time.runTo(9_060);
  assert.deepEqual(ticks, [
    [9_000, 1],
    [9_050, 1],
  ]);
});

test('the nodes of an idle cluster tick four times per second, and keep their leader', async (t) => {
  await using sim = await startIdleCluster();
  const terms = () => sim.ids.map((id) => sim.node(id).multiRaft?.metaReplica.term);
  const termsBefore = terms();
  const spies = sim.ids.map((id) => t.mock.method(sim.kvNode(id).service, 'onTick'));
  sim.run(30_000);
  for (const { mock } of spies) assert.equal(Math.round(mock.callCount() / 30), 4);
  assert.deepEqual(terms(), termsBefore);
});

test('a silent idle leader steps down, and is replaced, within two election timeouts', async () => {
  await using sim = await startIdleCluster();
  for (let round = 0; round < 10; round++) {
    const leader = sim.waitForLeader();
    const others = sim.ids.filter((id) => id !== leader);
    sim.hub.faultModel = (from, to) => ({ delays: from === leader || to === leader ? [] : [1], inOrder: true });
    sim.run(650);
    assert.equal(sim.leader(others), 0);
    sim.run(1_400);
    assert.notEqual(sim.leader(others), 0);
    assert.notEqual(sim.node(leader).multiRaft?.metaReplica.role, 'leader');
    sim.hub.faultModel = null;
    sim.run(5_000 + 37 * round);
  }
});

test('a request to a sleeping node times out at its deadline', async () => {
  await using sim = await startIdleCluster();
  const leader = sim.waitForLeader();
  const client = new FrameClient(sim);
  sim.hub.faultModel = () => ({ delays: [], inOrder: true });
  for (let round = 0; round < 3; round++) {
    const sentAt = sim.time.now();
    assert.equal(errorCodeOrKind(client.call(leader, readFrame(['x'], { deadlineMs: 60 }))), 'ERAFT_READ_TIMEOUT');
    // Deadlines are rounded up to 32 ms, and checked on the next tick.
    assert.ok(sim.time.now() - sentAt <= 60 + 32 + 50);
  }
});

test('a request that waits for a leader on a sleeping node times out at its deadline', async () => {
  await using sim = await startIdleCluster();
  const leader = sim.waitForLeader();
  const other = (leader % 3) + 1;
  await requestPlacement(sim, leader, { type: 'split', key: base64('m') });
  await requestPlacement(sim, leader, { type: 'move', shard: 3, nodes: [other], force: true });
  await runForAsync(sim, 5_000);
  await sim.crash(other);
  const client = new FrameClient(sim);
  for (let round = 0; round < 5; round++) {
    await runForAsync(sim, 5_000 + 50 * round);
    const sentAt = sim.time.now();
    const response = client.call(leader, withGroup(3, readFrame(['x'], { deadlineMs: 60 })));
    assert.equal(errorCodeOrKind(response), 'ERAFT_READ_TIMEOUT');
    assert.ok(sim.time.now() - sentAt <= 60 + 32 + 50);
  }
});
