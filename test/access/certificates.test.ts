// Tests authentication with a client certificate instead of a token.
import assert from 'node:assert/strict';
import { Client } from '../../ts/client.js';
import { FORBIDDEN, SMALL, UNKNOWN } from '../support/access-control.js';
import { ANYWHERE, ca, EXPIRED, knock, ofClient, ofNode, THEIRS } from '../support/certificates.js';
import { storesTest } from '../support/stores.js';

const GET = 'GET /v1/kv/a/1 HTTP/1.1\r\nHost: localhost\r\n\r\n';

storesTest('a client certificate authenticates the user that it names, only if that user has certificates enabled', async (open) => {
  const store = await open({ ...SMALL, auth: true, tls: await ofNode(1) });
  const { address, redisAddress = '' } = await store.serve({ listen: ANYWHERE, redis: ANYWHERE });
  await store.users.add('ada', { write: ['a/'], certificate: true });
  await store.users.add('bob', { admin: true });
  const ada = await ofClient('ada');
  await using client = await Client.connect(address, { tls: ada, timeoutMs: 30_000 });
  await client.put('a/1', 'x');
  await assert.rejects(client.get('b'), FORBIDDEN);
  assert.match(await knock(address, ada, GET), /^HTTP\/1.1 200/);
  assert.equal(await knock(redisAddress, ada, 'get a/1\r\n'), '$1\r\nx\r\n');
  for (const tls of [{ ca }, await ofClient('bob'), await ofClient('root'), await ofNode(2)]) {
    await assert.rejects(Client.connect(address, { tls }), UNKNOWN);
    assert.match(await knock(address, tls, GET), /^HTTP\/1.1 401/);
    assert.match(await knock(redisAddress, tls, 'get a/1\r\n'), /^-NOAUTH/);
  }
  for (const tls of [await ofClient('ada', EXPIRED), await ofClient('ada', {}, THEIRS)])
    await assert.rejects(Client.connect(address, { tls }), { code: 'ERAFT_TLS' });
  await store.users.update('ada', { certificate: false });
  await assert.rejects(client.get('a/1'), UNKNOWN);
});
