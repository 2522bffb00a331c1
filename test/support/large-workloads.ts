// Ordinary work on large data, which succeeds on Redis and must succeed with eraft's default settings.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { FlowProducer, Worker } from 'bullmq';
import type { ChainableCommander, Redis } from 'ioredis';
import { HOST } from './redis.js';

/** Splitting at these keys puts the keys of most workloads into several shards. */
export const LARGE_WORKLOAD_SPLITS = ['bull:q', 'cache:2', 'm', 'rq:q'];

/** Slightly less than 1 MiB, so that eight values and their framing fit in 8 MiB. */
const MEGABYTE = 'x'.repeat(1_040_000);
const times = <T>(length: number, create: (i: number) => T): T[] => Array.from({ length }, (_, i) => create(i));
const members = (count: number): string[] => times(count, (i) => `member-${i}`.padEnd(36, '.'));
const scored = (names: string[]): string[] => names.flatMap((name, i) => [`${i}`, name]);

async function exec(transaction: ChainableCommander): Promise<unknown[]> {
  return ((await transaction.exec()) ?? assert.fail()).map(([error, reply]) => (error ? assert.fail(error) : reply));
}

async function addFlow(port: number, name: string, count: number): Promise<void> {
  const flows = new FlowProducer({ connection: { host: HOST, port } });
  const children = times(count, (i) => ({ name, queueName: `parts-${name}`, data: { i } }));
  await flows.add({ name, queueName: `total-${name}`, children }).finally(() => flows.close());
}

export const LARGE_WORKLOADS: Record<string, (redis: Redis, port: number) => Promise<void>> = {
  async 'a BullMQ flow of 5,000 children'(redis, port) {
    await addFlow(port, 'wide', 5_000);
    assert.equal(await redis.llen('bull:parts-wide:wait'), 5_000);
  },
  async 'a BullMQ parent that reads 200 results of 20 KB'(_, port) {
    await addFlow(port, 'results', 200);
    const options = { connection: { host: HOST, port }, concurrency: 20 };
    const parts = new Worker('parts-results', async () => 'x'.repeat(20_000), options);
    const total = new Worker(
      'total-results',
      async (job) => Object.keys(await job.getChildrenValues()).length,
      options,
    );
    const [, outcome] = await Promise.race([once(total, 'completed'), once(total, 'failed')]);
    await Promise.all([parts.close(), total.close()]);
    assert.equal(outcome, 200);
  },
  async 'HSET and HDEL of 50,000 fields'(redis) {
    assert.equal(await redis.call('hset', ['hash', ...members(50_000).flatMap((field) => [field, field])]), 50_000);
    assert.equal(await redis.call('hdel', ['hash', ...members(50_000)]), 50_000);
  },
  async 'SUNIONSTORE of 50,000 members'(redis) {
    for (const key of ['a-set', 'z-set']) await redis.sadd(key, members(50_000));
    assert.equal(await redis.sunionstore('b-set', 'a-set', 'z-set'), 50_000);
  },
  async 'ZUNIONSTORE and ZREMRANGEBYRANK of 50,000 members'(redis) {
    await redis.call('zadd', ['a-zset', ...scored(members(50_000))]);
    assert.equal(await redis.zunionstore('z-zset', 2, 'a-zset', 'a-zset'), 50_000);
    await redis.call('zadd', ['z-zset', ...scored(members(100_000).slice(50_000))]);
    assert.equal(await redis.zremrangebyrank('z-zset', 25_000, 74_999), 50_000);
  },
  async "the commands of Django's set_many, for 3,000 values of 1 KB"(redis) {
    const keys = times(3_000, (i) => `cache:${i}`);
    const transaction = redis.multi().mset(keys.flatMap((key) => [key, 'x'.repeat(1_024)]));
    for (const key of keys) transaction.expire(key, 300);
    assert.deepEqual(await exec(transaction), ['OK', ...keys.map(() => 1)]);
  },
  async "the commands of RQ's enqueue_many, for 5,000 jobs"(redis) {
    const transaction = redis.multi();
    for (const id of members(5_000)) {
      transaction.sadd('rq:queues', 'rq:queue:default').hset(`rq:job:${id}`, 'status', 'queued');
      transaction.hset(`rq:job:${id}`, scored(members(18))).rpush('rq:queue:default', id);
    }
    assert.equal((await exec(transaction)).at(-1), 5_000);
  },
  async 'a script that takes 7,000 due tasks, as Huey does'(redis) {
    const tasks = members(7_000).map((id) => id.padEnd(1_000));
    await redis.call('zadd', ['schedule', ...scored(tasks)]);
    const take = `local due = redis.call('zrangebyscore', KEYS[1], 0, 1e9)
      redis.call('zremrangebyscore', KEYS[1], 0, 1e9) return due`;
    assert.deepEqual(await redis.eval(take, 1, 'schedule'), tasks);
  },
  async 'a request, a transaction and replies of almost 8 MiB'(redis) {
    const values = times(8, () => MEGABYTE);
    assert.equal(await redis.rpush('a-list', ...values), 8);
    assert.deepEqual(await redis.lpop('a-list', 8), values);
    const keys = [...'abcdwxyz'];
    await exec(redis.multi(keys.map((key) => ['set', key, MEGABYTE])));
    assert.deepEqual(await exec(redis.multi(keys.map((key) => ['getdel', key]))), values);
    assert.deepEqual(await redis.eval('return ARGV', 0, ...values), values);
  },
};
