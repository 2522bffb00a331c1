// The read path of listener threads, on a leader that has been replaced without noticing it.
import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

for (const leaseMs of [null, 300])
  test(`a replaced leader serves no direct read, ${leaseMs === null ? 'without' : 'with'} leases`, async () => {
    await using harness = await ShardedHarness.open({ seed: 6501, nodes: 3, splits: '', directReads: true });
    const { sim, client } = harness;
    await harness.runUntilDone(client.cluster.setReadLease(leaseMs));
    await harness.runUntilDone(client.put('k', 'old'));
    const leader = sim.leader();
    const { socket, received } = harness.connectRedis(leader);
    const get = async (): Promise<string> => {
      socket.send('get k\r\n');
      await harness.runFor(50);
      return received.splice(0).join('');
    };
    for (let i = 0; i < 5; i++) assert.match(await get(), /old/);
    const requests = mock.method(sim.kvNode(leader).service, 'handle').mock;
    assert.match(await get(), /old/);
    assert.equal(requests.callCount(), 0);

    const others = sim.ids.filter((id) => id !== leader);
    sim.node(leader).clock?.suspend();
    sim.hub.partition([leader], others);
    await harness.runUntilDone(harness.redisClient(others[0] as number).send([['SET', 'k', 'new']]));
    sim.node(leader).resume();
    assert.doesNotMatch(await get(), /old/);
  });
