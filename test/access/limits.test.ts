// Tests per-user quotas, and the limits on unauthenticated clients.
import assert from 'node:assert/strict';
import type { Socket } from 'node:net';
import { test } from 'node:test';
import { systemClock } from '../../ts/base/clock.js';
import { Quota } from '../../ts/kv/access/allowance.js';
import { bearer, guardedTest, HOUR_MS, ROOT_TOKEN, tokenOf } from '../support/access-control.js';
import { Messages, raw } from '../support/http.js';
import { typed } from '../support/redis.js';

const closed = (socket: Socket): Promise<unknown> => new Promise((done) => socket.resume().once('close', done));

test('a quota refills at its rate, and accumulates at most one second of it while idle', () => {
  let now = 0;
  const allowance = new Quota(
    'ada',
    { requestsPerSecond: 10 },
    { ...systemClock({ keepAlive: false }), now: () => now },
  );
  const takenAfter = (ms: number): number => {
    now += ms;
    let taken = 0;
    for (; allowance.checkRates() === undefined; taken++) allowance.charge(1, 0);
    return taken;
  };
  assert.deepEqual([0, 0, 500, HOUR_MS].map(takenAfter), [10, 0, 5, 10]);
});

guardedTest("a user's request and byte quotas are shared by all protocols, and do not affect other users", async (node) => {
  await node.store.put('large', 'x'.repeat(1_000_000));
  const keys = Array.from({ length: 1_000 }, String);
  const uses = [
    [{ requestsPerSecond: 2 }, async (token: string) => (await node.client(token)).getMany(keys)],
    [{ bytesPerSecond: 1_000 }, async (token: string) => (await node.client(token)).get('large')],
    [{ bytesPerSecond: 1_000 }, (token: string) => node.ask(token, 'GET /v1/scan')],
    [{ bytesPerSecond: 1_000 }, (token: string) => typed(node.redisPort, `auth ${token}`, 'get large')],
  ] as const;
  for (const [i, [limits, useUp]] of uses.entries()) {
    const token = await tokenOf(node.store, `user${i}`, { read: [''], limits });
    await useUp(token); // Uses up several minutes of quota.
    assert.equal((await node.ask(token, 'GET /v1/kv/a')).status, 429);
    assert.match(
      await typed(node.redisPort, `auth ${token}`, 'watch a', 'multi', 'exec'),
      /-TRYAGAIN .*PerSecond.* \+OK \*-1$/,
    );
  }
});

guardedTest("a user's connection and watch limits are shared by all protocols, and closing frees a slot", async (node) => {
  const single = await tokenOf(node.store, 'single', { read: [''], limits: { connections: 1 } });
  const client = await node.client(single);
  assert.equal((await node.ask(single, 'GET /v1/whoami')).status, 429);
  assert.equal(await Messages.refused(node.port, '/v1/ws', bearer(single)), 503);
  assert.match(await typed(node.redisPort, `auth ${single}`), /^-TRYAGAIN/);
  await client.close();
  while ((await node.ask(single, 'GET /v1/whoami')).status !== 200);
  assert.equal(await typed(node.redisPort, `auth ${single}`, `auth ${single}`), '+OK +OK');

  const watcher = await tokenOf(node.store, 'watcher', { read: [''], limits: { watches: 1 } });
  const redis = node.redis(watcher);
  await assert.rejects(redis.subscribe('a', 'b'), /\bwatches\b.*\b1\b|\b1\b.*\bwatches\b/);
  await redis.subscribe('a');
  assert.equal((await node.ask(watcher, 'GET /v1/watch')).status, 429);
  await redis.unsubscribe('a');
  const kv = await node.client(watcher);
  const change = kv.watch({ key: 'a' })[Symbol.asyncIterator]().next();
  while (await redis.subscribe('a').catch(() => false)) await redis.unsubscribe('a');
  await Promise.all([node.store.put('a', 'x'), change]);
  await redis.subscribe('a');
});

guardedTest(
  'Redis: an unauthenticated client is disconnected when a newer one needs its slot, or if it sends too much',
  async (node) => {
    const known = node.redis(ROOT_TOKEN);
    await known.ping();
    const first = closed(await raw(node.redisPort));
    const second = await raw(node.redisPort);
    await first;
    second.write(`*2\r\n$4\r\nauth\r\n$1000000\r\n${'x'.repeat(200_000)}`);
    await closed(second);
    assert.equal(await known.set('a', 'x'.repeat(1_000_000)), 'OK');
  },
  { limits: { redisConnectionsMax: 10, handshakeMs: HOUR_MS } },
);

guardedTest('Redis: an idle unauthenticated client times out', async (node) => void (await closed(await raw(node.redisPort))), {
  limits: { handshakeMs: 1 },
});

guardedTest('a user cannot take all HTTP request slots, so an admin can still remove that user', async (node) => {
  const token = await tokenOf(node.store, 'eve', { read: [''] });
  const never = 'GET /v1/kv/a?consistency=stale&timeout=60000&minRevision=1000000000';
  const asked = Array.from({ length: 257 }, () => node.ask(token, never));
  assert.equal((await Promise.any(asked)).status, 429);
  assert.equal((await node.ask(ROOT_TOKEN, 'PUT /v1/kv/b')).status, 200);
  assert.equal((await node.ask(ROOT_TOKEN, 'POST /v1/users?op=remove&name=eve')).status, 200);
});

guardedTest('a WebSocket counts towards the connection limit before its hello, and an empty transaction writes nothing', async (node) => {
  const token = await tokenOf(node.store, 'eve', { limits: { connections: 1 } });
  await Messages.open(node.port, '/v1/ws', bearer(token));
  assert.equal((await node.ask(token, 'GET /v1/whoami')).status, 429);
  const { revision } = await node.store.put('a', '');
  await typed(node.redisPort, `auth ${ROOT_TOKEN}`, 'multi', 'exec');
  assert.equal((await node.store.put('a', '')).revision, revision + 1);
});
