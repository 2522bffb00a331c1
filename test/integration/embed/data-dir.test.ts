// Tests real data directories: rollback to an older copy, the `mustExist` option, and disk usage.
import assert from 'node:assert/strict';
import { cp, readdir, rename, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { Store } from '../../../ts/index.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';
import { eventually } from '../../support/eventually.js';
import { goldenFile } from '../../support/golden.js';
import { goldenErrors } from '../../support/messages.js';
import { freePort } from '../../support/ports.js';
import { StoreCluster } from './store-cluster.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

for (const shards of [1, 2]) {
  const name = `restoring an old copy of a data directory loses no acknowledged write; ${shards} shards`;
  test(name, { timeout: TEST_TIMEOUT_MS }, () => withTempDir((dir) => checkRollback(dir, shards)));
}

async function checkRollback(dir: string, shards: number): Promise<void> {
  const ports = { 1: await freePort(), 2: await freePort(), 3: await freePort() };
  const addresses = Object.fromEntries(Object.entries(ports).map(([id, port]) => [id, `127.0.0.1:${port}`]));
  await using cluster = new StoreCluster(dir, addresses);
  await cluster.open(1, 2, 3);
  await cluster.store(1).put('a', '1', { timeoutMs: 30_000 });
  if (shards > 1) await cluster.store(1).cluster.split('m');
  await cluster.waitUntilConnected(3, 2);
  await cluster.close(3);
  const oldCopyDir = join(dir, 'last-night');
  await cp(cluster.dataDir(3), oldCopyDir, { recursive: true });
  await cluster.open(3);
  // Let nodes 1 and 2 record this start of node 3, of which the copy knows nothing.
  await cluster.waitUntilConnected(2, 3);
  await cluster.waitUntilConnected(3, 1);
  await cluster.close(2);
  await cluster.store(1).put('b', 'confirmed', { timeoutMs: 30_000 }); // Only nodes 1 and 3 have this write.
  await cluster.close(1, 3);
  await rm(cluster.dataDir(3), { recursive: true });
  await rename(oldCopyDir, cluster.dataDir(3));

  // Node 2 never received the write, and the old copy of node 3 lacks it. The two could form a quorum and lose the
  // write, but node 2 remembers a later start of node 3, so the rollback is detected and node 3 does not vote.
  const rollbackDetected = cluster.waitForLog('data-loss-suspected');
  await cluster.open(2, 3);
  await rollbackDetected;
  const noLeader = { code: /^ERAFT_(UNAVAILABLE|READ_TIMEOUT)$/ };
  await assert.rejects(cluster.store(2).get('b', { timeoutMs: 2_000 }), noLeader);
  const repaired = cluster.waitForLog('log-repaired');
  await cluster.open(1);
  // A view of the store with string keys and values.
  const text = cluster.store(2).as('utf8', 'utf8');
  assert.equal(await text.get('b', { timeoutMs: 30_000 }), 'confirmed');
  await repaired;
  // Only the log of the meta group is repaired. Node 3's replicas of data shards may have lost data too, so the
  // cluster replaces them. Wait until no node reports a problem and every shard has three replicas again.
  while ((await cluster.store(3).status()).nodes.some(({ problem }) => problem !== undefined)) await setTimeout(5);
  while ((await cluster.store(1).cluster.shards()).shards.some(({ nodes }) => nodes.length < 3)) await setTimeout(5);
  await cluster.close(1);
  assert.equal(await text.get('b', { timeoutMs: 30_000 }), 'confirmed');
  await cluster.store(3).put('c', 'node 3 votes again', { timeoutMs: 30_000 });
}

test('with mustExist, opening a missing store fails and creates no files', () =>
  withTempDir(async (dir) => {
    const path = join(dir, 'mounted', 'data');
    const opening = Store.open({ dir: path, mustExist: true });
    await assert.rejects(opening, goldenError('missing store', 'ERAFT_DATA_MISSING', { mentions: [path] }));
    assert.deepEqual(await readdir(dir), []);
    await (await Store.open({ dir: path })).close();
    await (await Store.open({ dir: path, mustExist: true })).close();
  }));

test('a store with one key uses less than 5 MiB of disk', () =>
  withTempDir(async (dir) => {
    await using store = await Store.open({ dir });
    await store.put('a', '1');
    // A background thread may rename a spare WAL segment between `readdir` and `stat`.
    const bytes = await eventually(async () => {
      let total = 0;
      for (const entry of await readdir(dir, { recursive: true, withFileTypes: true })) {
        if (entry.isFile()) total += (await stat(join(entry.parentPath, entry.name))).size;
      }
      return total;
    });
    assert.ok(bytes < 5 * 2 ** 20, `${bytes} bytes`);
  }));

test('with `peers: undefined`, opening fails instead of starting a standalone store', () =>
  withTempDir(async (dir) => {
    await assert.rejects(Store.open({ dir, id: 1, peers: undefined } as never), { code: 'ERAFT_CONFIG' });
  }));

test('when a member restarts with an empty data directory, ready() fails instead of waiting', () =>
  withTempDir(async (dir) => {
    const peers = { 1: `127.0.0.1:${await freePort()}`, 2: `127.0.0.1:${await freePort()}` };
    const open = (id: number, name: string) => Store.open({ dir: join(dir, name), id, peers, timeoutMs: 60_000 });
    await using first = await open(1, 'first');
    {
      await using _second = await open(2, 'second');
      await first.put('k', '');
    }
    await using moved = await open(2, 'moved');
    await assert.rejects(moved.ready(), { code: 'ERAFT_IDENTITY_MISMATCH' });
  }));
