// Tests /v1/lock against real nodes.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { authNodeTest, createUserWithToken, ROOT_TOKEN, SMALL_STORE_OPTIONS } from '../../support/access-control.js';
import { eventually } from '../../support/eventually.js';
import { HTTP_BACKENDS, httpJson } from '../../support/http.js';
import { freePort } from '../../support/ports.js';
import { withServedNode } from '../../support/served-node.js';
import { storeTest } from '../../support/stores.js';

type Reply = { id: string; token: number; validMs: number; released: boolean; code: string };

const post = async (port: number, path: string, body = ''): Promise<Reply> =>
  (await httpJson<Reply>(port, `/v1/lock/${path}`, { method: 'POST', body })).json;
const holder = async (port: number) => (await httpJson<{ holder: unknown }>(port, '/v1/lock?key=l')).json.holder;

storeTest('a lock outlives the server that granted it, and excludes kv.lock', async (open, dir) => {
  const [listen, portA, portB] = [`127.0.0.1:${await freePort()}`, await freePort(), await freePort()];
  const a = await open({ ...SMALL_STORE_OPTIONS, dir: join(dir, 'a'), peerListen: listen });
  const b = await open({
    ...SMALL_STORE_OPTIONS,
    dir: join(dir, 'b'),
    peerListen: `127.0.0.1:${await freePort()}`,
    join: listen,
  });
  await a.serve({ listen: `127.0.0.1:${portA}` });
  const serverB = await b.serve({ listen: `127.0.0.1:${portB}` });
  const { id, token, validMs } = await post(portB, 'acquire?key=l&ttlMs=600000&timeout=60000', 'me');
  // A lock is valid for 80% of its TTL after it was granted. `validMs` includes the wait, and is rounded down.
  assert.ok(validMs >= 479_999 && validMs < 600_000);
  await serverB.close();
  assert.deepEqual(await holder(portA), { value: 'me', token });
  await assert.rejects(a.lock('l', { wait: false }), { code: 'ERAFT_LOCK_TAKEN' });
  assert.deepEqual(await post(portA, `renew?key=l&id=${id}`), { token, validMs: 480_000 });

  const waiting = a.lock('l');
  assert.deepEqual(await post(portA, `release?key=l&id=${id}`), { released: true });
  await using next = await waiting;
  assert.deepEqual(await post(portA, `release?key=l&id=${id}`), { released: false });
  assert.equal((await post(portA, `renew?key=l&id=${id}`)).code, 'ERAFT_LOCK_LOST');
  assert.equal((await post(portA, 'acquire?key=l&wait=false')).code, 'ERAFT_LOCK_TAKEN');
  assert.deepEqual(await holder(portA), { value: '', token: next.token });
});

test('a lock that its client does not renew expires, and a waiter that times out leaves the queue', () =>
  withServedNode('ws', async ({ server: { port } }) => {
    const first = await post(port, 'acquire?key=l&ttlMs=1000');
    const second = await post(port, 'acquire?key=l&ttlMs=600000&timeout=30000');
    assert.ok(second.token > first.token);
    let code = 'ERAFT_UNAVAILABLE'; // the reply if the node has not answered within the timeout
    while (code === 'ERAFT_UNAVAILABLE') ({ code } = await post(port, 'acquire?key=l&ttlMs=600000&timeout=1000'));
    assert.equal(code, 'ERAFT_LOCK_TAKEN');
    await post(port, `release?key=l&id=${second.id}`);
    assert.equal(await holder(port), null);
    await eventually(async () => assert.ok((await post(port, 'acquire?key=l&wait=false')).token > second.token));
  }));

// `connectionsMax` also limits the requests that wait for locks, so these tests allow one waiter.
for (const backend of HTTP_BACKENDS) {
  test(`a waiter that disconnects leaves the queue: ${backend}`, () =>
    withServedNode(
      backend,
      async ({ server: { port } }) => {
        const path = 'acquire?key=l&ttlMs=600000&timeout=60000';
        const { id } = await post(port, path);
        const abort = new AbortController();
        const wait = () => fetch(`http://127.0.0.1:${port}/v1/lock/${path}`, { method: 'POST', signal: abort.signal });
        // The rejection of one request shows that the other is waiting.
        assert.equal((await Promise.race([wait(), holder(port).then(wait)])).status, 429);
        abort.abort();
        await eventually(async () =>
          assert.equal((await post(port, 'acquire?key=l&wait=false')).code, 'ERAFT_LOCK_TAKEN'),
        );
        await post(port, `release?key=l&id=${id}`);
        await eventually(async () => assert.ok((await post(port, 'acquire?key=l&wait=false')).token > 0));
      },
      { connectionsMax: 1, socketsMax: 64 },
    ));

  test(`waiters at their limit do not block a release, and shutdown ends their wait: ${backend}`, () =>
    withServedNode(
      backend,
      async ({ server }) => {
        const acquire = () => post(server.port, 'acquire?key=l&ttlMs=600000&timeout=60000');
        const { id } = await acquire();
        for (const [end, code] of [
          [() => post(server.port, `release?key=l&id=${id}`), undefined],
          [() => server.close(), 'ERAFT_UNAVAILABLE'],
        ] as const) {
          // `holder` delays the second request, because two listener threads could admit both if they arrived together.
          const waiters = [acquire(), holder(server.port).then(acquire)];
          assert.equal((await Promise.race(waiters)).code, 'ERAFT_OVERLOADED');
          await end();
          const codes = (await Promise.all(waiters)).map((reply) => reply.code);
          assert.deepEqual(new Set(codes), new Set(['ERAFT_OVERLOADED', code]));
        }
      },
      { connectionsMax: 1, socketsMax: 64 },
    ));
}

authNodeTest('each step needs valid arguments and the right to write the key', async ({ store, httpRequest }) => {
  const reader = await createUserWithToken(store, 'reader', { read: ['l'] });
  const writer = await createUserWithToken(store, 'writer', { write: ['l'] });
  const { id, token } = JSON.parse(
    String((await httpRequest(writer, 'POST /v1/lock/acquire?key=l&ttlMs=600000')).body),
  );
  for (const step of ['acquire?key=l', `renew?key=l&id=${id}`, `release?key=l&id=${id}`])
    assert.equal((await httpRequest(reader, `POST /v1/lock/${step}`)).status, 403, step);
  const zeroTtl = `renew?key=l&id=${id.replace('-600000', '-0000')}`;
  for (const step of ['acquire', 'acquire?key=', 'acquire?key=m&ttlMs=999', 'release?key=l', zeroTtl])
    assert.equal((await httpRequest(ROOT_TOKEN, `POST /v1/lock/${step}`)).status, 400, step);
  assert.equal((await store.holder('l'))?.token, token);
});
