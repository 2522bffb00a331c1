import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { Catalog } from '../../../ts/backup/catalog.js';
import { openBackupTarget } from '../../../ts/backup/location.js';
import { Store } from '../../../ts/index.js';
import { pollUntil } from '../../support/certificates.js';
import { withTempDir } from '../../support/directories.js';

const DAY_MS = 86_400_000;

async function waitForNewPoint({ cluster }: Store): Promise<void> {
  const nowMs = Date.now();
  await pollUntil(async () => ((await cluster.backupStatus())?.newestPointMs ?? 0) > nowMs);
}

for (const thread of ['caller', 'worker'] as const) {
  test(`a store on the ${thread} thread backs up to a directory, and continues after it is reopened`, () =>
    withTempDir(async (root) => {
      const options = { dir: join(root, 'data'), thread };
      {
        await using store = await Store.open(options);
        await assert.rejects(store.cluster.setBackup({ target: '/dev/null/backups' }), { code: 'ERAFT_BAD_REQUEST' });
        await assert.rejects(store.cluster.setBackup({ target: root, retentionMs: 7 }), RangeError);
        await store.cluster.setBackup({ target: join(root, 'backups'), fullEveryMs: 2_000 });
        await waitForNewPoint(store);
        await store.put('key', 'value');
      }
      await using store = await Store.open(options);
      await waitForNewPoint(store);
      assert.deepEqual((await store.status()).backup?.gaps, []);
    }));
}

test('a retention that is not named stays as it is, and deletes nothing from an earlier target', () =>
  withTempDir(async (root) => {
    const [target, retentionMs] = [join(root, 'backups'), 30 * DAY_MS];
    await using store = await Store.open({ dir: join(root, 'data') });
    await store.put('key', 'value');
    const writer = { clusterId: (await store.status()).clusterId ?? assert.fail(), random: Math.random };
    const catalog = await Catalog.open(openBackupTarget(target), { writer });
    for (const timeMs of [Date.now() - 20 * DAY_MS, Date.now() - 10 * DAY_MS])
      await catalog.addFull(catalog.newPoint({ startedAtMs: timeMs, timeMs, positions: '' }), store.backup());

    await assert.rejects(store.cluster.setBackup({ target }), { code: 'ERAFT_BAD_REQUEST' });
    await store.cluster.setBackup({ target, retentionMs });
    await store.cluster.setBackup({ target, fullEveryMs: DAY_MS / 2 });
    const status = await store.cluster.backupStatus();
    assert.deepEqual([status?.retentionMs, status?.fullEveryMs], [retentionMs, DAY_MS / 2]);
  }));
