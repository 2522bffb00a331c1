// Tests stores that share a data directory within one process. shared-processes.test.ts covers crashes and exits.
//
// In a *takeover*, an IPC client becomes the new owner after the old one has exited.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readdir, rename, rm, stat } from 'node:fs/promises';
import { connect } from 'node:net';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { Client } from '../../../ts/client.js';
import { warmUp } from '../../../ts/embed/shared/warm-up.js';
import type { EraftError, Store } from '../../../ts/index.js';
import { openStorage, type StorageOptions } from '../../../ts/storage/index.js';
import { freePort } from '../../support/ports.js';
import { seededBytes } from '../../support/seeds.js';
import { storeTest } from '../../support/stores.js';

const shared = true;
const waitForFailure = (store: Store) => new Promise<EraftError>((resolve) => store.once('failed', resolve));

// The long name exceeds the limit on the length of a Unix socket path.
for (const name of ['short', 'long-'.repeat(40)]) {
  storeTest(
    `of stores that open together, one is the owner, and another takes over when it closes; name length ${name.length}`,
    async (open, root) => {
      const dir = join(root, name);
      const stores = new Set(await Promise.all(Array.from({ length: 6 }, () => open({ dir, shared }))));
      assert.equal((await stat(join(dir, 'shared'))).mode & 0o777, 0o700);
      const increments: Promise<{ value: number }>[] = [];
      while (stores.size > 0) {
        // A read completes only once there is an owner again.
        await Promise.all([...stores].map((store) => store.has('n')));
        const [owner, secondOwner] = [...stores].filter((store) => store.ownsDirectory);
        assert.ok(owner !== undefined && secondOwner === undefined);
        stores.delete(owner);
        for (const store of stores) increments.push(store.increment('n'));
        await owner.close();
      }
      const values = (await Promise.all(increments)).map(({ value }) => value).sort((a, b) => a - b);
      assert.deepEqual(
        values,
        increments.map((_, i) => i + 1),
      );
      // Nothing was created next to the data directory, and the socket file is gone.
      assert.deepEqual([await readdir(root), (await readdir(join(dir, 'shared'))).includes('socket')], [[name], false]);
    },
  );
}

storeTest('an IPC client supports the same calls as the owner', async (open) => {
  const [owner, ipcClient] = [await open({ shared }), await open({ shared })];
  await ipcClient.ready();
  for (const property of ['id', 'clusterId', 'leader', 'role'] as const)
    assert.deepEqual(ipcClient[property], owner[property]);
  const value = seededBytes(1 << 20);
  await ipcClient.put('large', value);
  // 24 MiB of responses, to exercise the connection's backpressure.
  const reads = Array.from({ length: 24 }, () => ipcClient.get('large'));
  for (const read of await Promise.all(reads)) assert.ok(read !== undefined && value.equals(read));
  const [before, metrics, after] = [await owner.metrics(), await ipcClient.metrics(), await owner.metrics()];
  assert.ok(before.commitIndex <= metrics.commitIndex && metrics.commitIndex <= after.commitIndex);
  assert.ok((await buffer(ipcClient.backup())).length > value.length);
  assert.equal((await ipcClient.compact()).length, 1);
});

storeTest(
  'a new owner serves at the same address, and leads all shards without waiting for an election timeout',
  async (open) => {
    const options = { shared, electionTimeoutMs: 600_000 };
    const [owner, ipcClient] = [await open(options), await open(options)];
    const listen = `127.0.0.1:${await freePort()}`;
    await Promise.all([owner.serve({ listen }), ipcClient.serve({ listen })]);
    await using client = await Client.connect(listen, { timeoutMs: 30_000 });
    await client.cluster.split('m');
    await client.increment('z');
    await Promise.all([new Promise<void>((resolve) => ipcClient.once('takeover', resolve)), owner.close()]);
    assert.equal((await client.increment('z')).value, 2);
  },
);

storeTest('the data directory of a cluster member can be shared', async (open, dir) => {
  const peers = { 1: `127.0.0.1:${await freePort()}`, 2: `127.0.0.1:${await freePort()}` };
  const [owner, ipcClient] = [await open({ shared, id: 1, peers }), await open({ shared, id: 1, peers })];
  await assert.rejects(ipcClient.ready({ timeoutMs: 1 }), { code: 'ERAFT_UNAVAILABLE' });
  await assert.rejects(open({ shared, id: 2, peers }), { code: 'ERAFT_DATA_MISMATCH' });
  await open({ dir: join(dir, '2'), id: 2, peers });
  await ipcClient.increment('n');
  await owner.close();
  assert.equal((await ipcClient.increment('n')).value, 2);
});

test('the warm-up completes and writes no files', async () => {
  // An IPC client warms up by running an in-memory node, so that the node's code is already JIT-compiled at a takeover.
  await warmUp();
  await assert.rejects(stat('/warm-up'), { code: 'ENOENT' });
});

storeTest('a directory cannot be opened as shared and as exclusive at the same time', async (open) => {
  const exclusive = await open();
  await assert.rejects(open({ shared, timeoutMs: 50 }), { code: 'ERAFT_DATA_LOCKED', message: /shared: true/ });
  await exclusive.close();
  await open({ shared });
  await assert.rejects(open(), { code: 'ERAFT_DATA_LOCKED' });
});

storeTest('malformed IPC data closes only its own connection', async (open, dir) => {
  const [, ipcClient] = [await open({ shared }), await open({ shared })];
  // Each starts with a u32 length: a huge message, an empty one, invalid JSON, and a truncated client frame.
  for (const garbage of ['\xff\xff\xff\xff', '\0\0\0\0', '\x02\0\0\0\0{', '\x01\0\0\0\x02']) {
    const socket = connect(join(dir, 'shared/socket')).resume();
    socket.write(garbage, 'latin1');
    await once(socket, 'close');
  }
  await ipcClient.put('k', 'v');
});

storeTest('when the node fails, the owner and all IPC clients fail', async (open, dir) => {
  const [owner, ipcClient] = [await open({ shared }), await open({ shared })];
  // The server only keeps the event loop alive. Deleting the lock file then makes the node fail.
  await using _keepsAlive = await owner.serve({ listen: `127.0.0.1:${await freePort()}` });
  await Promise.all([waitForFailure(owner), waitForFailure(ipcClient), rm(join(dir, 'LOCK'))]);
  await assert.rejects(ipcClient.put('k', 'v'), { code: 'ERAFT_FAILED', outcome: 'not-applied' });
  await assert.rejects(open({ shared }), { code: 'ERAFT_FAILED' });
});

for (const code of ['ERAFT_DATA_MISSING', 'ERAFT_WRONG_CLUSTER']) {
  storeTest(`if the data directory is replaced during a takeover, calls fail with ${code}`, async (open, root) => {
    const dir = join(root, 'data');
    let directoryReplaced = Promise.resolve();
    // The IPC client's takeover waits until the directory has been moved away. For ERAFT_WRONG_CLUSTER, a new cluster
    // is also created in its place.
    const environment = {
      openStorage: (options: StorageOptions) => directoryReplaced.then(() => openStorage(options)),
    };
    const [owner, ipcClient] = [await open({ dir, shared }), await open({ dir, shared }, { environment })];
    await ipcClient.ready();
    directoryReplaced = owner.close().then(async () => {
      await rename(dir, `${dir}-old`);
      if (code === 'ERAFT_WRONG_CLUSTER') await open({ dir, shared });
    });
    await directoryReplaced;
    await assert.rejects(ipcClient.put('k', 'v'), { code });
  });
}
