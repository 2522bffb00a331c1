// What a tick skips. The simulated clusters also run the check TickMissesNoWork, which fails a test if skipped work was
// due. The default timing has 20 ticks and 10 heartbeats per second.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DEFAULT_RAFT_TIMEOUTS } from '../../../ts/multiraft/options.js';
import { EVERY_TICK, NOT_DUE, TickTasks } from '../../../ts/multiraft/tick-tasks.js';
import { errorCodeOrKind, putFrame } from '../../support/simulated/frames.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

async function startCluster(): Promise<Simulation> {
  const sim = await Simulation.start({ seed: 4201, options: { ...DEFAULT_RAFT_TIMEOUTS, recordsEvents: true } });
  sim.waitForLeader();
  return sim;
}

/** Writes once per second, which keeps the nodes from sleeping through ticks. */
function runLightLoad(sim: Simulation, seconds: number): void {
  const client = new FrameClient(sim);
  for (let i = 0; i < seconds; i++) {
    const response = client.call(sim.waitForLeader(), putFrame([{ key: 'a', value: '1' }]));
    assert.equal(errorCodeOrKind(response), 'written');
    sim.run(1_000);
  }
}

test('a task runs in the first tick, from its deadline on, and after a wake', () => {
  const taskWith = (nextDueAt: (now: number) => number) => ({
    runs: [] as number[],
    dueAt: NOT_DUE,
    tick(now: number): void {
      this.runs.push(now);
      this.dueAt = nextDueAt(now);
    },
  });
  const all = [taskWith(() => EVERY_TICK), taskWith((now) => now + 100), taskWith(() => NOT_DUE)];
  const tasks = new TickTasks(all);
  for (const now of [0, 50, 100, 150, 200, 250]) {
    if (now === 150) tasks.wake();
    tasks.run(now);
  }
  assert.deepEqual(
    all.map(({ runs }) => runs),
    [
      [0, 50, 100, 150, 200, 250],
      [0, 100, 150, 250],
      [0, 150],
    ],
  );
});

test('under light load, most ticks of a follower cause no turn', async (t) => {
  await using sim = await startCluster();
  runLightLoad(sim, 2);
  const { loop, scheduler } = sim.node((sim.waitForLeader() % 3) + 1).multiRaft?.inspect() ?? assert.fail();
  const tick = loop?.tick ?? assert.fail();
  const causedTurn: boolean[] = [];
  t.mock.method(loop ?? assert.fail(), 'tick', (...args: Parameters<typeof tick>) => {
    tick(...args);
    causedTurn.push(scheduler.isTurnRequested);
  });
  runLightLoad(sim, 5);
  assert.equal(Math.round(causedTurn.length / 5), 20);
  // Each second has the pings of three nodes, the replies to this node's ping, and one apply.
  assert.ok(causedTurn.filter(Boolean).length <= 5 * 5, causedTurn.map(Number).join(''));
});

test('under light load, ticks miss no work when a follower or the leader fails and returns', async () => {
  await using sim = await startCluster();
  for (const isLeader of [false, true]) {
    runLightLoad(sim, 3);
    const leader = sim.waitForLeader();
    const failed = isLeader ? leader : (leader % 3) + 1;
    sim.run(300); // The node is then due to count as unreachable between two rounds of pings, which wake all tasks.
    await sim.crash(failed);
    sim.run(3_000);
    runLightLoad(sim, 2);
    await sim.start(failed);
  }
  runLightLoad(sim, 3);
});

test('a connection changes only together with its control event, also on a paused node', async () => {
  await using sim = await startCluster();
  runLightLoad(sim, 1);
  const { clock, endpoint } = sim.node(1);
  clock?.pause();
  await sim.crash(2);
  sim.run(100);
  // The overdue tick runs before the event, and may skip the tasks that depend on the connection.
  assert.equal(endpoint?.connected(2), true);
  clock?.resume();
  assert.equal(endpoint?.connected(2), false);
});
