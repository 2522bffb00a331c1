// Tests what is specific to a store in memory. store.test.ts and adapters/suites.test.ts run the API's tests on it.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { test } from 'node:test';
import { Client } from '../../../ts/client.js';
import { type MemoryStore, openMemoryStore } from '../../../ts/index.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

function memoryTest(name: string, body: (store: MemoryStore) => Promise<void>): void {
  for (const splitKeys of [[], ['m']]) {
    test(`${name} (shards: ${splitKeys.length + 1})`, { timeout: TEST_TIMEOUT_MS }, async () => {
      await using store = await openMemoryStore({ timeoutMs: 30_000 });
      for (const key of splitKeys) await store.cluster.split(key);
      await body(store);
    });
  }
}

test('stores in memory share no data, and leave no files', (t) =>
  withTempDir(async (dir) => {
    const TMPDIR = tmpdir();
    t.after(() => Object.assign(process.env, { TMPDIR }));
    process.env.TMPDIR = dir;
    await using first = await openMemoryStore();
    await using second = await openMemoryStore();
    await first.put('a', '1');
    await first.compact();
    assert.deepEqual([await first.has('a'), await second.has('a')], [true, false]);
    assert.deepEqual(readdirSync(dir), []);
  }));

test('a store in memory opens for a user who is not root', () => {
  // The first store loads the addon, which the user nobody may be unable to read.
  const program = `const { openMemoryStore } = await import('${import.meta.resolve('../../../ts/index.js')}');
    await (await openMemoryStore()).close();
    if (process.getuid() === 0) process.setuid(65534);
    const store = await openMemoryStore();
    await store.put('a', '1');
    console.log(String(await store.has('a')));
    await store.close();`;
  const output = execFileSync(process.execPath, ['--input-type=module', '-e', program], { timeout: TEST_TIMEOUT_MS });
  assert.equal(String(output), 'true\n');
});

test('invalid options and times are rejected, and so is advancing a closed store', async () => {
  for (const options of [{ dir: 'data' }, { listen: '127.0.0.1:0' }, { thread: 'worker' }])
    await assert.rejects(openMemoryStore(options as object), { code: 'ERAFT_CONFIG' });
  const store = await openMemoryStore();
  for (const ms of [-1, 0.5, Number.POSITIVE_INFINITY]) await assert.rejects(store.advanceClock(ms), RangeError);
  await store.close();
  await assert.rejects(store.advanceClock(1), { code: 'ERAFT_CLOSED' });
});

memoryTest('advancing the clock expires exactly the keys that are due', async (store) => {
  const kv = store.as('utf8', 'utf8');
  const ttlsMs = { a: HOUR_MS, b: DAY_MS, c: DAY_MS + HOUR_MS, x: HOUR_MS, y: DAY_MS, z: 400 * DAY_MS };
  for (const [key, ttlMs] of Object.entries(ttlsMs)) await kv.put(key, '', { ttlMs });
  const assertKeys = async (expected: string): Promise<void> => {
    let scanned = '';
    for await (const { key } of kv.scan()) scanned += key;
    assert.equal(scanned, expected);
    for (const key of Object.keys(ttlsMs)) assert.equal(await kv.get(key), expected.includes(key) ? '' : undefined);
  };
  await store.advanceClock(DAY_MS);
  await assertKeys('cz');
  assert.equal(Math.ceil(((await kv.getEntry('c'))?.ttlMs ?? 0) / HOUR_MS), 1);
  await Promise.all([store.advanceClock(HOUR_MS / 2), store.advanceClock(HOUR_MS / 2)]);
  await assertKeys('z');
  await store.advanceClock(398 * DAY_MS);
  await assertKeys('z');
  await store.advanceClock(DAY_MS);
  await assertKeys('');
});

memoryTest('pending calls and a watch outlast every step of the clock', async (store) => {
  const kv = store.as('utf8', 'utf8');
  const changes = kv.watch({ prefix: 'session', initial: true })[Symbol.asyncIterator]();
  const nextType = async () => (await changes.next()).value?.type;
  assert.equal(await nextType(), 'ready');
  let isWriting = true;
  const write = async (key: string): Promise<number> => {
    let count = 0;
    for (; isWriting; count++) await kv.increment(key);
    return count;
  };
  const writers = Promise.all([write('a'), write('z')]);
  for (let day = 0; day < 20; day++) {
    await kv.put('session', '', { ttlMs: HOUR_MS });
    assert.equal(await nextType(), 'put');
    await kv.transaction(async (tx) => {
      await tx.get('b');
      await store.advanceClock(DAY_MS);
      for (const key of ['b', 'y']) tx.put(key, `${day}`);
    });
    assert.equal(await nextType(), 'delete');
  }
  isWriting = false;
  assert.deepEqual((await writers).map(String), [await kv.get('a'), await kv.get('z')]);
  await changes.return?.();
});

memoryTest('a lock outlasts steps within its TTL, and passes to a waiter after a longer one', async (store) => {
  const options = { ttlMs: HOUR_MS, timeoutMs: HOUR_MS };
  const held = await store.lock('x', options);
  const waiting = store.lock('x', options);
  for (let step = 0; step < 4; step++) await store.advanceClock(HOUR_MS / 2);
  assert.equal(held.lost.aborted, false);
  await store.advanceClock(DAY_MS);
  assert.equal(held.lost.reason?.code, 'ERAFT_LOCK_LOST');
  await using next = await waiting;
  assert.ok(next.token > held.token);
  assert.equal(next.lost.aborted, false);
});

test('a client of a store in memory sees its keys and tokens expire', { timeout: TEST_TIMEOUT_MS }, async () => {
  const rootToken = 'r'.repeat(32);
  await using store = await openMemoryStore({ auth: true, rootToken });
  const { address } = await store.serve({ listen: '127.0.0.1:0' });
  await using client = await Client.connect(address, { token: rootToken });
  await client.put('a', '', { ttlMs: HOUR_MS });
  await client.users.add('ada', { read: [''] });
  const { token } = await client.users.issue('ada', { ttlMs: HOUR_MS });
  await (await Client.connect(address, { token })).close();
  await store.advanceClock(DAY_MS);
  assert.equal(await client.has('a'), false);
  await assert.rejects(Client.connect(address, { token }), { code: 'ERAFT_UNAUTHENTICATED' });
});
