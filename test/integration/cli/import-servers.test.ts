// Tests `eraft import` against real Redis and etcd servers.
//
// Needs: etcd, redis-server
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { LIMITS } from '../../../ts/base/limits.js';
import { EXIT } from '../../../ts/cli/exit.js';
import { EtcdGateway } from '../../../ts/cli/transfer/etcd-gateway.js';
import { resolveSourceServer, sourceError } from '../../../ts/cli/transfer/source-server.js';
import { codecs } from '../../../ts/index.js';
import { textOf } from '../../../ts/redis/client/elements.js';
import { databasePrefix, storedKey } from '../../../ts/redis/proto/databases.js';
import { issueNodeCert, writePemFiles } from '../../support/certificates.js';
import { startRedis, startServer } from '../../support/other-servers.js';
import { freePort } from '../../support/ports.js';
import { describeCollections, fillCollections } from './sample-collections.js';
import { BINARY, positionIn, transferTest } from './transfer.js';

const PASSWORD = 'hunter2/@';
const CREDENTIALS = `root:${encodeURIComponent(PASSWORD)}`;
const ACCEPT_LOSSES = ['--accept-loss', 'users,leases'];
const TOO_LARGE = Buffer.alloc(LIMITS.valueBytesMax + 1);
const TOO_LARGE_ELEMENT = Buffer.alloc(2 * LIMITS.valueBytesMax);
const base64 = (bytes: string | Buffer): string => Buffer.from(bytes).toString('base64');

/** Starts etcd with TLS. `source` holds the arguments with which to import from it. */
async function startEtcd(dir: string) {
  const pems = await writePemFiles(dir, await issueNodeCert(1));
  const port = await freePort();
  const address = `127.0.0.1:${port}`;
  const args = [
    ...[`--listen-client-urls=https://${address}`, `--advertise-client-urls=https://${address}`, '--bcrypt-cost=4'],
    ...[
      `--listen-peer-urls=http://127.0.0.1:${await freePort()}`,
      `--cert-file=${pems.cert}`,
      `--key-file=${pems.key}`,
    ],
  ];
  const stop = await startServer('etcd', args, dir, port);
  const gateway = new EtcdGateway(
    await resolveSourceServer(`etcds://${address}`, { sourceTlsCa: pems.ca }, {}, 60_000),
  );
  const put = (key: string | Buffer, value: string | Buffer, lease = '0') =>
    gateway.call<{ header: { revision: string } }>('kv/put', { key: base64(key), value: base64(value), lease });
  const source = (userInfo = '') => [`etcds://${userInfo}${address}`, '--source-tls-ca', pems.ca];
  return { gateway, put, source, [Symbol.asyncDispose]: stop };
}

function assertFailsWithoutPassword({ code, stderr }: { code: number; stderr: string }, expected: number): void {
  assert.equal(code, expected, stderr);
  assert.doesNotMatch(stderr, /hunter2|unexpected error/);
}

transferTest(
  'an import from Redis keeps bytes and TTLs, and selects a database and prefix',
  async ({ dir, run, dump }) => {
    await using redis = await startRedis(dir);
    const key = Buffer.concat([Buffer.from('*'), BINARY]);
    await redis.client
      .pipeline()
      .set('*0', '')
      .select(2)
      .set(key, BINARY, 'EX', 7_200)
      .mset('*e', '', 'other', 'x')
      .exec();
    assert.equal((await run(['import', `${redis.url}/99`])).code, EXIT.failure);
    assert.equal((await run(['import', `${redis.url}/2`, '--prefix', 'none'])).code, EXIT.ok);
    assert.equal((await run(['import', `${redis.url}/2`, '--prefix', '*'])).code, EXIT.ok);
    assert.deepEqual(await dump(), [
      { key: storedKey(2, key), value: BINARY, ttlHours: 2 },
      { key: storedKey(2, Buffer.from('*e')), value: Buffer.alloc(0), ttlHours: 0 },
    ]);
  },
);

transferTest('an import from Redis keeps every database under its own number', async ({ dir, run, store }) => {
  await using redis = await startRedis(dir);
  for (const database of [0, 3, 15])
    await redis.client.pipeline().select(database).set('string', database).rpush('list', database).exec();
  assert.equal((await run(['import', redis.url])).code, EXIT.ok);
  for (const database of [0, 3, 15]) {
    const [string, list] = [`${databasePrefix(database)}string`, `${databasePrefix(database)}list`];
    const values = [await store.redis('get', string), await store.redis('lpop', list)];
    assert.deepEqual(values.map(textOf), [`${database}`, `${database}`]);
  }
});

transferTest(
  'an unsupported Redis key fails the import, which resumes only on that server',
  async ({ dir, run, dump }) => {
    await using redis = await startRedis(dir);
    await redis.client.mset(Array.from({ length: 2_500 }, (_, i) => [`k${i}`, 'v']).flat());
    // Keys that SCAN returns last become unsupported, so that the import fails after its first page.
    const [hash = '', large = ''] = (await redis.client.scan(0, 'COUNT', 5_000))[1].slice(-2);
    await redis.client.pipeline().del(hash).hset(hash, 'a', TOO_LARGE_ELEMENT).set(large, TOO_LARGE).exec();
    const failed = await run(['import', redis.url]);
    assert.equal(failed.code, EXIT.failure);
    assert.match(failed.stderr, new RegExp(`"(${hash}|${large})".*more than`));

    const resume = ['--resume', positionIn(failed.stderr), '--skip-unsupported', '--json'];
    await using other = await startRedis(dir);
    assert.equal((await run(['import', other.url, ...resume])).code, EXIT.usage);
    const { keys, skipped } = JSON.parse((await run(['import', redis.url, ...resume])).stdout);
    assert.ok(keys < 1_500);
    assert.deepEqual([skipped, (await dump()).length], [2, 2_498]);
  },
);

transferTest(
  'an import from Redis copies collections, and leaves nothing of a skipped one',
  async ({ dir, run, store }) => {
    await using redis = await startRedis(dir);
    const call = (name: string, ...args: (string | number | Buffer)[]) => redis.client.call(name, args);
    await fillCollections(call);
    await call('rpush', 'skipped', 'first', TOO_LARGE_ELEMENT);
    const { stdout, stderr } = await run(['import', redis.url, '--skip-unsupported', '--json']);
    assert.deepEqual(JSON.parse(stdout || '0'), { keys: 7, skipped: 1 }, stderr);
    assert.deepEqual(await describeCollections(store.redis.bind(store)), await describeCollections(call));
    assert.equal(await store.has('skipped'), false);
  },
);

transferTest('an import from Redis uses TLS and a password, which no error shows', async ({ dir, run, store }) => {
  const { ca, cert, key } = await writePemFiles(dir, await issueNodeCert(1));
  const port = await freePort();
  await using redis = await startRedis(
    dir,
    '--tls-port',
    `${port}`,
    '--tls-cert-file',
    cert,
    '--tls-key-file',
    key,
    '--tls-ca-cert-file',
    ca,
  );
  await redis.client.set('a', 'v');
  await redis.client.call('ACL', 'SETUSER', 'root', 'on', `>${PASSWORD}`, '~*', '+@read', '+@transaction', '+info');
  await redis.client.config('SET', 'requirepass', PASSWORD);
  const tlsWithoutCa = ['--source-tls-cert', cert, '--source-tls-key', key];
  const tls = ['--source-tls-ca', ca, ...tlsWithoutCa];
  const url = (credentials: string) => `rediss://${credentials}@127.0.0.1:${port}`;
  assertFailsWithoutPassword(await run(['import', url('root:hunter2'), ...tls]), EXIT.failure);
  assertFailsWithoutPassword(await run(['import', url(CREDENTIALS), ...tlsWithoutCa]), EXIT.failure);
  assert.equal((await run(['import', url(CREDENTIALS), ...tls, ...ACCEPT_LOSSES])).code, EXIT.ok);
  assert.ok(await store.has('a'));
  writeFileSync(join(dir, 'password'), `${PASSWORD}\n`);
  const password = ['--source-password-file', join(dir, 'password')];
  assert.equal((await run(['import', redis.url, ...password, ...ACCEPT_LOSSES, '--overwrite'])).code, EXIT.ok);
});

transferTest('the error for an invalid or unreachable URL does not show its password', async ({ run }) => {
  for (const url of ['redis://u:hunter2/@h', 'redis:/u:hunter2@h', 'http://u:hunter2@h', 'etcd://u:hunter2%@h'])
    assertFailsWithoutPassword(await run(['import', url]), EXIT.usage);
  for (const scheme of ['redis', 'etcd'])
    assertFailsWithoutPassword(await run(['import', `${scheme}://${CREDENTIALS}@127.0.0.1:1`]), EXIT.failure);
});

transferTest(
  'an import from etcd logs in, keeps bytes and turns leases into TTLs',
  async ({ dir, run, dump, environment }) => {
    await using etcd = await startEtcd(dir);
    const { ID } = await etcd.gateway.call<{ ID: string }>('lease/grant', { TTL: 7_200 });
    await etcd.put(BINARY, BINARY, ID);
    await etcd.put('empty', '');
    await etcd.gateway.call('auth/user/add', { name: 'root', password: PASSWORD });
    await etcd.gateway.call('auth/user/grant', { user: 'root', role: 'root' });
    await etcd.gateway.call('auth/enable', {});
    assertFailsWithoutPassword(await run(['import', ...etcd.source('root:hunter2@')]), EXIT.failure);
    // The password is correct, but the option that names the CA is left out.
    assertFailsWithoutPassword(await run(['import', ...etcd.source(`${CREDENTIALS}@`).slice(0, 1)]), EXIT.failure);
    environment.ERAFT_SOURCE_PASSWORD = PASSWORD;
    assert.equal(
      JSON.parse((await run(['import', ...etcd.source('root@'), ...ACCEPT_LOSSES, '--prefix', 'e', '--json'])).stdout)
        .keys,
      1,
    );
    assert.equal((await run(['import', ...etcd.source('root@'), ...ACCEPT_LOSSES, '--overwrite'])).code, EXIT.ok);
    assert.deepEqual(await dump(), [
      { key: BINARY, value: BINARY, ttlHours: 2 },
      { key: Buffer.from('empty'), value: Buffer.alloc(0), ttlHours: 0 },
    ]);
  },
);

transferTest(
  'a resumed import from etcd reads the same revision, until that is compacted',
  async ({ dir, run, dump }) => {
    await using etcd = await startEtcd(dir);
    await etcd.gateway.call('lease/grant', { ID: '7', TTL: 7_200 });
    await Promise.all([etcd.put('a', 'old'), etcd.put('leased', 'x', '7'), etcd.put('z', 'old')]);
    // The small values raise the page limit, so the page with the large ones has to be requested again.
    await Promise.all(Array.from({ length: 20 }, (_, i) => etcd.put(`b${i}`, '')));
    for (let i = 0; i < 25; i++) await etcd.put(`c${i}`, TOO_LARGE);
    const failed = await run(['import', ...etcd.source()]);
    assert.match(failed.stderr, /"c0".*ERAFT_BAD_REQUEST/s);
    await etcd.gateway.call('lease/revoke', { ID: '7' });
    const { revision } = (await etcd.put('z', 'new')).header;

    const resume = ['import', ...etcd.source(), '--resume', positionIn(failed.stderr), '--skip-unsupported', '--json'];
    assert.equal((await run([...resume, '--prefix', 'a'])).code, EXIT.usage);
    assert.deepEqual(JSON.parse((await run(resume)).stdout), { keys: 1, skipped: 25 });
    assert.deepEqual(
      (await dump()).map(({ value }) => String(value)),
      ['old', ...Array(20).fill(''), 'old'],
    );
    await etcd.gateway.call('kv/compaction', { revision });
    assert.match((await run(resume)).stderr, /ERAFT_HISTORY_LOST/);
  },
);

test('the error of a source with an IPv6 address shows the host in brackets', () => {
  const server = resolveSourceServer('redis://[::1]', {}, {}, 60_000);
  assert.match(String(sourceError(server, new Error('refused'))), /\[::1\]:6379/);
});

transferTest(
  'a tuple prefix selects only whole elements, in the source and in the cluster',
  async ({ dir, run, store }) => {
    await using redis = await startRedis(dir);
    await using etcd = await startEtcd(dir);
    const keyOf = (name: string) => Buffer.from(codecs.tuple<[string, number]>().encode([name, 1]));
    const [selected, other] = [keyOf('ada'), keyOf('ada\0x')];
    for (const key of [selected, other]) await Promise.all([redis.client.set(key, 'new'), etcd.put(key, 'new')]);
    await store.put(other, 'old');

    for (const source of [[redis.url], etcd.source()]) {
      await store.delete(selected);
      const { code, stderr } = await run(['import', ...source, '--tuple-key', '--prefix', '["ada"]']);
      assert.equal(code, EXIT.ok, stderr);
      assert.deepEqual(
        [await store.as('bytes', 'utf8').get(selected), await store.as('bytes', 'utf8').get(other)],
        ['new', 'old'],
      );
    }
  },
);
