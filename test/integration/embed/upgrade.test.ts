// Tests upgrading embedded stores to the next version of eraft, following docs/how-to/operate/upgrade.md.
//
// After the feature level has risen, an older version can no longer open the data.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { Store } from '../../../ts/index.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';
import { makeNextVersion, NEXT_VERSION } from '../../support/next-version.js';
import { freePort } from '../../support/ports.js';

type Eraft = typeof import('../../../ts/index.js');

/** Builds and imports a fake next version: a copy of this build with one more feature level. */
async function importNextVersion(root: string): Promise<Eraft> {
  makeNextVersion(join(root, 'next'));
  return (await import(pathToFileURL(join(root, 'next/build/dist/index.js')).href)) as Eraft;
}

async function waitForLevelAbove(level: number, store: Store): Promise<void> {
  // `status()` resolves without I/O, so the loop must yield to the event loop.
  while (((await store.status()).featureLevel ?? 0) <= level) await setImmediate();
}

const versionError = { code: 'ERAFT_VERSION', message: new RegExp(NEXT_VERSION) };

test(
  'a standalone store opens with the next version, and then rejects the old version',
  { timeout: TEST_TIMEOUT_MS },
  () =>
    withTempDir(async (root) => {
      const dir = join(root, 'data');
      const oldStore = await Store.open({ dir });
      await oldStore.put('k', 'v');
      const { featureLevel: oldLevel = 0 } = await oldStore.status();
      await oldStore.close();
      const nextVersion = await importNextVersion(root);
      const store = await nextVersion.Store.open({ dir });
      assert.equal(await store.as('utf8', 'utf8').get('k'), 'v');
      await waitForLevelAbove(oldLevel, store);
      await store.close();
      await assert.rejects(Store.open({ dir }), versionError);
      await (await nextVersion.Store.open({ dir })).close();
    }),
);

test(
  'in a rolling upgrade, the feature level rises only after all nodes are upgraded',
  { timeout: TEST_TIMEOUT_MS },
  () =>
    withTempDir(async (root) => {
      const nextVersion = await importNextVersion(root);
      const ids = [1, 2, 3];
      const peers = Object.fromEntries(
        await Promise.all(ids.map(async (id) => [id, `127.0.0.1:${await freePort()}`] as const)),
      );
      const open = (eraft: { Store: typeof Store }, id: number) =>
        eraft.Store.open({ dir: join(root, `${id}`), id, peers, timeoutMs: 30_000 });
      const stores = new Map(await Promise.all(ids.map(async (id) => [id, await open({ Store }, id)] as const)));
      const levelOf = async (id: number) => (await stores.get(id)?.status())?.featureLevel ?? 0;
      try {
        await stores.get(1)?.increment('n');
        const oldLevel = await levelOf(1);
        for (const id of ids) {
          assert.equal(await levelOf(id), oldLevel);
          await stores.get(id)?.close();
          const store = await open(nextVersion, id);
          stores.set(id, store);
          await store.ready();
          await store.increment('n');
        }
        for (const store of stores.values()) await waitForLevelAbove(oldLevel, store);
        // One increment before the upgrade, and one for each upgraded node.
        assert.equal(await stores.get(1)?.as('utf8', 'utf8').get('n'), '4');
        await stores.get(2)?.close();
        await assert.rejects(open({ Store }, 2), versionError);
      } finally {
        await Promise.all([...stores.values()].map((store) => store.close()));
      }
    }),
);
