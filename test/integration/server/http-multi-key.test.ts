// Tests multi-get, range deletion, pages, TTLs and transaction results over HTTP, on a real node with two shards.
// The last tests cover the setting for read leases, quotas and backups.
import assert from 'node:assert/strict';
import {
  type AuthNode,
  authNodeTest,
  bearerHeader,
  createUserWithToken,
  HOUR_MS,
  ROOT_TOKEN,
} from '../../support/access-control.js';
import { http } from '../../support/http.js';

const KEYS = ['a/1', 'a/2', 'a/3', 'b/1'];
const keysOf = (entries: ({ key: string } | null)[]) => entries.map((entry) => entry?.key);

/** Stores `KEYS` in two shards. Returns a function that sends a request, checks its status and returns its JSON. */
async function prepare({ store, httpRequest }: AuthNode) {
  await store.cluster.split('a/3');
  await Promise.all(KEYS.map((key) => store.put(key, 'x')));
  return async (request: string, status = 200, token = ROOT_TOKEN) => {
    const response = await httpRequest(token, request);
    assert.equal(response.status, status, `${request}: ${response.body}`);
    return JSON.parse(String(response.body));
  };
}

authNodeTest('multi-get returns an entry or null for each key, in order', async (node) => {
  const send = await prepare(node);
  const { entries } = await send('POST /v1/get {"keys":["b/1","none",{"base64":"YS8x"},"b/1"]}');
  assert.deepEqual(keysOf(entries), ['b/1', undefined, 'a/1', 'b/1']);
  assert.deepEqual(entries[0], await node.store.as('utf8', 'utf8').getEntry('b/1'));
  for (const body of ['', '["a"]', '{}', '{"keys":[1]}', '{"keys":[""]}']) await send(`POST /v1/get ${body}`, 400);
});

authNodeTest('a range deletion removes every key only with all=true', async (node) => {
  const send = await prepare(node);
  for (const query of ['', 'prefix=', 'gte=', 'gt=', 'prefix=&lt=z', 'all=', 'all=false', 'all=true&prefix=a', 'key=a'])
    await send(`DELETE /v1/range?${query}`, 400);
  for (const name of ['idempotency-key', 'if-match']) {
    const headers = { ...bearerHeader(ROOT_TOKEN), [name]: '"1"' };
    assert.equal((await http(node.port, '/v1/range?all=true', { method: 'DELETE', headers })).status, 400);
  }
  const writer = await createUserWithToken(node.store, 'writer', { write: ['a/'] });
  await send('DELETE /v1/range?all=true', 403, writer);
  for (const query of ['prefix=a/', 'key=a/1']) await send(`DELETE /v1/range?all=true&${query}`, 400, writer);
  assert.equal((await send('DELETE /v1/range?prefix=a/&reverse&limit=2', 200, writer)).count, 2);
  assert.deepEqual(keysOf((await send('GET /v1/scan/page')).entries), ['a/1', 'b/1']);
  assert.equal((await send('DELETE /v1/range?all=true')).count, 2);
});

authNodeTest('a cursor continues its scan, and gives no access to keys outside the range', async (node) => {
  const send = await prepare(node);
  for (const reverse of [false, true]) {
    const first = await send(`GET /v1/scan/page?limit=3&reverse=${reverse}`);
    const last = await send(`GET /v1/scan/page?limit=3&reverse=${reverse}&cursor=${first.cursor}`);
    assert.deepEqual(keysOf([...first.entries, ...last.entries]), reverse ? KEYS.toReversed() : KEYS);
    assert.equal(last.cursor, null);
  }
  const { cursor, entries } = await send('GET /v1/scan/page?limit=1&keysOnly');
  assert.deepEqual(Object.keys(entries[0]), ['key', 'revision']);
  const reader = await createUserWithToken(node.store, 'reader', { read: ['b/'] });
  await send(`GET /v1/scan/page?cursor=${cursor}`, 403, reader);
  await send(`GET /v1/scan/page?prefix=b/&cursor=${cursor}`, 400, reader);
  for (const query of ['cursor=!', 'limit=0', 'limit=1001']) await send(`GET /v1/scan/page?${query}`, 400);
  for (const key of ['c/1', 'c/2']) await node.store.put(key, 'x'.repeat(600_000));
  assert.deepEqual(keysOf((await send('GET /v1/scan/page?prefix=c/')).entries), ['c/1']);
});

authNodeTest('every read shows the TTL, which a write can keep or remove', async (node) => {
  const send = await prepare(node);
  const assertTtl = async (expires: boolean) => {
    const url = `http://${node.address}/v1/watch?key=t&initial`;
    let events = '';
    for await (const chunk of (await fetch(url, { headers: bearerHeader(ROOT_TOKEN) })).body ?? []) {
      events += Buffer.from(chunk);
      if (events.includes('"ready"')) break;
    }
    const ttls = [
      /"ttlMs":(\d+)/.exec(events)?.[1],
      (await node.httpRequest(ROOT_TOKEN, 'HEAD /v1/kv/t')).headers['eraft-ttl-ms'],
      (await send('POST /v1/get {"keys":["t"]}')).entries[0].ttlMs,
      (await send('GET /v1/scan?prefix=t')).ttlMs,
      (await send('GET /v1/scan/page?prefix=t')).entries[0].ttlMs,
    ];
    for (const ttl of ttls) assert.ok(expires ? ttl > HOUR_MS / 2 && ttl <= HOUR_MS : ttl === undefined, String(ttls));
  };
  await send(`PUT /v1/kv/t?ttlMs=${HOUR_MS} 1`);
  await send('PUT /v1/kv/t?keepTtl 2');
  await send('POST /v1/transact {"ops":[{"put":"t","value":"3","keepTtl":true},{"delete":"a/1"}]}');
  const headers = { ...bearerHeader(ROOT_TOKEN), 'idempotency-key': 'the-only-write' };
  assert.equal((await http(node.port, '/v1/kv/t?keepTtl', { method: 'PUT', headers })).status, 200);
  // With `keepTtl`, `ttlMs` applies only to a key that has no TTL yet.
  await send('PUT /v1/kv/t?keepTtl&ttlMs=1');
  for (const op of ['"increment":"t"', '"delete":"t"'])
    await send(`POST /v1/transact {"ops":[{${op},"keepTtl":true}]}`, 400);
  await assertTtl(/* expires */ true);
  await send('POST /v1/kv/t?op=touch&ttlMs=never');
  await assertTtl(/* expires */ false);
});

for (const isIdempotent of [false, true]) {
  authNodeTest(
    `a transaction checks ranges and returns each result; Idempotency-Key: ${isIdempotent}`,
    async (node) => {
      await prepare(node);
      const writer = await createUserWithToken(node.store, 'writer', { write: ['a/'] });
      let sent = 0;
      const transact = async (ops: object[], ...when: object[]) => {
        const headers = {
          ...bearerHeader(writer),
          ...(isIdempotent && { 'idempotency-key': `transaction-${++sent}` }),
        };
        const { body } = await http(node.port, '/v1/transact', {
          method: 'POST',
          headers,
          body: JSON.stringify({ ops, when }),
        });
        return JSON.parse(String(body));
      };
      const ops = [
        { put: 'a/4', value: '' },
        { delete: 'a/1' },
        { increment: 'a/5', by: 2 },
        { append: 'a/2', value: 'y' },
      ];
      assert.equal((await transact(ops, { gte: 'a/', count: 4 })).code, 'ERAFT_FORBIDDEN');
      for (const condition of [{ prefix: 'a/' }, { key: 'a/1', count: 1 }, { prefix: 'a/', count: -1 }])
        assert.equal((await transact(ops, condition)).code, 'ERAFT_BAD_REQUEST');
      assert.deepEqual((await transact(ops, { prefix: 'a/', count: 2 })).failed, [{ index: 0, current: null }]);
      const { results } = await transact(ops, { prefix: 'a/', count: 3 });
      assert.deepEqual(results, [{}, { deleted: true }, { value: 2 }, { length: 2 }]);
      for (const deleted of [true, false])
        assert.deepEqual((await transact([{ delete: 'a/2' }])).results, [{ deleted }]);
      assert.deepEqual((await transact([{ put: 'a/2', value: '' }])).results, [{}]);
    },
  );
}

authNodeTest('read leases can be set and turned off, which is audited', async (node) => {
  const send = await prepare(node);
  for (const query of ['', '&ms=1']) await send(`POST /v1/cluster/nodes?op=readLease${query}`, 400);
  for (const readLeaseMs of [500, null]) {
    assert.deepEqual(await send(`POST /v1/cluster/nodes?op=readLease&ms=${readLeaseMs ?? 'off'}`), { readLeaseMs });
    assert.equal((await send('GET /v1/status')).readLeaseMs, readLeaseMs);
  }
  assert.ok(node.logLines.some(({ action, outcome }) => action === 'nodes.readLease' && outcome === 'ok'));
});

authNodeTest('a range condition is charged to the quota by its number of keys', async ({ store, httpRequest }) => {
  const token = await createUserWithToken(store, 'limited', { write: ['a/'], limits: { requestsPerSecond: 5 } });
  const request = 'POST /v1/transact {"ops":[{"delete":"a/1"}],"when":[{"prefix":"a/","count":50000}]}';
  for (const status of [409, 429]) assert.equal((await httpRequest(token, request)).status, status);
});

authNodeTest('a backup can be downloaded while the lowest key holds a Redis collection', async (node) => {
  await node.store.redis(['SADD', '\0', 'member']);
  assert.equal((await node.httpRequest(ROOT_TOKEN, 'GET /v1/snapshot')).status, 200);
});
