// Tests the extended budget of scripts that delete keys.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Queue, Worker } from 'bullmq';
import { KiB, MiB } from '../../../ts/base/limits.js';
import type { KeyValueClient } from '../../../ts/client/key-value-client.js';
import { authNodeTest, createUserWithToken } from '../../support/access-control.js';
import { HOST, redisTest } from '../../support/redis.js';

const OVER_BUDGET = { code: 'ERAFT_REDIS', outcome: 'not-applied' };
const evaluate = (kv: KeyValueClient, source: string) => kv.redis(['EVAL', source, 0], { timeoutMs: 120_000 });
const repeat = (count: number, body: string): string => `for i = 1, ${count} do ${body} end `;
const [CREATE, DELETE] = ['redis.call("set", i, "") ', 'redis.call("del", i) '];
/** Costs the size of the key's value, but takes little time. */
const read = (key: string): string => `redis.call("exists", "${key}") `;

redisTest('BullMQ removes more jobs at once than a plain budget allows', async ({ store, port }) => {
  const options = { connection: { host: HOST, port } };
  const createJobs = async (register: string): Promise<void> => {
    const create = 'redis.call("hset", "bull:q:" .. id, "data", ("x"):rep(900))';
    for (let part = 0; part < 5; part++)
      await evaluate(store, repeat(1_600, `local id = "${part}-" .. i ${create} ${register}`));
  };
  const [queue, worker] = [
    new Queue('q', options),
    new Worker('q', async () => undefined, { ...options, autorun: false }),
  ];
  try {
    await createJobs('redis.call("lpush", "bull:q:wait", id)');
    await queue.drain();
    assert.equal(await queue.getWaitingCount(), 0);
    await createJobs('redis.call("zadd", "bull:q:completed", i, id)');
    await queue.add('last', {}, { removeOnComplete: 10 });
    await Promise.race([once(worker, 'completed'), worker.run()]);
    assert.equal(await queue.getCompletedCount(), 10);
  } finally {
    await Promise.all([worker.close(), queue.close()]);
  }
});

authNodeTest('deleting older keys gives an unrestricted script more time, but no more memory', async (node) => {
  const { store } = node;
  await store.put('small', 'x'.repeat(30 * KiB));
  await store.put('large', 'x'.repeat(MiB));
  await evaluate(store, repeat(3_000, CREATE));
  const extended = repeat(3_000, DELETE + read('small'));
  const restricted = await node.client(await createUserWithToken(store, 'ada', { write: [''] }));
  await assert.rejects(evaluate(restricted, extended), OVER_BUDGET);
  for (const source of [
    repeat(3_000, CREATE + DELETE + read('small')),
    repeat(3_000, DELETE) + repeat(65, read('large')),
    repeat(3_000, `${DELETE} redis.call("setrange", "new" .. i, 24000, "x")`),
  ])
    await assert.rejects(evaluate(store, source), OVER_BUDGET, source);
  assert.equal(await evaluate(store, extended), null);
});

redisTest('an extended budget ends at 16 budgets', async ({ store }) => {
  await store.put('small', 'x'.repeat(22 * KiB));
  for (const first of [0, 25_000]) await evaluate(store, repeat(25_000, `redis.call("set", ${first} + i, "")`));
  await assert.rejects(evaluate(store, repeat(50_000, DELETE + read('small'))), OVER_BUDGET);
  assert.equal(await evaluate(store, repeat(35_000, DELETE + read('small'))), null);
});
