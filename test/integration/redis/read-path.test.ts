// Read-only commands bypass the log, and give the same replies as they do inside MULTI, which uses the log.
import assert from 'node:assert/strict';
import { LIMITS } from '../../../ts/base/limits.js';
import { PUBLIC_REDIS_COMMANDS } from '../../../ts/redis/proto/commands.js';
import { redisTest, sendInlineCommands } from '../../support/redis.js';

const LISTINGS = [
  'lrange list 0 -1',
  'lrange list 7 -9',
  'smembers set',
  'hgetall hash',
  'hkeys hash',
  'hvals hash',
  'zrange zset 0 -1 withscores',
  'zrevrange zset 3 -1',
  'zrangebyscore zset 5 inf withscores limit 2 590',
  'zrevrangebyscore zset inf 5',
  'zrangebylex zset - +',
  'zrevrangebylex zset + -',
  'xrange stream - +',
  'xrevrange stream + - count 595',
];

redisTest('no read-only command on keys writes to the log', async ({ redis, port, store }) => {
  await redis.hset('1', '1', '1');
  const reads = PUBLIC_REDIS_COMMANDS.filter(({ name, isReadOnly, keys }) => isReadOnly && keys && name !== 'watch');
  const sha1 = await redis.script('LOAD', "return redis.call('hget', KEYS[1], '1')");
  const { revision } = await store.put('marker', '');
  for (const { name, arity } of reads) {
    const words = name.split('|');
    await sendInlineCommands(port, [...words, ...Array(Math.abs(arity) - words.length).fill(1)].join(' '));
  }
  assert.equal(await redis.call('EVALSHA_RO', String(sha1), 1, '1'), '1');
  assert.equal((await store.put('marker', '')).revision, revision + 1);
});

redisTest('a streamed reply equals the whole one, in RESP2 and RESP3', async ({ redis, port }) => {
  const members = Array.from({ length: 600 }, (_, i) => String(i).padStart(4, '0').padEnd(2_000, 'x'));
  const writes = redis.pipeline().select(2);
  for (const [i, member] of members.entries())
    writes
      .rpush('list', member)
      .sadd('set', member)
      .hset('hash', member, member)
      .zadd('zset', i, member)
      .xadd('stream', '*', 'field', member);
  await writes.exec();
  for (const protocol of [2, 3])
    for (const listing of LISTINGS) {
      const lines = [`hello ${protocol}`, 'select 2', 'ping', listing, 'ping', 'multi', listing, 'exec'];
      const [, streamed = '', whole] = (await sendInlineCommands(port, ...lines)).split(' +PONG ');
      assert.ok(streamed.length > LIMITS.valueBytesMax && whole === `+OK +QUEUED *1 ${streamed}`, listing);
    }
});

redisTest('a list of a million elements can be read, also between pipelined writes', async ({ redis }) => {
  for (let i = 0; i < 100; i++) await redis.rpush('list', ...Array<string>(10_000).fill('element'));
  const replies = await redis
    .pipeline()
    .rpush('list', 'a')
    .lrange('list', 0, -1)
    .rpush('list', 'b')
    .rename('list', 'renamed')
    .lrange('renamed', 0, -1)
    .del('renamed')
    .exec();
  const lists = replies?.map(([, reply]) => reply).filter(Array.isArray);
  assert.deepEqual(
    lists?.map((list) => [list.length, list.at(-1)]),
    [
      [1_000_001, 'a'],
      [1_000_002, 'b'],
    ],
  );
});

redisTest('a read sees the change of a page that an earlier read has cached', async ({ redis }) => {
  await redis.rpush('list', ...Array<string>(1_000).fill('element'));
  for (const value of ['first', 'second', 'third']) {
    await redis.lset('list', 500, value);
    assert.equal(await redis.lindex('list', 500), value);
  }
});

redisTest('errors keep their place among batched commands', async ({ port }) => {
  const codesOf = async (line: string) =>
    (await sendInlineCommands(port, ...line.split('; '))).match(/-[A-Z]+|:\d+/g)?.join(' ');
  assert.equal(await codesOf('incr n; lpop n; incr n 1; incr n; strlen n; incr n'), ':1 -WRONGTYPE -ERR :2 :1 :3');
  assert.equal(
    await codesOf('strlen n; llen n; get; evalsha_ro 0 0; exists n ""; llen ""'),
    ':1 -WRONGTYPE -ERR -NOSCRIPT :1 :0',
  );
});

redisTest('pipelined pops return elements of the maximum size', async ({ redis }) => {
  for (let i = 0; i < 10; i++) await redis.rpush('list', Buffer.alloc(LIMITS.valueBytesMax));
  const replies = await redis.pipeline(Array(10).fill(['lpop', 'list'])).exec();
  assert.deepEqual(
    replies?.map(([, element]) => String(element).length),
    Array(10).fill(LIMITS.valueBytesMax),
  );
});
