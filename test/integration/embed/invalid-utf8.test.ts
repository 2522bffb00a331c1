// Tests a write through `store.as('utf8', 'utf8')` whose result contains a value that is not valid UTF-8.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Store } from '../../../ts/index.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';
import { goldenFile } from '../../support/golden.js';
import { goldenErrors } from '../../support/messages.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

test(
  'a failed condition on a non-UTF-8 value is reported as not applied, and does not affect other calls',
  { timeout: TEST_TIMEOUT_MS },
  () =>
    withTempDir(async (dir) => {
      await using store = await Store.open({ dir });
      const kv = store.as('utf8', 'utf8');
      const keys = ['a', 'b'];
      for (const key of keys) await store.put(key, Uint8Array.of(0xff));
      const failing = kv.transact([{ put: 'a', value: '' }], { when: keys.map((key) => ({ key, exists: false })) });
      const nextWrite = kv.increment('n', 7);
      await assert.rejects(failing, { outcome: 'not-applied' });
      await assert.rejects(
        failing,
        goldenError('failed condition on a value that is not UTF-8', 'ERAFT_DECODE_FAILED'),
      );
      assert.equal((await nextWrite).value, 7);
    }),
);
