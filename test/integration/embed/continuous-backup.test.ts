import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { Store } from '../../../ts/index.js';
import { pollUntil } from '../../support/certificates.js';
import { withTempDir } from '../../support/directories.js';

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
