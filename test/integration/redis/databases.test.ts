// Tests SELECT: each database has its own keys in commands, transactions, scripts, notifications and rights.
import assert from 'node:assert/strict';
import type { AccessPolicy, Permission } from '../../../ts/kv/auth/access-control.js';
import { toByteString } from '../../../ts/redis/listener/replies.js';
import { collectMessages, redisTest, sendInlineCommands } from '../../support/redis.js';

/** Each case has commands separated by semicolons, and their RESP replies with each CRLF replaced by a space. */
const EXPECTED_REPLIES = [
  [
    'set a 0; select 1; get a; set a 1 nx; incr a; mget a; del a; select 0; get a',
    '+OK +OK $-1 +OK :2 *1 $1 2 :1 +OK $1 0',
  ],
  ['select 1; set a 1; get a; set b 1; select 10; dbsize; select 0; keys *', '+OK +OK $1 1 +OK +OK :0 +OK *0'],
  [
    'mset A 0 a 0; select 1; set b 1; select 0; flushdb; dbsize; select 1; keys *',
    '+OK +OK +OK +OK +OK :0 +OK *1 $1 b',
  ],
  ['set a 0; select 1; set b 1; flushdb; dbsize; reset; dbsize', '+OK +OK +OK +OK :0 +RESET :1'],
  ['set a 0; select 1; flushall; select 0; dbsize', '+OK +OK +OK +OK :0'],
  ['set a 0 ex 99; move a 2; move a 2; set a 1; move a 2; select 2; persist a', '+OK :1 :0 +OK :0 +OK :1'],
  ['move a 0; move a 16', '-ERR source and destination objects are the same -ERR DB index is out of range'],
  ['select 1; set a 1; copy a a db 0; copy a b; exists b; select 0; keys *', '+OK +OK :1 :1 :1 +OK *1 $1 a'],
  ['multi; incr a; select 1; incr a; exec; incr a', '+OK +QUEUED +QUEUED +QUEUED *3 :1 +OK :1 :2'],
  ['set a 0; multi; select 1; discard; get a', '+OK +OK +QUEUED +OK $1 0'],
  ['select 1; watch a; set a 1; select 0; multi; exec', '+OK +OK +OK +OK +OK *-1'],
  ['watch a; select 1; set a 1; multi; exec', '+OK +OK +OK +OK *0'],
  [`select 1; eval "redis.call('set', 'b', KEYS[1])" 1 a; get b`, '+OK $-1 $1 a'],
  [
    `multi; eval "redis.call('select', 1) return redis.call('incr', 'a')" 0; incr a; exec`,
    '+OK +QUEUED +QUEUED *2 :1 :1',
  ],
  ['select 1; rpush a x; blpop b a 0', '+OK :1 *2 $1 a $1 x'],
] as const;

const send = (port: number, lines: string): Promise<string> => sendInlineCommands(port, ...lines.split('; '));

redisTest('databases are separate, in one shard and in several', async ({ store, port, redis }) => {
  for (const splitKey of [undefined, '__redis_db:2']) {
    if (splitKey !== undefined) await store.cluster.split(splitKey);
    for (const [lines, expected] of EXPECTED_REPLIES) {
      await redis.flushall();
      assert.equal(await send(port, lines), expected, lines);
    }
  }
});

redisTest('SCAN and scripts list and flush only the selected database', async ({ port, redis }) => {
  await send(port, 'mset A 0 a 0; select 1; mset B 1 b 1; select 2; set c 2');
  for (const [database, keys] of [
    ['A', 'a'],
    ['B', 'b'],
  ].entries()) {
    await redis.select(database);
    const [cursor, first] = await redis.scan(0, 'COUNT', 1);
    assert.deepEqual([...first, ...(await redis.scan(cursor))[1]], keys);
    assert.deepEqual(
      await redis.eval(`local keys = redis.call('keys', '*') redis.call('flushdb') return keys`, 0),
      keys,
    );
    assert.equal(await redis.dbsize(), 0);
  }
  await redis.eval(`redis.call('flushall')`, 0);
  assert.equal(await send(port, 'select 2; dbsize'), '+OK :0');
});

redisTest('the pages of a collection move with it, and the stored key must fit the size limit', async ({ redis }) => {
  const elements = Array.from({ length: 2_000 }, (_, i) => `element ${i}`);
  await redis.select(1);
  await redis.rpush('a', ...elements);
  await redis.move('a', 2);
  await redis.select(2);
  assert.deepEqual(await redis.lrange('a', 0, -1), elements);
  for (const key of ['', 'k'.repeat(4_090)])
    for (const write of [
      () => redis.set(key, 1),
      () => redis.incr(key),
      () => redis.rpush(key, ...elements),
      () => redis.copy('a', key),
    ])
      await assert.rejects(write, /^ReplyError: ERR /);
});

redisTest('notifications name the database and the command', async ({ port, redis }) => {
  await redis.psubscribe('__keyspace@*');
  const expected = ['1 rpush', '1 lpop', '1 del', '1 hset', '1 move_from', '0 move_to'];
  const messages = collectMessages(redis, expected.length);
  await send(port, 'select 1; rpush a x; lpop a; hset a f v; move a 0');
  assert.deepEqual(
    await messages,
    expected.map((event) => `__keyspace@${event.replace(' ', '__:a ')}`),
  );
});

const PREFIX = '__redis_db:1:';
const permits = (permission: Permission): boolean =>
  'keys' in permission && toByteString(permission.keys.first).startsWith(PREFIX);
const aclScope = { read: [Buffer.from(PREFIX)], write: [Buffer.from(PREFIX)] };
const access: AccessPolicy = () => ({ name: 'Ada', permits, aclScope });

redisTest(
  'rights apply to the stored key',
  async ({ port }) => {
    assert.doesNotMatch(
      await send(port, 'select 1; set a 1; watch a; dbsize; flushdb; subscribe __keyspace@1__:a'),
      /-/,
    );
    for (const lines of [
      'select 2; get a',
      'select 0; blpop a 0',
      'move a 0',
      'copy a b db 1 db 2',
      'flushall',
      'multi; select 2; incr a',
      'subscribe __keyspace@2__:a',
      `eval "redis.call('select', 2) redis.call('get', 'a')" 1 a`,
    ])
      assert.match(await send(port, `select 1; ${lines}`), /-NOPERM/, lines);
  },
  { environment: { access } },
);
