// Tests real data directories: rollback to an older copy, the `mustExist` option, and disk usage.
import assert from 'node:assert/strict';
import { cp, readdir, rename, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { EraftError, Store } from '../../ts/index.js';
import { TEST_MS, withFolder } from '../support/directories.js';
import { goldenFile } from '../support/golden.js';
import { goldenErrors } from '../support/messages.js';
import { freePort } from '../support/ports.js';
import { Trio } from './trio.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

for (const shards of [1, 2]) {
  const name = `restoring an old copy of a data directory loses no acknowledged write; ${shards} shards`;
  test(name, { timeout: TEST_MS }, () => withFolder((dir) => oldCopy(dir, shards)));
}

async function oldCopy(dir: string, shards: number): Promise<void> {
  const peers = { 1: await freePort(), 2: await freePort(), 3: await freePort() };
  const addresses = Object.fromEntries(Object.entries(peers).map(([id, port]) => [id, `127.0.0.1:${port}`]));
  await using trio = new Trio(dir, addresses);
  await trio.open(1, 2, 3);
  await trio.store(1).put('a', '1', { timeoutMs: 30_000 });
  if (shards > 1) await trio.store(1).cluster.split('m');
  await trio.connected(3, 2);
  await trio.close(3);
  const old = join(dir, 'last-night');
  await cp(trio.folder(3), old, { recursive: true });
  await trio.open(3);
  await trio.connected(2, 3);
  await trio.connected(3, 1);
  await trio.close(2);
  await trio.store(1).put('b', 'confirmed', { timeoutMs: 30_000 }); // Only nodes 1 and 3 have this write.
  await trio.close(1, 3);
  await rm(trio.folder(3), { recursive: true });
  await rename(old, trio.folder(3));

  // Node 2 never received the write, and the old copy of node 3 lacks it. Without rollback detection, the two would
  // form a quorum and lose it.
  const noticed = trio.logs('data-loss-suspected');
  await trio.open(2, 3);
  await noticed;
  await assert.rejects(trio.store(2).get('b', { timeoutMs: 2_000 }), (error) => EraftError.is(error));
  const whole = trio.logs('log-repaired');
  await trio.open(1);
  const text = trio.store(2).as('utf8', 'utf8');
  assert.equal(await text.get('b', { timeoutMs: 30_000 }), 'confirmed');
  await whole;
  // Shards discard replicas that may have lost data, and create new ones on that node. Wait until they are done.
  while ((await trio.store(3).status()).nodes.some(({ problem }) => problem !== undefined)) await setTimeout(5);
  while ((await trio.store(1).cluster.shards()).shards.some(({ nodes }) => nodes.length < 3)) await setTimeout(5);
  await trio.close(1);
  assert.equal(await text.get('b', { timeoutMs: 30_000 }), 'confirmed');
  await trio.store(3).put('c', 'node 3 votes again', { timeoutMs: 30_000 });
}

test('with mustExist, opening a missing store fails and creates no files', () =>
  withFolder(async (dir) => {
    const path = join(dir, 'mounted', 'data');
    const wrong = Store.open({ dir: path, mustExist: true });
    await assert.rejects(wrong, goldenError('missing store', 'ERAFT_DATA_MISSING', { mentions: [path] }));
    assert.deepEqual(await readdir(dir), []);
    await (await Store.open({ dir: path })).close();
    await (await Store.open({ dir: path, mustExist: true })).close();
  }));

test('a store with one key uses less than 5 MiB of disk', () =>
  withFolder(async (dir) => {
    await using store = await Store.open({ dir });
    await store.put('a', '1');
    let bytes = 0;
    for (const entry of await readdir(dir, { recursive: true, withFileTypes: true })) {
      if (entry.isFile()) bytes += (await stat(join(entry.parentPath, entry.name))).size;
    }
    assert.ok(bytes < 5 * 2 ** 20, `${bytes} bytes`);
  }));
