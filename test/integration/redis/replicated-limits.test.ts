// Tests that all replicas use the same cost budget, and keep the largest reply for a retry.
import assert from 'node:assert/strict';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { MiB } from '../../../ts/base/limits.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

const options = { storage: { segmentBytes: 24 * MiB, memtableBytes: 64 * MiB } };

test('a replica that applies an entry after the setting has changed uses the budget in that entry', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: 'm', options });
  const { client: kv, cluster } = harness;
  const script = "for i = 1, 20 do redis.call('exists', 'x') end return redis.call('incr', KEYS[1])";
  const increment = () => harness.runUntilDone(kv.redis('EVAL', script, 1, 'n'));
  const setBudget = async (unrestricted: number): Promise<void> => {
    await harness.runUntilDone(cluster.setCostBudgets({ unrestricted }));
    await harness.runFor(1_000);
  };
  await harness.runUntilDone(kv.put('x', Buffer.alloc(MiB)));
  await harness.crash(3);
  await setBudget(16 * MiB);
  await assert.rejects(increment, { code: 'ERAFT_REDIS', outcome: 'not-applied' });
  await setBudget(32 * MiB);
  assert.equal(await increment(), 1);
  await harness.start(3);
  await harness.runFor(3_000);
  const { id: shard } = (await harness.fetchShards()).shards.at(-1) ?? assert.fail();
  await harness.runUntilDone(cluster.lead(3, { shard }));
  assert.equal(await increment(), 2);
});

test('a pop of 8 MB whose reply is lost in a crash gets that reply from the next leader', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: '', options });
  const { client: kv, sim } = harness;
  const values = [...'abcdefgh'].map((letter) => letter.repeat(1_040_000));
  await harness.runUntilDone(kv.redis('RPUSH', 'list', ...values, 'last'));
  const leader = sim.waitForLeader();
  const lastIndex = () => sim.kvNode(leader).service.status().lastIndex;
  const before = lastIndex();
  let isAnswered = false;
  const popped = kv.redis('LPOP', 'list', 8).finally(() => {
    isAnswered = true;
  });
  await harness.runUntil(() => lastIndex() !== before, 'the proposal');
  harness.partitionClients(kv);
  await harness.runFor(1_000);
  assert.equal(isAnswered, false);
  await harness.crash(leader);
  harness.partitionClients();
  assert.deepEqual(await harness.runUntilDone(popped), values);
  assert.equal(await harness.runUntilDone(kv.redis('LLEN', 'list')), 1);
  // A snapshot must be able to hold the stored reply.
  await harness.runUntilDone(kv.redis('EVAL', 'return ARGV', 0, ...values));
  await harness.runUntilDone(buffer(kv.backup()));
});
