// Tests authentication with a client certificate instead of a token.
import assert from 'node:assert/strict';
import { Client } from '../../../ts/client.js';
import { FORBIDDEN, SMALL_STORE_OPTIONS, UNAUTHENTICATED } from '../../support/access-control.js';
import {
  ANY_LOCAL_PORT,
  ca,
  EXPIRED,
  issueClientCert,
  issueNodeCert,
  sendAndReadReply,
  UNTRUSTED_CA,
} from '../../support/certificates.js';
import { storeTest } from '../../support/stores.js';

const GET = 'GET /v1/kv/a/1 HTTP/1.1\r\nHost: localhost\r\n\r\n';

storeTest(
  'a client certificate authenticates the user that it names, only if that user has certificates enabled',
  async (open) => {
    const store = await open({ ...SMALL_STORE_OPTIONS, auth: true, tls: await issueNodeCert(1) });
    const { address, redisAddress = '' } = await store.serve({ listen: ANY_LOCAL_PORT, redis: ANY_LOCAL_PORT });
    await store.users.add('ada', { write: ['a/'], certificate: true });
    await store.users.add('bob', { admin: true });
    const ada = await issueClientCert('ada');
    await using client = await Client.connect(address, { tls: ada, timeoutMs: 30_000 });
    await client.put('a/1', 'x');
    await assert.rejects(client.get('b'), FORBIDDEN);
    assert.match(await sendAndReadReply(address, ada, GET), /^HTTP\/1.1 200/);
    assert.equal(await sendAndReadReply(redisAddress, ada, 'get a/1\r\n'), '$1\r\nx\r\n');
    for (const tls of [{ ca }, await issueClientCert('bob'), await issueClientCert('root'), await issueNodeCert(2)]) {
      await assert.rejects(Client.connect(address, { tls }), UNAUTHENTICATED);
      assert.match(await sendAndReadReply(address, tls, GET), /^HTTP\/1.1 401/);
      assert.match(await sendAndReadReply(redisAddress, tls, 'get a/1\r\n'), /^-NOAUTH/);
    }
    for (const tls of [await issueClientCert('ada', EXPIRED), await issueClientCert('ada', {}, UNTRUSTED_CA)])
      await assert.rejects(Client.connect(address, { tls }), { code: 'ERAFT_TLS' });
    await store.users.update('ada', { certificate: false });
    await assert.rejects(client.get('a/1'), UNAUTHENTICATED);
  },
);
