// Linearizability of concurrent appends and reads under leader crashes, loss of unsynced writes, process pauses,
// message loss and partitions. `sim.hub` is the simulated network.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AppendClient, checkAppendHistory } from '../../support/kv/append-workload.js';
import { seeds } from '../../support/seeds.js';
import { errorCodeOrKind, readFrame } from '../../support/simulated/frames.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

for (const seed of seeds(301, 302, 303, 304)) {
  test(`reads and appends are linearizable under leader changes, crashes and partitions; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const clients = ['a', 'b', 'c', 'd', 'e'].map((name) => new AppendClient(sim, name));
    sim.waitForLeader();
    sim.hub.lossRate = 0.03;
    for (let phase = 0; phase < 8; phase++) {
      for (let i = 0; i < 150; i++) {
        sim.run(8 * sim.random());
        for (const client of clients) client.step();
      }
      const id = sim.leader() || 1; // The fault hits the leader, or node 1 if there is none.
      // 0: crash and restart the node. 1: isolate it. 2: pause its process. 3: heal all partitions. `kvNode` is null
      // while a node is down.
      const fault = Math.floor(sim.random() * 4);
      if (fault === 0 && sim.node(id).kvNode !== null) {
        await sim.crash(id);
        sim.run(300 * sim.random());
        await sim.start(id);
      } else if (fault === 1)
        sim.hub.partition(
          [id],
          sim.ids.filter((other) => other !== id),
        );
      else if (fault === 2) {
        const paused = sim.node(id);
        paused.clock?.pause();
        sim.time.at(sim.time.now() + 2_500 * sim.random(), () => paused.resume());
      } else sim.hub.heal();
    }
    sim.hub.heal();
    sim.hub.lossRate = 0;
    sim.run(5_000);
    for (const client of clients) client.step();
    const leader = sim.waitForLeader();
    // All clients append to the key 'log'.
    const finalRead = new FrameClient(sim).call(leader, readFrame(['log']));
    assert.equal(errorCodeOrKind(finalRead), 'values', sim.describe());
    const history = clients.flatMap((client) => client.operations);
    assert.ok(history.filter((operation) => operation.outcome === 'ok').length > 100, 'too few operations succeeded');
    checkAppendHistory(history, finalRead.kind === 'values' ? (finalRead.values[0] ?? '') : '');
  });
}
