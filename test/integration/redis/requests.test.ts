// Tests the path of Redis requests to the state machine: stored scripts, postponed requests, and `kv.redis`.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { KeyValueClient } from '../../../ts/client/key-value-client.js';
import { aclScopeOf } from '../../../ts/proto/users.js';
import { querySource } from '../../../ts/redis/client/query.js';
import type { RedisRequest } from '../../../ts/redis/client/request.js';
import { EVAL } from '../../../ts/redis/client/scripts.js';
import { authNodeTest, createUserWithToken, FORBIDDEN } from '../../support/access-control.js';
import { redisTest, sendInlineCommands } from '../../support/redis.js';

/** Makes a script long enough to be stored. */
const padded = (source: string, bytes = 1_000): string => `${source} --`.padEnd(bytes, 'x');
const times = <T>(length: number, create: (i: number) => T): T[] => Array.from({ length }, (_, i) => create(i));
const words = (...texts: string[]): Buffer[] => texts.map((text) => Buffer.from(text));
const ENDLESS = "local s = ('x'):rep(1e4) while true do s = s .. s end";

/** Runs a script, and returns the work of each execution. There are two if the shard had to ask for the source. */
async function workOfExecutions(client: KeyValueClient, source: string, key = 'k'): Promise<number[]> {
  const work: number[] = [];
  const request = { commands: [[EVAL.eval, ...words(source, '0')]], keys: words(key), resp3: false };
  const result = await KeyValueClient.extensionOf(client).redis.run({ ...request, onWork: (n) => work.push(n) }, 0);
  assert.deepEqual(result.replies(), [':1\r\n']);
  return work;
}

redisTest('a shard receives a source once, and again after an eviction or a split', async ({ store }) => {
  const source = padded('return 1', 500_000);
  const [, first = 0] = await workOfExecutions(store, source);
  const [second = 0, ...retries] = await workOfExecutions(store, source);
  assert.deepEqual(retries, []);
  assert.ok(second < first / 10);
  // A shard keeps 8 MiB of sources, so these evict the first one.
  for (let i = 0; i < 16; i++) await store.redis('EVAL', source + i, 0);
  assert.equal((await workOfExecutions(store, source)).length, 2);
  await store.cluster.split('m');
  assert.equal((await workOfExecutions(store, source, 'z')).length, 2);
  assert.equal((await workOfExecutions(store, source, 'z')).length, 1);
});

redisTest('a stored script reports errors and obeys flags like any other', async ({ redis }) => {
  const failing = padded('error("no")');
  const write = 'return redis.call("incr", "n")';
  for (let i = 0; i < 2; i++) {
    await assert.rejects(redis.eval(padded('return ('), 0), /Error compiling/);
    await assert.rejects(redis.eval(failing, 0), new RegExp(createHash('sha1').update(failing).digest('hex')));
    await assert.rejects(redis.eval_ro(padded(write), 0), /read-only/);
    await assert.rejects(redis.eval(padded(`#!lua flags=no-writes\n${write}`), 0), /read-only/);
  }
});

redisTest('no command of a pipeline overtakes a script that the shard lacks', async ({ store, redis }) => {
  const append = (key: string, i: number) => redis.eval(padded(`return redis.call('append', KEYS[1], '${i}')`), 1, key);
  // The large values spread the pipeline over several batches.
  const large = 'x'.repeat(900_000);
  const replies = await Promise.all([append('a', 1), ...times(3, () => redis.set('b', large)), redis.append('a', 2)]);
  assert.deepEqual(replies, [1, 'OK', 'OK', 'OK', 2]);
  await Promise.all([append('a', 3), redis.set('a', 'last')]);
  assert.equal(await redis.get('a'), 'last');
  await store.cluster.split('m');
  await Promise.all([append('c', 4), redis.rename('c', 'z'), append('z', 5), redis.rename('z', 'c'), append('c', 6)]);
  assert.equal(await redis.get('c'), '456');
});

redisTest('requests that exceed the budget of their log entry all run, in order', async ({ store }) => {
  const source = "local s = ('x'):rep(1e4) for i = 1, 9 do s = s .. s end return redis.call('incr', KEYS[1])";
  const calls = times(40, (i) => (i % 2 ? store.redis('INCR', 'n') : store.redis('EVAL', source, 1, 'n')));
  assert.deepEqual(
    await Promise.all(calls),
    times(40, (i) => i + 1),
  );
});

redisTest('a write whose reply does not fit into the response loses nothing', async ({ store, newClient }) => {
  const values = times(50, (i) => String(i).padEnd(500_000));
  for (const [i, value] of values.entries()) await store.put(`job${i}`, value);
  const workers = values.map(newClient);
  await Promise.all(workers.map((worker) => worker.ping()));
  const jobs = await Promise.all(workers.map((worker, i) => worker.getdel(`job${i}`)));
  assert.ok(jobs.every((job, i) => job === values[i]));
});

redisTest('kv.redis decodes replies and errors', async ({ store }) => {
  assert.equal(await store.redis('MSET', 'a', 'é', 'b', Uint8Array.of(255)), 'OK');
  assert.deepEqual(await store.redis('MGET', 'a', 'none'), ['é', null]);
  assert.deepEqual(await store.redis(['GET', 'b'], { bytes: true }), Uint8Array.of(255));
  assert.equal(await store.redis('INCRBY', 'n', 2n ** 60n), 2n ** 60n);
  assert.deepEqual(await store.redis('EVAL', 'return {1, {ARGV[1]}, {}}', 0, 1.5), [1, ['1.5'], []]);
  assert.ok(Number(await store.redis('EVAL', 'return redis.call("time")[1]', 0)) > 1e9);
  for (const command of [['INCR', 'a'], ['GET'], ['MULTI'], [], ['SET', '', 1], ['EVAL', ENDLESS, 0]])
    await assert.rejects(store.redis(command), { code: 'ERAFT_REDIS', outcome: 'not-applied' });
  await assert.rejects(store.redis('EVAL', 'error("no")', 0), { code: 'ERAFT_REDIS', outcome: 'unknown' });
  await assert.rejects(store.redis('LPUSH', 'a', 1), { code: 'ERAFT_WRONG_TYPE' });
  await assert.rejects(store.redis(['DEL', 'a'], { signal: AbortSignal.abort() }), { code: 'ERAFT_ABORTED' });
  await assert.rejects(store.redis('GET', null as never), TypeError);
});

authNodeTest('kv.redis is limited to the rights of its user, whatever the client sends', async (node) => {
  const rights = { write: ['my/'], read: ['ours/'] };
  const client = await node.client(await createUserWithToken(node.store, 'ada', rights));
  assert.equal(await client.redis('INCR', 'my/n'), 1);
  assert.equal(await client.redis('EVAL', 'return redis.call("get", "my/n")', 0), '1');
  for (const command of [
    ['INCR', 'ours/n'],
    ['MGET', 'my/n', 'a'],
    ['EVAL', 'return redis.call("get", "a")', 0],
  ])
    await assert.rejects(client.redis(command), FORBIDDEN);
  const forge = (aclScope: RedisRequest['aclScope'], timeMs = 0) =>
    KeyValueClient.extensionOf(client).redis.run(
      { commands: [words('incr', 'a')], keys: words('my/n'), resp3: false, aclScope },
      timeMs,
    );
  await assert.rejects(forge(undefined), FORBIDDEN);
  await assert.rejects(forge(aclScopeOf({ ...rights, write: [''] })), FORBIDDEN);
  await assert.rejects(forge(aclScopeOf(rights), /* timeMs */ 1), FORBIDDEN);
  await node.store.users.update('ada', { write: ['ours/'] });
  assert.equal(await client.redis('INCR', 'ours/n'), 1);
});

authNodeTest('the work of kv.redis counts towards the quota', async (node) => {
  const token = await createUserWithToken(node.store, 'eve', { read: [''], limits: { requestsPerSecond: 20 } });
  await assert.rejects((await node.client(token)).redis('EVAL', ENDLESS, 0), { code: 'ERAFT_REDIS' });
  assert.match(await sendInlineCommands(node.redisPort, `auth ${token}`, 'get a'), /-TRYAGAIN/);
});

authNodeTest('the postponed requests of a restricted user keep their order in the script queue', async (node) => {
  const redis = node.redis(await createUserWithToken(node.store, 'ada', { write: [''] }));
  const script = (i: number): string => padded("return redis.call('incr', KEYS[1])", 1_000 + (i >> 7));
  const calls = times(600, (i) => (i % 3 ? redis.incr('n') : redis.eval(script(i), 1, 'n')));
  assert.deepEqual(
    await Promise.all(calls),
    times(600, (i) => i + 1),
  );
});

authNodeTest('a restricted user can make a request depend on its own keys only', async (node) => {
  const client = await node.client(await createUserWithToken(node.store, 'ada', { write: ['my/'] }));
  const aclScope = aclScopeOf({ read: [], write: ['my/'] });
  const request = { commands: [words('incr', 'my/n')], keys: words('my/n'), resp3: false, ifUnchanged: true, aclScope };
  const watch = (key: string) =>
    KeyValueClient.extensionOf(client).redis.run({ ...request, watched: [[key, 'x'.repeat(16)]] }, /* timeMs */ 0);
  assert.equal((await watch('my/n')).hasWatchedKeyChanged, true);
  await assert.rejects(watch('a'), FORBIDDEN);
});

authNodeTest('a restricted user pops nothing if its rights are revoked while it is blocked', async (node) => {
  const ada = node.redis(await createUserWithToken(node.store, 'ada', { write: ['my/'] }));
  const admin = node.redis(await createUserWithToken(node.store, 'bob', { admin: true }));
  const rejected = assert.rejects(ada.blpop('my/list', 0), /NOPERM|Connection is closed/);
  while (!(await admin.info('clients')).includes('blocked_clients:1'));
  await node.store.users.update('ada', { write: ['ours/'] });
  await admin.rpush('my/list', 'x');
  await rejected;
  assert.equal(await admin.llen('my/list'), 1);
});

authNodeTest('COPY needs only the read right on its source, and MOVE the write right', async (node) => {
  const token = await createUserWithToken(node.store, 'ada', { write: ['my/', '__redis_db:'], read: ['ours/'] });
  const redis = node.redis(token);
  await node.store.redis('RPUSH', 'ours/a', ...times(1_000, String));
  assert.equal(await redis.copy('ours/a', 'my/a'), 1);
  assert.equal(await (await node.client(token)).redis('COPY', 'ours/a', 'my/b'), 1);
  await assert.rejects(redis.copy('my/a', 'ours/b'), /NOPERM/);
  await assert.rejects(redis.copy('secret', 'my/c'), /NOPERM/);
  await assert.rejects(redis.move('ours/a', 1), /NOPERM/);
});

authNodeTest('the work of a query counts towards the quota, even if its reply is small', async (node) => {
  for (let i = 0; i < 12; i++) await node.store.redis('RPUSH', 'l', 'x'.repeat(500_000));
  const token = await createUserWithToken(node.store, 'eve', { read: [''], limits: { requestsPerSecond: 10 } });
  const source = querySource(await node.client(token), { key: Buffer.from('l'), collection: 'list' });
  await assert.rejects(source.call('lrange', 'l', 0, -1), { code: 'ERAFT_FRAME_TOO_LARGE' });
  assert.match(await sendInlineCommands(node.redisPort, `auth ${token}`, 'get a'), /-TRYAGAIN/);
});

authNodeTest('NOPERM tells channels from keys', async (node) => {
  const redis = node.redis(await createUserWithToken(node.store, 'ada', { write: ['my/'] }));
  await assert.rejects(redis.publish('news', 'x'), /NOPERM.* channel "news"/);
  await assert.rejects(redis.subscribe('news'), /NOPERM.* channel "news"/);
  await assert.rejects(redis.psubscribe('news*'), /NOPERM.* channels/);
  await assert.rejects(redis.subscribe('__keyspace@0__:a'), /NOPERM.* key "a"/);
});
