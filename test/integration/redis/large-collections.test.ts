// Tests that a collection which has outgrown the limits of one request can still be trimmed and read in parts.
import assert from 'node:assert/strict';
import { redisTest } from '../../support/redis.js';

/** Each access to a page is charged for its key, so a long key reaches the limits with few elements. */
const KEY = 'k'.repeat(4000);
const COUNT = 4000;
const PADDING = 'x'.repeat(600);

/** Runs a command for each `i` from 1 to `COUNT`. `args` are Lua expressions. */
async function fill(
  redis: { call(name: string, ...args: string[]): Promise<unknown> },
  command: string,
  args: string,
): Promise<void> {
  for (let first = 1; first <= COUNT; first += 200) {
    const script = `for i = ${first}, ${first + 199} do redis.call('${command}', KEYS[1], ${args}) end`;
    await redis.call('eval', script, '1', KEY, PADDING);
  }
}

redisTest('a large list can be trimmed to a small one', async ({ redis }) => {
  await fill(redis, 'rpush', 'i .. ARGV[1]');
  await redis.pexpire(KEY, 1e9);
  await redis.ltrim(KEY, 2000, 2099);
  assert.deepEqual(
    await redis.lrange(KEY, 0, -1),
    Array.from({ length: 100 }, (_, i) => `${2001 + i}${PADDING}`),
  );
  assert.equal(await redis.persist(KEY), 1);
});

redisTest('a large sorted set can be trimmed to a small one', async ({ redis }) => {
  await fill(redis, 'zadd', 'i, i');
  assert.equal(await redis.zremrangebyrank(KEY, 100, -101), COUNT - 200);
  const kept = Array.from({ length: 200 }, (_, i) => String(i < 100 ? i + 1 : COUNT - 199 + i));
  assert.deepEqual(await redis.zrangebyscore(KEY, 0, COUNT), kept);
  assert.deepEqual(await redis.zmscore(KEY, '101', ...kept), [null, ...kept]);
  assert.deepEqual([await redis.zrem(KEY, ...kept), await redis.exists(KEY)], [200, 0]);
});

redisTest('a large stream can be trimmed to a small one, and keeps its groups', async ({ redis }) => {
  await fill(redis, 'xadd', `i, 'f', ARGV[1]`);
  await redis.xgroup('CREATE', KEY, 'g', '3950');
  await redis.xreadgroup('GROUP', 'g', 'c', 'STREAMS', KEY, '>');
  assert.equal(await redis.xtrim(KEY, 'MAXLEN', 100), COUNT - 100);
  assert.deepEqual(await redis.xrange(KEY, '-', '3901'), [['3901-0', ['f', PADDING]]]);
  assert.deepEqual(await redis.xpending(KEY, 'g'), [50, '3951-0', '4000-0', [['c', '50']]]);
});

redisTest('a consumer that is far behind catches up without COUNT', async ({ redis }) => {
  await fill(redis, 'xadd', `i, 'f', 'v'`);
  await redis.xgroup('CREATE', KEY, 'g', '0');
  while ((await redis.xreadgroup('GROUP', 'g', 'c', 'STREAMS', KEY, '>')) !== null);
  assert.equal((await redis.xpending(KEY, 'g'))[0], COUNT);
});

redisTest('XAUTOCLAIM returns large entries in several replies', async ({ redis }) => {
  const [ids, claimed] = [['1-0', '2-0', '3-0', '4-0'], [] as string[]];
  for (const id of ids) await redis.xadd('s', id, 'f', 'x'.repeat(1e6));
  await redis.xgroup('CREATE', 's', 'g', '$');
  await redis.call('xclaim', 's', 'g', 'old', 0, ...ids, 'FORCE', 'JUSTID');
  let cursor = '0-0';
  do {
    const [next, entries] = (await redis.xautoclaim('s', 'g', 'new', 0, cursor)) as [string, [string][]];
    claimed.push(...entries.map(([id]) => id));
    cursor = next;
  } while (cursor !== '0-0');
  assert.deepEqual(claimed, ids);
});

redisTest('HSCAN gets past large fields whose hashes collide', async ({ redis }) => {
  const [fields, found] = [['dmglclb', 'goofmki', 'imclmjj', 'kolfoch', 'other'], [] as string[]];
  for (const field of fields) await redis.hset('h', field, 'x'.repeat(1e6));
  for await (const page of redis.hscanStream('h') as AsyncIterable<string[]>)
    found.push(...page.filter((_, i) => i % 2 === 0));
  assert.deepEqual(found.sort(), fields);
});
