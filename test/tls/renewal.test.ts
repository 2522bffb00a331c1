// Tests reloading of TLS files while a node is running.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { rename, rm, symlink } from 'node:fs/promises';
import { join } from 'node:path';
import { describe } from 'node:test';
import { connect } from 'node:tls';
import { systemClock } from '../../ts/base/clock.js';
import type { Logger } from '../../ts/base/logger.js';
import { Client } from '../../ts/client.js';
import { loadTls } from '../../ts/tls/load.js';
import { parseHostPort } from '../../ts/transport/address.js';
import {
  ANYWHERE,
  ca,
  EXPIRED,
  inFiles,
  knock,
  ofClient,
  ofNode,
  pathsIn,
  servedAt,
  THEIRS,
  until,
} from '../support/certificates.js';
import { goldenFile } from '../support/golden.js';
import { FRONTS } from '../support/http.js';
import { freePort } from '../support/ports.js';
import { storesTest } from '../support/stores.js';
import { clientRefusal, maskDates, peerRefusal } from './refusals.js';

const assertGolden = goldenFile(import.meta.url);
const BOTH = ca + THEIRS.cert;

describe('renewal', { concurrency: true }, () => {
  storesTest('invalid TLS files are reported, and the previous ones stay in use', async (_, dir) => {
    let look = (): unknown => undefined;
    const after = (_ms: number, run: () => void) => {
      look = run;
      return { cancel: () => undefined };
    };
    const [old, next] = [{ ...(await ofNode(1)), ca: BOTH }, await ofNode(1)];
    const tls = await loadTls(await inFiles(dir, old), {
      hasPeers: true,
      clock: { ...systemClock({ keepAlive: false }), after },
    });
    tls.watch();
    const problem = async (): Promise<string> => {
      await look();
      await look();
      return tls.status.problem ?? '';
    };
    for (const [files, label] of [
      [{ cert: next.cert.slice(0, 300) }, 'truncated certificate'],
      [{ cert: next.cert }, 'certificate without its key'],
      [{ key: '' }, 'empty key'],
      [{ ca: '' }, 'incomplete CA'],
      [{ ca: BOTH.slice(0, -100) }, 'incomplete CA'],
      [{ ca: next.ca.trimEnd() + THEIRS.cert }, 'CAs without a line break'],
      [{ ca: THEIRS.cert }, 'another CA'],
      [await ofNode(1, EXPIRED), 'expired certificate'],
      [await ofNode(2), 'certificate of another node'],
    ] as const) {
      await inFiles(dir, { ...old, ...files });
      assertGolden(label, maskDates(await problem()));
    }
    await rm(pathsIn(dir).key);
    assertGolden('missing key file', await problem());
    await inFiles(dir, { ...old, ca }); // Simulates a partly written file that still lacks the second CA.
    await look();
    assert.deepEqual(tls.credentials.pems, old);
    await inFiles(dir, next);
    assert.equal(await problem(), '');
    assert.deepEqual(tls.credentials.pems, next);
  });

  for (const server of FRONTS) {
    storesTest(`${server}: swapping a symlink renews the certificate without closing connections`, async (open, dir) => {
      const mount = async (version: string): Promise<string> => {
        const pems = await ofNode(1);
        await inFiles(join(dir, version), pems);
        await symlink(version, join(dir, 'next'));
        await rename(join(dir, 'next'), join(dir, 'now'));
        return pems.cert;
      };
      await mount('0');
      const store = await open({ dir: join(dir, 'data'), tls: pathsIn(join(dir, 'now')) });
      const { address, redisAddress = '' } = await store.serve({ listen: ANYWHERE, redis: ANYWHERE, server });
      await using client = await Client.connect(address, { tls: { ca }, timeoutMs: 30_000, silenceMs: 30_000 });
      const states: string[] = [];
      client.on('state', (state) => states.push(state));
      for (const version of ['1', '2']) {
        const cert = await mount(version);
        await until(async () => (await servedAt(redisAddress)) === cert);
        assert.equal(await servedAt(address), cert);
        await client.put('a', version);
      }
      assert.deepEqual(states, []);
    });
  }

  storesTest('a process can take over a shared directory while the TLS files are invalid', async (open, dir) => {
    const options = { dir: join(dir, 'data'), shared: true, tls: await inFiles(dir, await ofNode(1)) };
    const [holder, other] = [await open(options), await open(options)];
    await inFiles(dir, { key: '' });
    await holder.close();
    await other.put('a', 'b');
  });

  storesTest(
    'when the CA is replaced in a running cluster, clients of the old CA are disconnected and rejected',
    async (open, dir) => {
      const peers = { 1: `127.0.0.1:${await freePort()}`, 2: `127.0.0.1:${await freePort()}` };
      let renewals = 0;
      const log: Logger['info'] = (_, fields) => {
        if (fields?.event === 'tls-reloaded') renewals++;
      };
      const logger = { debug: log, info: log, warn: log, error: log };
      const start = async (id: number) =>
        open({
          dir: join(dir, `data-${id}`),
          id,
          peers,
          logger,
          tls: await inFiles(join(dir, `${id}`), await ofNode(id)),
        });
      const [store] = await Promise.all([start(1), start(2)]);
      const { address, redisAddress = '' } = await store.serve({ listen: ANYWHERE, redis: ANYWHERE });
      await using client = await Client.connect(address, {
        tls: await inFiles(join(dir, '0'), await ofClient('alice')),
        timeoutMs: 30_000,
      });
      const stolen = { ...(await ofClient('thief')), ca: BOTH };
      const thief = connect({ ...parseHostPort(redisAddress), ...stolen }).on('error', () => undefined);
      await once(thief.resume(), 'secureConnect');
      const steps = [
        async () => ({ ca: BOTH }),
        async (id: number) => ({
          ...(await (id === 0 ? ofClient('alice', {}, THEIRS) : ofNode(id, {}, THEIRS))),
          ca: BOTH,
        }),
        async () => ({ ca: THEIRS.cert }),
      ];
      for (const step of steps) {
        assert.equal(thief.destroyed, false);
        renewals = 0;
        for (const id of [0, 1, 2]) await inFiles(join(dir, `${id}`), await step(id));
        await until(async () => (await client.put('a', 'b').then(() => renewals)) === 2);
      }
      await client.put('a', 'c');
      await until(() => thief.destroyed);
      assertGolden('caller of the old CA', clientRefusal(await knock(redisAddress, stolen, 'PING\r\n')));
      const oldNode = { ...(await ofNode(2)), ca: BOTH };
      assertGolden('caller of the old CA', peerRefusal(await knock(peers[1], oldNode, 'hello')));
    },
  );
});
