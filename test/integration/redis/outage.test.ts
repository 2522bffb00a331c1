// Tests, in virtual time, the Redis requests whose callers give up while their shard is unavailable.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

for (const hasSession of [true, false])
  test(`a pop that waits for a leader in the ${hasSession ? 'node' : 'listener'} is withdrawn if its client leaves`, async () => {
    await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: '' });
    await harness.runUntilDone(harness.client.redis('RPUSH', 'jobs', 'a', 'b', 'c'));
    const [leaving, staying] = [harness.connectRedis(1), harness.connectRedis(1)];
    if (hasSession) leaving.socket.send('llen jobs\r\n');
    await harness.runFor(100);
    await harness.crash(2, 3);
    await harness.runFor(10_000);
    for (const { socket } of [leaving, staying]) socket.send('blpop jobs 0\r\n');
    await harness.runFor(200);
    leaving.socket.close();
    await harness.runFor(10);
    await harness.start(2, 3);
    await harness.runUntil(() => staying.received.length > 0, 'a reply');
    assert.deepEqual(await harness.runUntilDone(harness.client.redis('LRANGE', 'jobs', 0, -1)), ['b', 'c']);
    assert.equal(staying.received.join(''), '*2\r\n$4\r\njobs\r\n$1\r\na\r\n');
  });

test('kv.redis obeys its timeout and signal in a halted sequence, and then never runs', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: 'm' });
  const kv = harness.client;
  const shard = (await harness.fetchShards()).shards[1] ?? assert.fail();
  await harness.runUntilDone(kv.cluster.move(shard.id, [3], { force: true }));
  await harness.crash(3);
  await harness.runUntilDone(kv.redis('SET', 'a', 0));
  // The shard lacks the script, which halts the run. The next run cannot start while the first request is in flight.
  const earlier = Promise.all([kv.redis('INCR', 'z'), kv.redis('EVAL', 'return 7'.padEnd(600), 1, 'a')]);
  const controller = new AbortController();
  const giveUp = () => [
    assert.rejects(kv.redis(['INCR', 'a'], { timeoutMs: 500 }), { code: 'ERAFT_UNAVAILABLE', outcome: 'not-applied' }),
    assert.rejects(kv.redis(['INCR', 'a'], { signal: controller.signal }), {
      code: 'ERAFT_ABORTED',
      outcome: 'not-applied',
    }),
  ];
  const postponed = giveUp();
  await harness.runFor(200);
  const unsent = giveUp();
  await harness.runFor(10);
  controller.abort();
  await harness.runUntilDone(Promise.all([...postponed, ...unsent]));
  await harness.start(3);
  assert.deepEqual(await harness.runUntilDone(earlier), [1, 7]);
  assert.equal(await harness.runUntilDone(kv.redis('GET', 'a')), '0');
});
