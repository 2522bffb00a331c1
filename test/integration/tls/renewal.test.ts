// Tests reloading of TLS files while a node is running. The node polls the files, and loads them once two polls in a
// row have read the same content.
import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { rename, rm, symlink } from 'node:fs/promises';
import { join } from 'node:path';
import { describe } from 'node:test';
import { connect } from 'node:tls';
import { systemClock } from '../../../ts/base/clock.js';
import { createLogger, type Logger, SILENT_LOGGER } from '../../../ts/base/logger.js';
import { Client } from '../../../ts/client.js';
import { loadTls } from '../../../ts/tls/load.js';
import { parseHostPort } from '../../../ts/transport/address.js';
import {
  ANY_LOCAL_PORT,
  ca,
  EXPIRED,
  fetchServerCert,
  issueClientCert,
  issueNodeCert,
  pemPathsIn,
  pollUntil,
  sendAndReadReply,
  UNTRUSTED_CA,
  writePemFiles,
} from '../../support/certificates.js';
import { goldenFile } from '../../support/golden.js';
import { HTTP_BACKENDS } from '../../support/http.js';
import { freePort } from '../../support/ports.js';
import { storeTest } from '../../support/stores.js';
import { clientRejectionReason, maskDates, peerRejectionReason } from '../../support/tls/rejections.js';

const assertGolden = goldenFile(import.meta.url);
/** `ca` is the certificate of the CA that issues test certificates by default. */
const BOTH_CAS = ca + UNTRUSTED_CA.cert;

describe('renewal', { concurrency: true }, () => {
  storeTest('invalid TLS files are reported, and the previous ones stay in use', async (_, dir) => {
    // A fake timer captures the polling callback, so that the test can call it directly.
    let poll = (): unknown => undefined;
    const after = (_ms: number, callback: () => void) => {
      poll = callback;
      return { cancel: () => undefined };
    };
    const [old, next] = [{ ...(await issueNodeCert(1)), ca: BOTH_CAS }, await issueNodeCert(1)];
    const tls = await loadTls(await writePemFiles(dir, old), {
      hasPeers: true,
      clock: { ...systemClock({ keepAlive: false }), after },
    });
    tls.watch();
    // Polls twice, which triggers a reload, and returns the reported problem, or '' if there is none.
    const reloadProblem = async (): Promise<string> => {
      await poll();
      await poll();
      return tls.status.problem ?? '';
    };
    for (const [files, label] of [
      [{ cert: next.cert.slice(0, 300) }, 'truncated certificate'],
      [{ cert: next.cert }, 'certificate without its key'],
      [{ key: '' }, 'empty key'],
      [{ ca: '' }, 'incomplete CA'],
      [{ ca: BOTH_CAS.slice(0, -100) }, 'incomplete CA'],
      [{ ca: next.ca.trimEnd() + UNTRUSTED_CA.cert }, 'CAs without a line break'],
      [{ ca: UNTRUSTED_CA.cert }, 'another CA'],
      [await issueNodeCert(1, EXPIRED), 'expired certificate'],
      [await issueNodeCert(2), 'certificate of another node'],
    ] as const) {
      await writePemFiles(dir, { ...old, ...files });
      assertGolden(label, maskDates(await reloadProblem()));
    }
    await rm(pemPathsIn(dir).key);
    assertGolden('missing key file', await reloadProblem());
    // A partly written file that lacks the second CA. One poll must not load it.
    await writePemFiles(dir, { ...old, ca });
    await poll();
    assert.deepEqual(tls.credentials.pems, old);
    await writePemFiles(dir, next);
    assert.equal(await reloadProblem(), '');
    assert.deepEqual(tls.credentials.pems, next);
  });

  for (const server of HTTP_BACKENDS) {
    storeTest(`${server}: swapping a symlink renews the certificate without closing connections`, async (open, dir) => {
      const installVersion = async (version: string): Promise<string> => {
        const pems = await issueNodeCert(1);
        await writePemFiles(join(dir, version), pems);
        await symlink(version, join(dir, 'next'));
        await rename(join(dir, 'next'), join(dir, 'now'));
        return pems.cert;
      };
      await installVersion('0');
      const log = new EventEmitter();
      const logger = createLogger((_level, _message, fields) => log.emit(String(fields?.event)));
      const store = await open({ dir: join(dir, 'data'), tls: pemPathsIn(join(dir, 'now')), logger });
      const { address, redisAddress = '' } = await store.serve({
        listen: ANY_LOCAL_PORT,
        redisListen: ANY_LOCAL_PORT,
        server,
      });
      await using client = await Client.connect(address, { tls: { ca }, timeoutMs: 30_000, silenceMs: 30_000 });
      const states: string[] = [];
      client.on('state', (state) => states.push(state));
      for (const version of ['1', '2']) {
        // The reload is logged once all listener threads have adopted the certificate.
        const [cert] = await Promise.all([installVersion(version), once(log, 'tls-reloaded')]);
        for (const listener of [redisAddress, address]) assert.equal(await fetchServerCert(listener), cert);
        await client.put('a', version);
      }
      // The client never reconnected.
      assert.deepEqual(states, []);
    });
  }

  storeTest('a reloaded certificate causes a warning only if it omits hosts', async (_, dir) => {
    let poll = (): unknown => undefined;
    const after = (_ms: number, callback: () => void) => {
      poll = callback;
      return { cancel: () => undefined };
    };
    const warnings: unknown[] = [];
    const tls = await loadTls(await writePemFiles(dir, await issueNodeCert(1, { hosts: ['a'] })), {
      clock: { ...systemClock({ keepAlive: false }), after },
      logger: { ...SILENT_LOGGER, warn: (_message, fields) => warnings.push(fields) },
    });
    tls.watch();
    for (const hosts of [['a', 'b', '10.0.0.1'], ['b']]) {
      const pems = await issueNodeCert(1, { hosts });
      await writePemFiles(dir, pems);
      await poll();
      await poll();
      assert.equal(tls.credentials.pems.cert, pems.cert);
    }
    assert.deepEqual(warnings, [{ hosts: 'a, 10.0.0.1' }]);
  });

  storeTest('a process can take over a shared directory while the TLS files are invalid', async (open, dir) => {
    const options = { dir: join(dir, 'data'), shared: true, tls: await writePemFiles(dir, await issueNodeCert(1)) };
    // The first store to open a shared directory runs the node. The second takes over when the first closes.
    const [owner, ipcClient] = [await open(options), await open(options)];
    await writePemFiles(dir, { key: '' });
    await owner.close();
    await ipcClient.put('a', 'b');
  });

  storeTest(
    'when the CA is replaced in a running cluster, clients of the old CA are disconnected and rejected',
    async (open, dir) => {
      const peers = { 1: `127.0.0.1:${await freePort()}`, 2: `127.0.0.1:${await freePort()}` };
      let reloadCount = 0;
      const log: Logger['info'] = (_, fields) => {
        if (fields?.event === 'tls-reloaded') reloadCount++;
      };
      const logger = { debug: log, info: log, warn: log, error: log };
      const start = async (id: number) =>
        open({
          dir: join(dir, `data-${id}`),
          id,
          peers,
          logger,
          tls: { ...(await writePemFiles(join(dir, `${id}`), await issueNodeCert(id))), clientCerts: 'optional' },
        });
      const [store] = await Promise.all([start(1), start(2)]);
      const { address, redisAddress = '' } = await store.serve({ listen: ANY_LOCAL_PORT, redisListen: ANY_LOCAL_PORT });
      await using client = await Client.connect(address, {
        tls: await writePemFiles(join(dir, '0'), await issueClientCert('alice')),
        timeoutMs: 30_000,
      });
      const stolen = { ...(await issueClientCert('thief')), ca: BOTH_CAS };
      const thief = connect({ ...parseHostPort(redisAddress), ...stolen }).on('error', () => undefined);
      await once(thief.resume(), 'secureConnect');
      // Trust both CAs, switch to certificates of the new CA, then drop the old CA. Id 0 stands for the client. The new
      // CA is UNTRUSTED_CA, which is untrusted only at the start.
      const steps = [
        async () => ({ ca: BOTH_CAS }),
        async (id: number) => ({
          ...(await (id === 0 ? issueClientCert('alice', {}, UNTRUSTED_CA) : issueNodeCert(id, {}, UNTRUSTED_CA))),
          ca: BOTH_CAS,
        }),
        async () => ({ ca: UNTRUSTED_CA.cert }),
      ];
      for (const step of steps) {
        assert.equal(thief.destroyed, false);
        reloadCount = 0;
        for (const id of [0, 1, 2]) await writePemFiles(join(dir, `${id}`), await step(id));
        // Keeps writing until both nodes have reloaded their files.
        await pollUntil(async () => (await client.put('a', 'b').then(() => reloadCount)) === 2);
      }
      await client.put('a', 'c');
      await pollUntil(() => thief.destroyed);
      assertGolden(
        'caller of the old CA',
        clientRejectionReason(await sendAndReadReply(redisAddress, stolen, 'PING\r\n')),
      );
      const oldNode = { ...(await issueNodeCert(2)), ca: BOTH_CAS };
      assertGolden('caller of the old CA', peerRejectionReason(await sendAndReadReply(peers[1], oldNode, 'hello')));
    },
  );
});
