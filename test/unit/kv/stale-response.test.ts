// A node crashes with a forwarded request in flight, restarts, and forwards a different request.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

for (const seed of [301, 302]) {
  test(`a response to a request from before a restart is not matched to a new request; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const client = new FrameClient(sim);
    const leader = sim.waitForLeader();
    const puts = ['a', 'b'].map((key) => ({ key, value: `value of ${key}` }));
    assert.equal(errorCodeOrKind(client.call(leader, putFrame(puts))), 'written');
    const [follower = 0, crashedFollower = 0] = sim.ids.filter((id) => id !== leader);
    await sim.crash(crashedFollower); // The leader now needs `follower` for a quorum.
    for (let attempt = 0; attempt < 2; attempt++) {
      await sim.crash(follower);
      await sim.start(follower);
      sim.runUntil(() => sim.kvNode(follower).service.leader?.id === leader, 'the follower to find the leader');
      sim.run(50);
      sim.node(leader).clock?.pause();
      client.send(follower, readFrame(['a']));
      sim.run(5);
      await sim.crash(follower);
      await sim.start(follower);
      sim.node(leader).resume();
      const response = client.call(follower, readFrame(['b']));
      assert.deepEqual(response.kind === 'values' ? response.values : response, ['value of b']);
    }
  });
}
