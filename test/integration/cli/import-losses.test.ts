// Tests the tables "What is copied" of docs/how-to/operate/import-export.md against real servers: an import copies each
// item, or fails until the user accepts its loss. An item is skipped if the server lacks its commands.
//
// Needs: eraft-redis8, etcd, redis-server, valkey-server
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { Redis } from 'ioredis';
import { LIMITS } from '../../../ts/base/limits.js';
import { EXIT } from '../../../ts/cli/exit.js';
import type { LossKind } from '../../../ts/cli/transfer/losses.js';
import { Losses } from '../../../ts/cli/transfer/losses.js';
import { resolveSourceServer } from '../../../ts/cli/transfer/source-server.js';
import { RedisSource } from '../../../ts/redis/cli/import-source.js';
import { eventually } from '../../support/eventually.js';
import { startRedis, startRedisProgram, startServer } from '../../support/other-servers.js';
import { freePort } from '../../support/ports.js';
import { BINARY, type TransferFixture, transferTest } from './transfer.js';

type Word = string | number | Buffer;
/** A string is split at its spaces. */
type Command = string | Word[];
/**
 * How an import treats an item. 'skipped' needs `--skip-unsupported`, a `LossKind` needs `--accept-loss`, and 'refused'
 * fails even with `--skip-unsupported`.
 */
type Outcome = 'copied' | 'skipped' | 'refused' | LossKind;

interface RedisItem {
  readonly outcome: Outcome;
  readonly write: Command[];
  /** These commands must have the same replies in the source and in the copy. */
  readonly read?: Command[];
}

const TOO_LARGE = Buffer.alloc(LIMITS.valueBytesMax + 100_000, 'x');
const LONG_NAME = 'k'.repeat(LIMITS.keyBytesMax + 1);
const I64_MAX = `${2n ** 63n - 1n}`;
const MANY = Array.from({ length: 3_000 }, (_, i) => `${i}`);
const PENDING = ['xadd k 1-1 f v', 'xadd k 2-1 f v f w', 'xgroup create k g 0', 'xreadgroup group g c streams k >'];
const XRANGE = 'xrange k - +';
const script = (body: string): Word[] => ['eval', body, 1, 'k'];
/** Returns the owner and the number of deliveries of each pending entry, without its idle time. */
const DELIVERIES = script(
  "local all = redis.call('xpending', KEYS[1], 'g', '-', '+', 9) for _, p in ipairs(all) do p[3] = 0; p[4] = tostring(p[4]) end return all",
);
const TTL_HOURS = script("return math.ceil(redis.call('pttl', KEYS[1]) / 3600000)");

const copied = (write: Command[], ...read: Command[]): RedisItem => ({ outcome: 'copied', write, read });
const skipped = (...write: Command[]): RedisItem => ({ outcome: 'skipped', write });
const lost = (outcome: LossKind, write: Command[], ...read: Command[]): RedisItem => ({ outcome, write, read });

const REDIS_ITEMS: Record<string, RedisItem> = {
  'a binary string': copied([['set', BINARY, BINARY]], ['get', BINARY]),
  'an empty string with a TTL': copied([['set', 'k', '', 'ex', 7_200]], 'get k', TTL_HOURS),
  'the largest string': copied([`setrange k ${LIMITS.valueBytesMax - 1} x`], 'get k'),
  'a bitmap': copied(['setbit k 70000 1'], 'bitpos k 1', 'get k'),
  'a sparse HyperLogLog': copied(['pfadd k a b c'], 'get k', 'pfcount k'),
  'a dense HyperLogLog': copied([['pfadd', 'k', ...MANY]], 'get k', 'pfcount k'),
  'a hash with a TTL': copied(
    [['hset', 'k', ...MANY, '', BINARY], 'expire k 7200'],
    'hlen k',
    ['hget', 'k', ''],
    TTL_HOURS,
  ),
  'a list': copied([['rpush', 'k', '', BINARY, ...MANY]], 'lrange k 0 -1'),
  'a set': copied([['sadd', 'k', BINARY, ...MANY]], 'scard k', ['sismember', 'k', BINARY]),
  'a sorted set': copied(
    ['zadd k -inf a inf b 0.1 c 5e-324 d'],
    'zrange k 0 -1',
    'zcount k 0.1 0.1',
    'zcount k (0 inf',
  ),
  'a geospatial index': copied(['geoadd k 13.4 52.5 a'], 'zscore k a'),
  'a stream with pending entries': copied(
    [...PENDING, 'xgroup createconsumer k g idle'],
    XRANGE,
    DELIVERIES,
    'xinfo groups k',
  ),
  'a pending entry that is deleted': copied([...PENDING, 'xdel k 2-1'], XRANGE, DELIVERIES, 'xinfo groups k'),
  'an empty stream': copied(['xadd k maxlen 0 5-5 f v'], 'type k', 'xadd k 5-* f v'),
  'the largest stream counter': copied(['xadd k 1-1 f v', `xsetid k 1-1 entriesadded ${I64_MAX}`], XRANGE),
  'an array': skipped('arset k 0 v'),
  'the type of a module': skipped('vadd k values 2 1 1 e'),
  'an empty key': skipped(['set', '', 'v']),
  'a long key': skipped(['sadd', LONG_NAME, 'm']),
  'a key that its database prefix makes too long': skipped('select 1', ['set', LONG_NAME.slice(1), 'v']),
  'a key of another database': skipped('set __redis_db:3:k v'),
  'a reserved key': skipped('set __redis_db:k v'),
  'database 16': skipped('select 16', 'set k v'),
  'a large string': skipped(['set', 'k', TOO_LARGE]),
  'a large element': skipped(['rpush', 'k', ...MANY, TOO_LARGE]),
  'a long group name': { outcome: 'refused', write: [`xgroup create k ${LONG_NAME} 0 mkstream`] },
  'the TTL of a field': lost('field-ttls', [['hset', 'k', ...MANY], 'hexpire k 7200 fields 1 2998'], 'hlen k'),
  'an idempotent producer': lost(
    'stream-deduplication',
    ['xadd k 1-1 f v', 'xcfgset k idmp-maxsize 100', 'xadd k idmp p i * f v'],
    XRANGE,
  ),
  'deduplication settings': lost('stream-deduplication', ['xadd k 1-1 f v', 'xcfgset k idmp-duration 5'], XRANGE),
  'a released entry': lost(
    'released-entries',
    [...PENDING, 'xnack k g fail ids 1 1-1'],
    DELIVERIES,
    'xclaim k g d 60000 1-1',
  ),
  'an entry that is released as fatal': lost('released-entries', [...PENDING, 'xnack k g fatal ids 1 1-1'], DELIVERIES),
  'a function': lost('functions', [['function', 'load', "#!lua name=l\nredis.register_function('f', function() end)"]]),
  'a user': lost('users', ['acl setuser ada']),
  'users that cannot be listed': lost('users', ['acl setuser default -acl']),
  'a disconnected replica': lost('replica-lag', ['set k v', 'replicaof 127.0.0.1 1'], 'get k'),
};

/** Imports from `url`, and asserts that only the option for `outcome` lets the import succeed. */
async function assertOutcome({ run, dump }: TransferFixture, url: string, outcome: Outcome): Promise<void> {
  const importWith = (...options: string[]) => run(['import', url, '--overwrite', '--json', ...options]);
  if (outcome !== 'copied') {
    const other = outcome === 'skipped' ? ['--accept-loss', 'users'] : ['--skip-unsupported'];
    const { code, stderr } = await importWith(...other);
    assert.equal(code, EXIT.failure, stderr);
    if (outcome === 'refused') return;
    assert.match(stderr, /ERAFT_BAD_REQUEST/);
  }
  const options = { copied: [], skipped: ['--skip-unsupported'] }[outcome as string] ?? ['--accept-loss', outcome];
  const { code, stdout, stderr } = await importWith(...options);
  assert.equal(code, EXIT.ok, stderr);
  const { skipped, lost = [] } = JSON.parse(stdout);
  assert.deepEqual([skipped, lost], [outcome === 'skipped' ? 1 : 0, options.slice(1)]);
  if (outcome === 'skipped') assert.deepEqual(await dump(), []);
}

function call(redis: Redis, command: Command): Promise<unknown> {
  const [name, ...args] = typeof command === 'string' ? command.split(' ') : command;
  return redis.callBuffer(name as string, args);
}

for (const program of ['redis-server', 'eraft-redis8', 'valkey-server']) {
  for (const [name, { outcome, write, read = [] }] of Object.entries(REDIS_ITEMS))
    transferTest(`${program}: ${name} has the outcome ${outcome}`, async (fixture) => {
      await using source = await startRedisProgram(program, fixture.dir, ['--databases', '17']);
      try {
        for (const command of write) await call(source.client, command);
      } catch (error) {
        if (program === 'eraft-redis8' || !/unknown command/.test(`${error}`)) throw error;
        return fixture.skip('the server lacks a command');
      }
      await assertOutcome(fixture, source.url, outcome);
      const copy = new Redis(fixture.redisAddress);
      try {
        for (const command of read) assert.deepEqual(await call(copy, command), await call(source.client, command));
      } finally {
        copy.disconnect();
      }
    });

  transferTest(`${program}: a search index is a loss`, async (fixture) => {
    // The servers lack the search module. TIME stands in for its command, because it also returns a list of strings.
    await using source = await startRedisProgram(program, fixture.dir, ['--rename-command', 'time', 'FT._LIST']);
    await assertOutcome(fixture, source.url, 'search-indexes');
  });

  transferTest(`${program}: a node of a cluster is refused`, async ({ dir, run }) => {
    const args = ['--cluster-enabled', 'yes', '--cluster-port', `${await freePort()}`];
    await using source = await startRedisProgram(program, dir, args);
    assert.equal((await run(['import', source.url, '--skip-unsupported'])).code, EXIT.usage);
  });

  transferTest(`${program}: a write during the import is a loss, but an expiry or a save is not`, async ({ dir }) => {
    await using source = await startRedisProgram(program, dir, []);
    let lastPosition: string | undefined;
    async function readWhile(change: () => Promise<unknown>, resume?: string): Promise<void> {
      const server = resolveSourceServer(`${source.url}/0`, {}, {}, 60_000);
      const reader = new RedisSource(server, { range: { prefix: Buffer.alloc(0) }, resume }, new Losses({}, () => {}));
      try {
        for await (const { position } of reader.read()) {
          lastPosition = position ?? lastPosition;
          if (position !== undefined) await change();
        }
      } finally {
        reader.close();
      }
    }
    await source.client.set('expiring', 'v', 'PX', 200);
    await readWhile(() => eventually(async () => assert.equal(await source.client.exists('expiring'), 0)));
    await readWhile(() => source.client.save());
    const [write, save] = [() => source.client.set('k', 'v'), () => source.client.save()];
    // Resuming succeeds here. It fails below, once the source has been written to.
    await readWhile(save, lastPosition);
    await assert.rejects(
      readWhile(() => write().then(save)),
      { code: 'ERAFT_CONFLICT' },
    );
    await assert.rejects(readWhile(save, lastPosition), { code: 'ERAFT_CONFLICT' });
    await assert.rejects(readWhile(write), { code: 'ERAFT_CONFLICT' });
  });
}

const put = (key: string | Buffer, value: string | Buffer, lease = 0) =>
  [
    'kv/put',
    { key: Buffer.from(key).toString('base64'), value: Buffer.from(value).toString('base64'), lease },
  ] as const;
const GRANT = ['lease/grant', { ID: 7, TTL: 7_200 }] as const;

/** Each item has its outcome, the TTL in hours of each key in the copy, and the requests that create it. */
const ETCD_ITEMS: Record<string, [Outcome, number[], ...(readonly [path: string, body: object])[]]> = {
  'binary and empty values': ['copied', [0, 0], put(Buffer.of(0), BINARY), put(Buffer.of(0xff), '')],
  'a key with earlier values': ['copied', [0], put('k', 'old'), put('k', 'new')],
  'a lease without keys': ['copied', [], GRANT],
  'a long key': ['skipped', [], put(LONG_NAME, 'v')],
  'a large value': ['skipped', [], put('k', TOO_LARGE)],
  'a key with a lease': ['leases', [2], GRANT, put('k', 'v', 7)],
  'a shared lease': ['leases', [2, 2], GRANT, put('a', 'v', 7), put('b', 'v', 7)],
  'a user': ['users', [], ['auth/user/add', { name: 'ada', password: 'p' }]],
  'a role': ['users', [], ['auth/role/add', { name: 'reader' }]],
};

async function startEtcd(dir: string, ...args: string[]) {
  const port = await freePort();
  const http = `http://127.0.0.1:${port}`;
  args.push(`--listen-client-urls=${http}`, `--advertise-client-urls=${http}`, '--bcrypt-cost=4');
  args.push(
    `--listen-peer-urls=http://127.0.0.1:${await freePort()}`,
    '--heartbeat-interval=20',
    '--election-timeout=100',
  );
  const stop = await startServer('etcd', args, dir, port);
  async function post(path: string, body: object): Promise<void> {
    const response = await fetch(`${http}/v3/${path}`, { method: 'POST', body: JSON.stringify(body) });
    assert.equal(response.status, 200, await response.text());
  }
  return { url: `etcd://127.0.0.1:${port}`, http, post, [Symbol.asyncDispose]: stop };
}

for (const [name, [outcome, ttlHours, ...requests]] of Object.entries(ETCD_ITEMS))
  transferTest(`etcd: ${name} has the outcome ${outcome}`, async (fixture) => {
    await using etcd = await startEtcd(fixture.dir);
    for (const request of requests) await etcd.post(...request);
    await assertOutcome(fixture, etcd.url, outcome);
    assert.deepEqual(
      (await fixture.dump()).map((entry) => entry.ttlHours),
      ttlHours,
    );
  });

transferTest('etcd: users that cannot be listed are a loss', async (fixture) => {
  await using etcd = await startEtcd(fixture.dir);
  for (const name of ['root', 'ada']) {
    await etcd.post('auth/user/add', { name, password: 'p' });
    await etcd.post('auth/role/add', { name });
    await etcd.post('auth/user/grant', { user: name, role: name });
  }
  // The range from a zero byte to a zero byte means all keys, and the default permission is to read.
  await etcd.post('auth/role/grant', { name: 'ada', perm: { key: 'AA==', range_end: 'AA==' } });
  await etcd.post('auth/enable', {});
  await assertOutcome(fixture, etcd.url.replace('//', '//ada:p@'), 'users');
});

transferTest('etcd: a key of the v2 API is a loss', async (fixture) => {
  if (!/Version: 3\.[45]\./.test(execFileSync('etcd', ['--version'], { encoding: 'utf8' })))
    return fixture.skip('the server lacks the v2 API');
  await using etcd = await startEtcd(fixture.dir, '--enable-v2');
  await assertOutcome(fixture, etcd.url, 'copied');
  await fetch(`${etcd.http}/v2/keys/k?value=v`, { method: 'PUT' });
  await assertOutcome(fixture, etcd.url, 'v2-keys');
});

transferTest('an import into a range that has keys needs --overwrite', async ({ dir, run, store }) => {
  await using redis = await startRedis(dir);
  await using etcd = await startEtcd(dir);
  await redis.client.pipeline().set('p/k', 'new').select(3).set('p/k', 'new').exec();
  await etcd.post(...put('p/k', 'new'));
  const kv = store.as('utf8', 'utf8');
  const [inDatabase0, inDatabase3] = ['p/k', '__redis_db:3:p/k'];
  const cases: [existing: string, source: string[], code: number][] = [
    [inDatabase0, ['-'], EXIT.usage],
    [inDatabase0, [etcd.url], EXIT.usage],
    [inDatabase0, [redis.url], EXIT.usage],
    [inDatabase3, [redis.url, '--prefix', 'p/'], EXIT.usage],
    [inDatabase3, [`${redis.url}/3`], EXIT.usage],
    [inDatabase3, [`${redis.url}/0`], EXIT.ok],
    [inDatabase0, [`${redis.url}/3`], EXIT.ok],
    ['other', ['-', '--prefix', 'p/'], EXIT.ok],
  ];
  for (const [existing, source, code] of cases) {
    await kv.deleteRange({ gte: '' });
    await kv.put(existing, 'old');
    const importWith = (...options: string[]) => run(['import', ...source, ...options], '{"key":"p/k","value":"new"}');
    assert.deepEqual([(await importWith()).code, await kv.get(existing)], [code, 'old'], `${source}`);
    if (code === EXIT.usage)
      assert.deepEqual([(await importWith('--overwrite')).code, await kv.get(existing)], [EXIT.ok, 'new']);
  }
});

transferTest('an export keeps bytes that are almost text, in every place where they can be', async (fixture) => {
  const { store, run } = fixture;
  const samples = ['efbbbf61', 'eda080', 'c080', 'efbfbd', 'f4908080', 'e282', '00', '200d0a', 'e280a8'];
  const reads: Word[][] = [];
  for (const word of samples.map((hex) => Buffer.from(hex, 'hex'))) {
    const [hash, list, set, zset, stream] = [...'hlszx'].map((type) => Buffer.concat([word, Buffer.from(type)])) as [
      Buffer,
      Buffer,
      Buffer,
      Buffer,
      Buffer,
    ];
    const writes = [
      ['set', word, word],
      ['hset', hash, word, word],
      ['rpush', list, word],
      ['sadd', set, word],
      ['zadd', zset, 0.1, word],
      ['xadd', stream, '1-1', word, word],
      ['xgroup', 'create', stream, word, 0],
      ['xreadgroup', 'group', word, word, 'streams', stream, '>'],
    ];
    for (const words of writes) await store.redis(words);
    reads.push(['get', word], ['hgetall', hash], ['lrange', list, 0, -1], ['smembers', set]);
    reads.push(['zrange', zset, 0, -1, 'withscores'], ['xrange', stream, '-', '+'], ['xpending', stream, word]);
  }
  const readAll = () => Promise.all(reads.map((words) => store.redis(words, { bytes: true })));
  const [expected, { stdout }] = [await readAll(), await run(['export'])];
  await store.redis('eval', "redis.call('flushall')", 0);
  assert.equal((await run(['import', '-'], stdout)).code, EXIT.ok);
  assert.deepEqual(await readAll(), expected);
});

transferTest('an import from the Redis listener of eraft reports no loss', async (fixture) => {
  await fixture.store.redis('hset', 'k', 'f', 'v');
  await assertOutcome(fixture, `redis://${fixture.redisAddress}`, 'copied');
});

transferTest('an unknown kind of loss is refused', async ({ run }) => {
  assert.equal((await run(['import', 'redis://127.0.0.1:1', '--accept-loss', 'users,all'])).code, EXIT.usage);
});
