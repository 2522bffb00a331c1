// Linearizability of concurrent appends and reads under leader crashes, loss of unsynced writes, process pauses,
// message loss and partitions.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seeds } from '../support/seeds.js';
import { codeOf, readFrame } from '../support/simulated/frames.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';
import { checkMarks, MarkClient } from './marks.js';

for (const seed of seeds(301, 302, 303, 304)) {
  test(`reads and appends are linearizable under leader changes, crashes and partitions; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const clients = ['a', 'b', 'c', 'd', 'e'].map((name) => new MarkClient(sim, name));
    sim.untilLeader();
    sim.hub.lossRate = 0.03;
    for (let phase = 0; phase < 8; phase++) {
      for (let i = 0; i < 150; i++) {
        sim.run(8 * sim.random());
        for (const client of clients) client.step();
      }
      const id = sim.leader() || 1;
      const fault = Math.floor(sim.random() * 4);
      if (fault === 0 && sim.process(id).node !== null) {
        await sim.crash(id);
        sim.run(300 * sim.random());
        await sim.start(id);
      } else if (fault === 1)
        sim.hub.partition(
          [id],
          sim.ids.filter((other) => other !== id),
        );
      else if (fault === 2) {
        const paused = sim.process(id);
        paused.clock?.pause();
        sim.time.at(sim.time.now() + 2_500 * sim.random(), () => paused.resume());
      } else sim.hub.heal();
    }
    sim.hub.heal();
    sim.hub.lossRate = 0;
    sim.run(5_000);
    for (const client of clients) client.step();
    const leader = sim.untilLeader();
    const last = new Asker(sim).ask(leader, readFrame(['log']));
    assert.equal(codeOf(last), 'values', sim.describe());
    const operations = clients.flatMap((client) => client.operations);
    assert.ok(operations.filter((o) => o.outcome === 'ok').length > 100, 'too few operations succeeded');
    checkMarks(operations, last.kind === 'values' ? (last.values[0] ?? '') : '');
  });
}
