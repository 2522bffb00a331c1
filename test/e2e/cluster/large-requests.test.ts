// Runs large Redis requests through a follower of three real nodes that have the smallest memory budget.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Redis } from 'ioredis';
import { MEMORY_BYTES_MIN } from '../../../ts/base/memory-budget.js';
import { LARGE_WORKLOAD_SPLITS, LARGE_WORKLOADS } from '../../support/large-workloads.js';
import { ProcessCluster } from '../../support/process-cluster.js';
import { HOST } from '../../support/redis.js';

const skip = process.env.ERAFT_SOAK === undefined && 'runs in the nightly tier';

for (const splits of [[], LARGE_WORKLOAD_SPLITS])
  test(`large workloads succeed on ${splits.length + 1} shards, and cause no election`, { skip }, async (t) => {
    const flags = ['--memory-bytes', `${MEMORY_BYTES_MIN}`, '--redis-listen', `${HOST}:0`];
    const cluster = await ProcessCluster.start({ flags });
    t.after(() => cluster.stop());
    const follower = ((await cluster.leader()) % 3) + 1;
    const client = await cluster.client();
    for (const key of splits) await client.cluster.split(key);
    const port = Number(/"redis":"[\d.]+:(\d+)"/.exec(cluster.log(follower))?.[1]);
    const redis = new Redis(port, HOST, { retryStrategy: () => null });
    t.after(() => redis.disconnect());
    const terms = async () => (await client.status()).nodes.map(({ term }) => term);
    const before = await terms();
    for (const [name, run] of Object.entries(LARGE_WORKLOADS)) await t.test(name, () => run(redis, port));
    // A script that runs until its cost budget is used up must not cause an election either.
    await assert.rejects(redis.eval('while true do end', 0), /cost-budget/);
    assert.deepEqual(await terms(), before);
  });
