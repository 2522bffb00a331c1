// Tests nodes that restart at new addresses after a membership change. Each test first removes a node to cause that
// change.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { Store } from '../../../ts/index.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';
import { freePort } from '../../support/ports.js';

test(
  'when all nodes change their addresses, they reconnect using the configured peers',
  { timeout: TEST_TIMEOUT_MS },
  () =>
    withTempDir(async (root) => {
      /** Opens the nodes, each at a new port. */
      const open = async (ids: readonly number[]): Promise<Store[]> => {
        const addresses = ids.map(async (id) => [id, `127.0.0.1:${await freePort()}`] as const);
        const peers = Object.fromEntries(await Promise.all(addresses));
        return Promise.all(ids.map((id) => Store.open({ dir: join(root, `${id}`), id, peers, timeoutMs: 30_000 })));
      };
      const close = (stores: readonly Store[]) => Promise.all(stores.map((store) => store.close()));
      const before = await open([1, 2, 3]);
      await before[0]?.put('k', 'v');
      await before[0]?.cluster.remove(3, { force: true });
      await close(before);
      for (let addressChanges = 0; addressChanges < 2; addressChanges += 1) {
        const after = await open([1, 2]);
        try {
          assert.equal(await after[0]?.as('utf8', 'utf8').get('k'), 'v');
        } finally {
          await close(after);
        }
      }
    }),
);

test(
  'when one node changes its address repeatedly, the others reconnect to it each time',
  { timeout: TEST_TIMEOUT_MS },
  () =>
    withTempDir(async (root) => {
      const freeAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`;
      const ids = [1, 2, 3, 4];
      const peers = Object.fromEntries(await Promise.all(ids.map(async (id) => [id, await freeAddress()] as const)));
      const open = (id: number, peerAddresses = peers): Promise<Store> =>
        Store.open({ dir: join(root, `${id}`), id, peers: peerAddresses, timeoutMs: 30_000 });
      const stores = await Promise.all(ids.map((id) => open(id)));
      const firstStore = stores[0] as Store;
      await firstStore.cluster.remove(4);
      for (let addressChanges = 0; addressChanges < 3; addressChanges += 1) {
        await stores[1]?.close();
        stores[1] = await open(2, { ...peers, 2: await freeAddress() });
        for (;;) {
          const nodes = await firstStore.cluster.nodes();
          if (nodes.every(({ connected }) => connected)) break;
        }
      }
      await Promise.all(stores.map((store) => store.close()));
    }),
);
