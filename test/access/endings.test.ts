// Tests that revoking a token or a permission affects clients that are already connected.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { bearer, FORBIDDEN, type Guarded, guardedTest, HOUR_MS, tokenOf, UNKNOWN } from '../support/access-control.js';
import { raw } from '../support/http.js';

const ENDINGS: Record<string, (node: Guarded, tokenId: string) => unknown> = {
  revoked: ({ store }, id) => store.users.revoke('revoked', id),
  removed: ({ store }) => store.users.remove('removed'),
  expired: ({ passTime }) => passTime(HOUR_MS),
  narrowed: ({ store }) => store.users.update('narrowed', { read: ['b/'] }),
};

guardedTest('watches and subscriptions end when their token or permission is revoked', async (node) => {
  await node.store.put('a/1', 'x');
  const bystander = node.redis(await tokenOf(node.store, 'bystander', { read: [''] }));
  for (const [name, end] of Object.entries(ENDINGS)) {
    const token = await tokenOf(node.store, name, { read: ['a/'] }, HOUR_MS);
    const [client, subscriber] = [await node.client(token), node.redis(token)];
    const changes = client.watch({ prefix: 'a/', initial: true })[Symbol.asyncIterator]();
    while ((await changes.next()).value?.type !== 'ready');
    await subscriber.subscribe('a/news');
    const events = await fetch(`http://${node.address}/v1/watch?prefix=a/`, { headers: bearer(token) });
    const id = (await client.users.whoami()).token?.id ?? '';
    const refusal = name === 'narrowed' ? FORBIDDEN : UNKNOWN;
    const change = async (): Promise<void> => {
      await end(node, id);
      // Expiry is detected only on the next tick, so a write could still be delivered.
      if (name !== 'expired') await node.store.put('a/1', 'secret');
    };
    await Promise.all([
      assert.rejects(changes.next(), refusal),
      assert.rejects(events.text()),
      once(subscriber, 'end'),
      change(),
    ]);
    await assert.rejects(client.get('a/1'), refusal);
  }
  assert.equal(await bystander.ping(), 'PONG');
});

guardedTest('when a token is rotated under load, no write fails or is applied twice', async (node) => {
  let token = await tokenOf(node.store, 'ada', { write: [''] });
  const old = token;
  const client = await node.client(() => token);
  const next = await node.store.users.issue('ada', { retireMs: HOUR_MS });
  token = next.token;
  assert.equal((await node.ask(old, 'GET /v1/whoami')).status, 200);
  node.passTime(HOUR_MS);
  for (let count = 1; (await client.users.whoami()).token?.id !== next.id; count++)
    assert.equal((await client.increment('n')).value, count);
  assert.equal((await node.ask(old, 'GET /v1/whoami')).status, 401);
});

guardedTest('a client that loses a permission while writing can still use its other permissions', async (node) => {
  const client = await node.client(await tokenOf(node.store, 'ada', { write: ['a/', 'b/'] }));
  await client.put('a/1', 'x');
  let isNarrowed = false;
  const writing = assert.rejects(
    async () => {
      while (!isNarrowed) await client.put('a/1', 'x');
      await client.put('a/1', 'x');
    },
    { code: /FORBIDDEN|SESSION_EXPIRED/ },
  );
  await node.store.users.update('ada', { write: ['b/'] });
  isNarrowed = true;
  await writing;
  await client.put('b/1', 'x');
});

guardedTest(
  'a user that removes itself gets a success response, and its partly sent request is rejected',
  async (node) => {
    const token = await tokenOf(node.store, 'ada', { admin: true });
    const slow = await raw(node.port);
    slow.write(
      `PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer ${token}\r\nContent-Length: 2\r\n\r\nx`,
    );
    const client = await node.client(token);
    await client.users.remove('ada');
    await assert.rejects(client.users.list(), UNKNOWN);
    slow.write('y');
    assert.match(String(await once(slow, 'data')), /^HTTP\/1.1 401/);
    slow.destroy();
  },
);
