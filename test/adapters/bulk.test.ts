// Buffers that are used again, and calls of many keys that fail half-way.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftLevel } from '../../ts/adapters/level.js';
import { writeEach } from '../../ts/adapters/many.js';
import { Store } from '../../ts/embed/store.js';
import { withFolder } from '../support/directories.js';

test('Level copies keys and values before a call returns', () =>
  withFolder(async (dir) => {
    await using store = await Store.open({ dir });
    const db = new EraftLevel<Buffer, Buffer>(store, { keyEncoding: 'buffer', valueEncoding: 'buffer' });
    await db.open();
    const buffer = Buffer.alloc(1);
    await Promise.all([1, 2, 3].map((i) => db.put(buffer.fill(i), buffer)));
    assert.deepEqual([...Buffer.concat(await db.values().all())], [1, 2, 3]);
  }));

test('a call of which a part was applied does not say that nothing was', () =>
  withFolder(async (dir) => {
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

test('a read of which a part fails says why, not that its outcome is unknown', () =>
  withFolder(async (dir) => {
    await using store = await Store.open({ dir });
    const db = new EraftLevel(store);
    await db.open();
    await assert.rejects(db.hasMany(['a', 'b'.repeat(5_000)]), { code: 'ERAFT_KEY_TOO_LARGE' });
  }));
