// Tests real data directories: rollback to an older copy, the `mustExist` option, and disk usage.
import assert from 'node:assert/strict';
import { cp, readdir, rename, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { type EraftError, Store } from '../../../ts/index.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';
import { eventually } from '../../support/eventually.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, goldenErrors } from '../../support/messages.js';
import { freePort } from '../../support/ports.js';
import { StoreCluster } from './store-cluster.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

/** The ways to run an embedded node, each of which has its own path for reporting a failure. */
const HOSTS = { 'in the calling thread': {}, 'in a worker': { thread: 'worker' }, shared: { shared: true } } as const;
type HostOptions = (typeof HOSTS)[keyof typeof HOSTS];

for (const [host, options] of Object.entries(HOSTS)) {
  const shards = host === 'in a worker' ? 2 : 1;
  const name = `restoring an old copy of a data directory loses no acknowledged write; ${host}, ${shards} shards`;
  test(name, { timeout: TEST_TIMEOUT_MS }, () => withTempDir((dir) => checkRollback(dir, shards, options)));
}

/** Returns the error with which a store fails while it opens, or afterwards. Its calls must then reject. */
async function failureOf(opening: Promise<Store>): Promise<EraftError> {
  const opened = await opening.catch((error: EraftError) => error);
  if (!(opened instanceof Store)) return opened;
  await using store = opened;
  const failure = await new Promise<EraftError>((resolve) => store.on('failed', resolve));
  await assert.rejects(store.ready(), { code: failure.code });
  await assert.rejects(store.put('c', ''), { code: failure.code, outcome: 'not-applied' });
  return failure;
}

async function checkRollback(dir: string, shards: number, hostOptions: HostOptions): Promise<void> {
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
  // write, but node 2 remembers a later start of node 3, so the rollback is detected and node 3 stops.
  const openNode3 = () => Store.open({ ...cluster.optionsOf(3), ...hostOptions });
  await cluster.open(2);
  const failure = await failureOf(openNode3());
  assert.equal(failure.code, 'ERAFT_LOG_LOST');
  assertMentions(failure.message, 'node 2', 'eraft node replace 3');
  await cluster.close(2);
  await assert.rejects(openNode3(), { code: 'ERAFT_LOG_LOST', explanation: failure.explanation });

  await cluster.open(1, 2);
  const text = cluster.store(2).as('utf8', 'utf8');
  assert.equal(await text.get('b', { timeoutMs: 30_000 }), 'confirmed');
  const replacement = { dir: cluster.dataDir(4), join: addresses[1] ?? '', peerListen: addresses[3] ?? '' };
  await using node4 = await Store.open(replacement);
  await cluster.store(2).cluster.replace(3, node4.id, { timeoutMs: 30_000 });
  await cluster.close(1);
  assert.equal(await text.get('b', { timeoutMs: 30_000 }), 'confirmed');
}

test('a standalone store whose incarnations file is deleted does not open until the file is back', () =>
  withTempDir(async (dir) => {
    await (await Store.open({ dir })).close();
    await rename(join(dir, 'incarnations'), join(dir, 'moved'));
    await assert.rejects(Store.open({ dir }), goldenError('standalone store', 'ERAFT_LOG_LOST', { mentions: [dir] }));
    await rename(join(dir, 'moved'), join(dir, 'incarnations'));
    await (await Store.open({ dir })).close();
  }));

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
