// Tests that embedded stores can form a cluster and replace a lost node using only their peer ports, without
// `serve()`, which opens a port for clients.
import assert from 'node:assert/strict';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { Store } from '../../../ts/index.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';
import { freePort } from '../../support/ports.js';

test('a single store grows to three voters, and a lost node can be replaced', { timeout: TEST_TIMEOUT_MS }, () =>
  withTempDir(async (root) => {
    const addresses = await Promise.all([1, 2, 3, 4].map(async () => `127.0.0.1:${await freePort()}`));
    const [address1, address2, address3, address4] = addresses as [string, string, string, string];
    const dir = (name: string): string => join(root, name);
    const stores = [await Store.open({ dir: dir('a'), peerListen: address1 })];
    try {
      const [firstStore] = stores as [Store];
      await firstStore.ready(); // A new node with a peer address waits 4 s before it forms a cluster.
      await firstStore.put('k', 'v');
      stores.push(await Store.open({ dir: dir('b'), peerListen: address2, join: address1 }));
      // `join` lists both existing nodes, separated by a comma, because either may be the leader.
      stores.push(await Store.open({ dir: dir('c'), peerListen: address3, join: [address1, address2].join() }));
      const voters = async (): Promise<number[]> => {
        const nodes = await firstStore.cluster.nodes();
        return nodes.filter(({ role }) => role === 'voter').map(({ id }) => id);
      };
      // `cluster.nodes()` resolves without I/O, so the loop must yield to the event loop.
      while ((await voters()).length < 3) await setImmediate();
      // Node 3 is lost together with its data. Its replacement joins as node 4.
      await stores.pop()?.close();
      await rm(dir('c'), { recursive: true });
      const replacement = await Store.open({ dir: dir('c'), peerListen: address4, join: address2 });
      stores.push(replacement);
      await firstStore.cluster.replace(3, replacement.id);
      assert.deepEqual(await voters(), [1, 2, 4]);
      assert.equal(await replacement.as('utf8', 'utf8').get('k'), 'v');
    } finally {
      await Promise.all(stores.map((store) => store.close()));
    }
  }),
);

test('a store without a peer listener rejects join requests', { timeout: TEST_TIMEOUT_MS }, () =>
  withTempDir(async (root) => {
    await using standalone = await Store.open({ dir: join(root, 'a') });
    // A well-formed request with arbitrary values.
    const joinRequest = { directoryId: '1'.repeat(16), address: '127.0.0.1:1', version: '1', levelMin: 1, levelMax: 1 };
    await assert.rejects(standalone.cluster.join(joinRequest), { code: 'ERAFT_BAD_REQUEST', message: /--peer-listen/ });
  }),
);
