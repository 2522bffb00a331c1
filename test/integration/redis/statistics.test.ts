import assert from 'node:assert/strict';
import { eventually } from '../../support/eventually.js';
import { redisTest, sendInlineCommands } from '../../support/redis.js';

redisTest('INFO counts the keys and TTLs of each database, in all shards', async ({ redis, store, port }) => {
  await store.cluster.split('m');
  await sendInlineCommands(port, 'set a 1 ex 9000', 'hset z f v', 'select 3', 'rpush a 1');
  const expected = /db0:keys=2,expires=1,avg_ttl=\d{7}\r\ndb3:keys=1,expires=0,avg_ttl=0\r\n$/;
  await eventually(async () => assert.match(await redis.info(), expected));
});

redisTest('INFO does not wait for the count of a large store', async ({ redis, store }) => {
  // INFO waits only for the count of the first 10,000 keys.
  await store.putAll(Array.from({ length: 10_500 }, (_, i) => ({ key: `k${i}`, value: '' })));
  // The ready check of ioredis is an INFO, which would start the count early.
  redis.options.enableReadyCheck = false;
  assert.doesNotMatch(await redis.info('keyspace'), /keys=10500,/);
  await eventually(async () => assert.match(await redis.info('keyspace'), /keys=10500,/));
});

redisTest('MEMORY USAGE includes the pages of a collection', async ({ redis }) => {
  await redis.set('string', 'x'.repeat(100_000));
  await redis.rpush('list', ...Array.from({ length: 1_000 }, () => 'x'.repeat(100)));
  for (const key of ['string', 'list'])
    assert.equal(Math.floor(Number(await redis.memory('USAGE', key)) / 50_000), 2, key);
});
