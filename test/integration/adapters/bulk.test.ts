// Tests adapters with reused buffers, and multi-key calls that fail partway.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { writeEach } from '../../../ts/adapters/bulk.js';
import { EraftLevel } from '../../../ts/adapters/level.js';
import { Store } from '../../../ts/embed/store.js';
import { withTempDir } from '../../support/directories.js';

test('the Level adapter copies keys and values, so a buffer can be reused after the call returns', () =>
  withTempDir(async (dir) => {
    await using store = await Store.open({ dir });
    const db = new EraftLevel<Buffer, Buffer>(store, { keyEncoding: 'buffer', valueEncoding: 'buffer' });
    await db.open();
    const buffer = Buffer.alloc(1);
    await Promise.all([1, 2, 3].map((i) => db.put(buffer.fill(i), buffer)));
    assert.deepEqual([...Buffer.concat(await db.values().all())], [1, 2, 3]);
  }));

test('a partially applied multi-key write has an unknown outcome', () =>
  withTempDir(async (dir) => {
    await using store = await Store.open({ dir });
    await assert.rejects(
      writeEach(['a', ''], (key) => store.put(key, '')),
      { outcome: 'unknown' },
    );
    await assert.rejects(
      writeEach([''], (key) => store.put(key, '')),
      { outcome: 'not-applied' },
    );
  }));

test('a multi-key read that fails for one key rejects with that error, not with an unknown outcome', () =>
  withTempDir(async (dir) => {
    await using store = await Store.open({ dir });
    const db = new EraftLevel(store);
    await db.open();
    await assert.rejects(db.hasMany(['a', 'b'.repeat(5_000)]), { code: 'ERAFT_KEY_TOO_LARGE' });
  }));
