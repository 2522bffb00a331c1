// A node crashes with a forwarded request in flight, restarts, and forwards a different request.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { codeOf, putFrame, readFrame } from '../support/simulated/frames.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

for (const seed of [301, 302]) {
  test(`a response to a request from before a restart is not matched to a new request; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const asker = new Asker(sim);
    const leader = sim.untilLeader();
    const puts = ['a', 'b'].map((key) => ({ key, value: `value of ${key}` }));
    assert.equal(codeOf(asker.ask(leader, putFrame(puts))), 'written');
    const [follower = 0, absent = 0] = sim.ids.filter((id) => id !== leader);
    await sim.crash(absent); // The leader now needs `follower` for a quorum.
    for (let life = 0; life < 2; life++) {
      await sim.crash(follower);
      await sim.start(follower);
      sim.until(() => sim.node(follower).service.leader.id === leader, 'the follower to find the leader');
      sim.run(50);
      sim.process(leader).clock?.pause();
      asker.send(follower, readFrame(['a']));
      sim.run(5);
      await sim.crash(follower);
      await sim.start(follower);
      sim.process(leader).resume();
      const answer = asker.ask(follower, readFrame(['b']));
      assert.deepEqual(answer.kind === 'values' ? answer.values : answer, ['value of b']);
    }
  });
}
