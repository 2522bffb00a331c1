// Tests the replies and the ordering of Redis commands, also after the store is split into several shards. The
// directory suite/ runs Redis's own tests, which cover many more cases.
//
// In each test, `redis` is a Redis client, and `store` is eraft's own API for the same data. `assertGolden` and
// `goldenReply` compare a reply with the text stored under a label in a golden file.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LIMITS, MiB } from '../../../ts/base/limits.js';
import { DECLARED_KEYS_MAX } from '../../../ts/redis/client/request.js';
import { SCRIPT_BYTES_MAX } from '../../../ts/redis/client/scripts.js';
import { LruCache } from '../../../ts/redis/listener/lru-cache.js';
import { PUBLIC_REDIS_COMMANDS } from '../../../ts/redis/proto/commands.js';
import { eventually } from '../../support/eventually.js';
import { goldenFile } from '../../support/golden.js';
import { goldenReplies } from '../../support/messages.js';
import { collectMessages, redisTest, sendInlineCommands } from '../../support/redis.js';

const assertGolden = goldenFile(import.meta.url);
const goldenReply = goldenReplies(assertGolden);

/** Each case has commands separated by semicolons, and their RESP replies with each CRLF replaced by a space. */
const EXPECTED_REPLIES = [
  ['set a 1 nx; set a 2 nx; set a 3 xx get; set b 1 xx; get a', '+OK $-1 $1 1 $-1 $1 3'],
  ['set a 1; set a 2 ifeq 0; set a 2 ifeq 1; delex a ifeq 1; delex a ifeq 2; exists a', '+OK $-1 +OK :0 :1 :0'],
  ['set a 1 ex 99; set a 2 keepttl; incr a; persist a; ttl a; ttl b', '+OK +OK :3 :1 :-1 :-2'],
  ['setex a 99 1; set a 2; ttl a; set a 3 pxat 1; type a', '+OK +OK :-1 +OK +none'],
  ['set a 1; expire a 99 xx; expire a 99 nx; expire a 50 gt; expire a 0; get a', '+OK :0 :1 :0 :1 $-1'],
  ['set a 1 nx xx; set a 1 ex 0', "-ERR syntax error -ERR invalid expire time in 'set' command"],
  ['set a 1 nx nx ex 1 ex 99; set a 2 ifne 0 ifne 1; set a 3 ifne 0 keepttl get; persist a', '+OK $-1 $1 1 :1'],
  [
    'set a 1 ex 1 px 1; set a 1 keepttl ex 1; set a 1 ifeq; set a 1 ifeq 1 ifne 1',
    Array(4).fill('-ERR syntax error').join(' '),
  ],
  ['incrby a 9223372036854775807; incr a', ':9223372036854775807 -ERR increment or decrement would overflow'],
  ['incrbyfloat a 0.1; incrbyfloat a 0.2', '$3 0.1 $3 0.3'],
  ['mset a 1 b 2; msetnx b 3 c 3; mget a c b; del a a b c', '+OK :0 *3 $1 1 $-1 $1 2 :2'],
  ['append a xyz; setrange a 1 Y; getrange a -2 -1; rename a b; copy b c; getdel c', ':3 :3 $2 Yz +OK :1 $3 xYz'],
  [
    'multi; set a x; incr a; ping; keys *; exec',
    `+OK${' +QUEUED'.repeat(4)} *4 +OK -ERR value is not an integer or out of range +PONG *1 $1 a`,
  ],
  [
    'multi; set a 1; nope a; exec; get a',
    "+OK +QUEUED -ERR unknown command 'nope', with args beginning with: 'a'  -EXECABORT Transaction discarded because of previous errors. $-1",
  ],
  ['select 0; select 16; echo "a\\x41 b"; quit; ping', '+OK -ERR DB index is out of range $4 aA b +OK'],
] as const;

redisTest('commands return the same replies as Redis', async ({ port, store, redis, metrics }) => {
  for (const [lines, replies] of EXPECTED_REPLIES)
    assert.equal(await sendInlineCommands(port, 'flushall', ...lines.split('; ')), `+OK ${replies}`, lines);
  // Unlike Redis, eraft rejects the empty key. The whole MSET fails.
  const emptyKey = await sendInlineCommands(port, 'flushall', 'mset a 1 "" 2', 'get ""', 'dbsize');
  assert.match(emptyKey, /^\+OK -ERR .* \$-1 :0$/);
  assertGolden('empty key', emptyKey);
  assert.match(
    // RESP3: `%` is a map, `_` is null and `>` is a push message. Commands still work after SUBSCRIBE.
    await sendInlineCommands(port, 'hello 3', 'get a', 'getdel a', 'subscribe c', 'get a'),
    /^%7 .* _ _ >3 \$9 subscribe \$1 c :1 _$/,
  );
  // A counter that was created through eraft's API is visible to Redis clients, and INCR keeps its TTL.
  await store.increment('n', 5, { ttlMs: 1e6 });
  assert.equal(await redis.incr('n'), 6);
  assert.ok((await redis.pttl('n')) > 0);
  // The number of error replies that the commands above have caused.
  await eventually(async () => assert.match(await metrics(), /^eraft_redis_errors_total\S* 11$/m));
});

/** Returns a command's name, followed by dummy arguments up to `count` words. */
function dummyWords(name: string, count: number): string[] {
  const names = name.split('|');
  return Array.from({ length: count }, (_, i) => names[i] ?? '1');
}

redisTest(
  'the listener and scripts accept and reject each command as its row of the table says',
  async ({ redis, port }) => {
    const outcomeIn = async (command: 'eval' | 'eval_ro', words: string[]): Promise<string> => {
      const script = "local reply = redis.pcall(unpack(ARGV)) return type(reply) == 'table' and reply.err or ''";
      const error = String(await redis.call(command, script, 0, ...words));
      // These errors share the code ERR, as in Redis.
      return /Unknown Redis command|Wrong number of args|read-only scripts/.exec(error)?.[0] ?? 'executed';
    };
    for (const { name, arity, isAllowedInScripts, isReadOnly } of PUBLIC_REDIS_COMMANDS) {
      const words = dummyWords(name, Math.abs(arity));
      const expected = isAllowedInScripts ? 'executed' : 'Unknown Redis command';
      assert.equal(await outcomeIn('eval', words), expected, name);
      assert.equal(
        await outcomeIn('eval_ro', words),
        isAllowedInScripts && !isReadOnly ? 'read-only scripts' : expected,
        name,
      );
      const wrongCounts = arity < 0 ? [-arity - 1] : [arity - 1, arity + 1];
      for (const count of wrongCounts.filter((count) => count >= name.split('|').length)) {
        const wrongWords = dummyWords(name, count);
        assert.match(await sendInlineCommands(port, wrongWords.join(' ')), /^-ERR wrong number of arguments/, name);
        if (isAllowedInScripts) assert.equal(await outcomeIn('eval', wrongWords), 'Wrong number of args', name);
      }
    }
  },
);

redisTest(
  'internal commands are unknown to the listener, to scripts and to the native client',
  async ({ redis, store }) => {
    for (const name of ['xlastid', 'watchstamp']) {
      await assert.rejects(redis.call(name, 'k'), /^ReplyError: ERR /);
      await assert.rejects(redis.eval('return redis.call(ARGV[1], "k")', 0, name), /^ReplyError: ERR /);
      await assert.rejects(store.redis(name, 'k'), { code: 'ERAFT_REDIS' });
    }
  },
);

redisTest('a limit that Redis does not have aborts the whole transaction or script', async ({ redis }) => {
  const [large, longKey] = [Buffer.alloc(LIMITS.valueBytesMax + 1), 'k'.repeat(LIMITS.keyBytesMax + 1)];
  await redis.set('full', large.subarray(1));
  const commands = [
    ['set', 'b', large],
    ['mset', 'b', large],
    ['append', 'full', 'x'],
    ['setrange', 'b', LIMITS.valueBytesMax, 'x'],
    ['publish', 'c', large],
    ['publish', longKey, 'x'],
    ['set', longKey, 'x'],
    ['incr', ''],
    ['rename', 'full', longKey],
  ];
  const script = `redis.call('set', 'a', 1) redis.pcall(unpack(ARGV))`;
  for (const command of commands) {
    await assert.rejects(redis.multi([['set', 'a', 1], command]).exec(), /^ReplyError: ERR /);
    await assert.rejects(redis.eval(script, 0, ...command), /^ReplyError: ERR /);
  }
  await assert.rejects(redis.eval(script, 0, 'select', 16), /^ReplyError: ERR /);
  const largeScript = ' '.repeat(SCRIPT_BYTES_MAX + 1);
  await assert.rejects(redis.multi().set('a', 1).eval(largeScript, 0).exec(), /^ReplyError: ERR /);
  for (const script of [
    `return pcall(cjson.decode, '${'['.repeat(200)}${']'.repeat(200)}')`,
    'local t = {} for i = 1, 200 do t = {t} end return pcall(cjson.encode, t)',
  ])
    await assert.rejects(redis.multi().set('a', 1).eval(script, 0).exec(), /^ReplyError: ERR /);
  assert.deepEqual(await redis.keys('*'), ['full']);
});

redisTest('a connection whose SELECT has failed cannot use keys until another succeeds', async ({ port, redis }) => {
  await redis.set('a', '1');
  const firstWords = async (lines: string): Promise<unknown> =>
    (await sendInlineCommands(port, ...lines.split('; '))).match(/(?<=^| )[-+:$]\w+/g)?.join(' ');
  assert.equal(
    await firstWords('select 16; flushdb; get a; eval "return 1" 0; publish c m; ping; select 0; exists a'),
    '-ERR -ERR -ERR -ERR :0 +PONG +OK :1',
  );
  assert.equal(await firstWords('multi; flushdb; select 16; exec; del a'), '+OK +QUEUED -ERR -EXECABORT -ERR');
  assert.equal(await firstWords('select 16; reset; exists a'), '-ERR +RESET :1');
});

redisTest('a SCAN cursor that this node does not know is an error', async ({ redis }) => {
  await redis.mset('a', 1, 'b', 2);
  const [cursor] = await redis.scan(0, 'COUNT', 1);
  assert.deepEqual(await redis.scan(cursor), ['0', ['b']]);
  await assert.rejects(redis.scan(Number(cursor) + 1), /^ReplyError: ERR invalid cursor/);
});

test("one user's cursors and scripts do not evict those of another user", () => {
  const [cache, value] = [new LruCache(MiB), Buffer.alloc(1_000)];
  cache.add('first', value, 'ada');
  for (let i = 0; i < 5_000; i++) cache.add(`${i}`, value, 'eve');
  assert.deepEqual(
    ['first', '0', '4999'].map((name) => cache.get(name) !== undefined),
    [true, false, true],
  );
});

redisTest('SENTINEL MASTERS reports the name mymaster by default', async ({ port }) => {
  assert.match(await sendInlineCommands(port, 'sentinel masters'), / name \$8 mymaster /);
});

redisTest('pipelined commands take effect in order', async ({ redis }) => {
  const [pipeline, expected] = [redis.pipeline(), [] as unknown[]];
  for (let i = 1; i <= 2_000; i++) {
    pipeline.incr('n').get('n');
    expected.push(i, `${i}`);
    if (i % 100 > 0) continue;
    pipeline.mget('n');
    expected.push([`${i}`]);
  }
  assert.deepEqual(
    (await pipeline.exec())?.map(([, reply]) => reply),
    expected,
  );
});

redisTest(
  'maximum-size values are returned even if they exceed one frame together, and larger ones are rejected',
  async ({ redis }) => {
    // Nine values of 1 MiB do not fit in one frame of eraft's internal protocol.
    const [large, keys] = ['x'.repeat(MiB), Array<string>(9).fill('a')];
    const [, values] = await Promise.all([
      redis.set('a', large, 'EX', 999),
      Promise.all(keys.map((key) => redis.get(key))),
      redis.incr('n'),
    ]);
    assert.ok([...values, ...(await redis.mget(keys))].every((value) => value === large));
    await assert.rejects(redis.set('a', `${large}x`), goldenReply('value too large', 'ERR'));
    await assert.rejects(redis.set('a', large.repeat(9)), goldenReply('request too large', 'ERR'));
    assert.equal(await redis.strlen('a'), MiB);
  },
);

redisTest('EXEC runs only if no watched key has changed', async ({ redis, newClient }) => {
  const other = newClient();
  const execSucceeds = async (interleaved: () => Promise<unknown>): Promise<boolean> => {
    await redis.watch('k');
    await interleaved();
    return (await redis.multi().incr('n').exec()) !== null;
  };
  assert.equal(await execSucceeds(() => other.set('k', 1)), false);
  assert.equal(await execSucceeds(() => other.set('k', 1)), false);
  assert.equal(await execSucceeds(() => redis.get('k')), true);
  const readTransientTtl = async () => [await other.expire('k', 99), await redis.ttl('k'), await other.persist('k')];
  assert.equal(await execSucceeds(readTransientTtl), false);
  assert.equal(await execSucceeds(() => other.expire('k', 99)), false);
  assert.equal(await execSucceeds(() => other.del('k')), false);
  assert.equal(
    await execSucceeds(async () => [await other.set('k', 1), await redis.get('k'), await other.del('k')]),
    false,
  );
  assert.equal(await redis.get('n'), '1');
});

redisTest(
  'keyspace notifications report expiry, and writes through any protocol',
  async ({ redis, newClient, store }) => {
    const subscriber = newClient();
    await subscriber.psubscribe('__keyspace@0__:*');
    const events = collectMessages(subscriber, 8);
    await store.put('a', '1');
    await redis.pipeline().incr('a').rename('a', 'b').del('b').del('b').set('c', 1, 'PX', 1).exec();
    const expected = 'a set,a incrby,a rename_from,b rename_to,b del,c set,c expire,c expired';
    assert.equal((await events).join().replaceAll('__keyspace@0__:', ''), expected);
    // 'Kg' selects only generic commands, such as DEL, so SET is no longer reported.
    await redis.config('SET', 'notify-keyspace-events', 'Kg');
    const laterEvents = collectMessages(subscriber, 1);
    await redis.pipeline().set('d', 1).del('d').exec();
    assert.deepEqual(await laterEvents, ['__keyspace@0__:d del']);
  },
);

redisTest(
  'commands, transactions and scripts work across shards after a split',
  async ({ redis, newClient, store }) => {
    const keys = [...'abcdefghijklmnopqrstuvwxyz'];
    const subscriber = newClient();
    await subscriber.subscribe('news');
    await redis.mset(keys.flatMap((key) => [key, key]));
    await store.cluster.split('m');
    assert.deepEqual(await redis.mget(keys), keys);
    assert.equal(await redis.exists(keys), 26);
    assert.deepEqual(await redis.keys('[k-n]'), [...'klmn']);
    assert.deepEqual((await redis.scanStream({ count: 5 }).toArray()).flat(), keys);
    await redis.mset('a', 1, 'z', 1);
    assert.deepEqual(await redis.multi().incr('a').get('b').incr('z').exec(), [
      [null, 2],
      [null, 'b'],
      [null, 2],
    ]);
    await redis.eval("redis.call('incr', 'a') redis.pcall('incr', 'z')", 0);
    assert.deepEqual(await redis.mget('a', 'z'), ['3', '3']);
    // The keys 'id' and 'job…' are in the first shard, and 'state…' is in the second.
    const scriptWithComputedKeys =
      "local i = redis.call('incr', 'id') redis.call('set', 'job' .. i, 1) redis.call('set', 'state' .. i, 1)";
    await Promise.all(
      [redis, newClient()].flatMap((client) => Array.from({ length: 5 }, () => client.eval(scriptWithComputedKeys, 0))),
    );
    assert.equal(await redis.eval("return #redis.call('keys', 'state*')", 0), 10);
    await redis.pipeline().eval("redis.call('set', KEYS[1], redis.call('get', 'z'))", 1, 'c').set('c', 'last').exec();
    assert.equal(await redis.get('c'), 'last');
    await redis.expire('b', 1_000);
    for (const isChanged of [false, true]) {
      await redis.watch('b');
      if (isChanged) await newClient().expire('b', 2_000);
      assert.equal((await redis.multi().incr('z').exec()) === null, isChanged);
    }
    await redis.rename('b', 'y');
    assert.deepEqual([await redis.mget('b', 'y'), Math.round((await redis.ttl('y')) / 1_000)], [[null, 'b'], 2]);
    const messages = collectMessages(subscriber, 2);
    await redis.multi().set('a', 1).set('z', 1).publish('news', '1').exec();
    await redis.publish('news', '2');
    assert.deepEqual((await messages).sort(), ['news 1', 'news 2']);
    await store.cluster.split('t');
    assert.equal(await redis.del('a', 'n', 'z', 'zz'), 3);
    await redis.flushall();
    assert.equal(await redis.dbsize(), 0);
  },
);

redisTest('MGET and EXISTS read several shards atomically', async ({ redis, newClient, store }) => {
  await redis.set('a', 'token');
  await store.cluster.split('m');
  const mover = newClient();
  let isMoving = true;
  const move = async (): Promise<void> => {
    for (let i = 0; i < 40; i++) await (i % 2 === 0 ? mover.rename('a', 'z') : mover.rename('z', 'a'));
  };
  const moved = move().finally(() => {
    isMoving = false;
  });
  while (isMoving) {
    assert.equal((await redis.mget('a', 'z')).join(''), 'token');
    assert.equal(await redis.exists('a', 'z'), 1);
  }
  await moved;
});

redisTest('a retried cross-shard script sees the same TIME', async ({ redis, store }) => {
  await store.cluster.split('m');
  // The script is retried when it touches a key of another shard. If TIME changed, each retry would need new keys.
  const scriptWithTimeInKeys =
    "local t = table.concat(redis.call('time')) redis.call('set', 'a' .. t, 1) redis.call('set', 'z' .. t, 1)";
  await redis.eval(scriptWithTimeInKeys, 0);
  assert.equal(await redis.dbsize(), 2);
});

redisTest('a write with too many keys in several shards fails with CROSSSLOT', async ({ redis, store }) => {
  await store.cluster.split('m');
  await redis.mset('a', 1, 'z', 1); // The listener's client learns of the split from this write.
  const pairs = Array.from({ length: DECLARED_KEYS_MAX + 100 }, (_, i) => [`${'az'[i % 2]}${i}`, '']);
  await assert.rejects(redis.mset(pairs.flat()), goldenReply('too many keys in several shards', 'CROSSSLOT'));
});
