// Tests how a node divides the limits on open files and memory.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MiB } from '../../../ts/base/limits.js';
import {
  checkMemoryLimit,
  checkOpenFilesLimit,
  descriptorShares,
  fitToMemory,
} from '../../../ts/base/process-limits.js';
import { loadSettings } from '../../../ts/cli/config/load.js';
import { buildServeConfig } from '../../../ts/cli/config/serve-config.js';
import { STORAGE_DEFAULTS } from '../../../ts/storage/options.js';

test('connections and table files together leave descriptors for the rest of a node, under any accepted limit', () => {
  for (const limit of [256, 300, 1024, 4096, 65_536]) {
    checkOpenFilesLimit(limit);
    const { store, peerHandshakes, clients } = descriptorShares(limit);
    assert.ok(store >= 64 && peerHandshakes >= 16 && clients >= 60, `${limit}`);
    assert.ok(limit - store - peerHandshakes - clients >= 100, `${limit}`);
  }
  assert.throws(() => checkOpenFilesLimit(255), { code: 'ERAFT_CONFIG' });
});

test('the defaults are valid and fit under every memory limit from 256 MiB on', () => {
  for (let memoryBytes = 256 * MiB; memoryBytes <= 2048 * MiB; memoryBytes += 32 * MiB) {
    const { storage } = buildServeConfig(loadSettings({ flags: {}, environment: {}, memoryBytes }));
    assert.deepEqual(storage, fitToMemory(STORAGE_DEFAULTS, memoryBytes));
    assert.equal(checkMemoryLimit(storage, memoryBytes), undefined);
  }
  assert.deepEqual(fitToMemory(STORAGE_DEFAULTS, 1536 * MiB), STORAGE_DEFAULTS);
});

test('a configured size is not scaled, and is reported if it does not fit', () => {
  const memoryBytes = 256 * MiB;
  const check = (cacheBytes: string) =>
    checkMemoryLimit(
      buildServeConfig(loadSettings({ flags: { cacheBytes }, environment: {}, memoryBytes })).storage,
      memoryBytes,
    );
  assert.match(check('200MiB') ?? '', /cacheBytes/);
  assert.throws(() => check('1GiB'), { code: 'ERAFT_CONFIG' });
  assert.throws(() => checkMemoryLimit(fitToMemory(STORAGE_DEFAULTS, 64 * MiB), 64 * MiB), { code: 'ERAFT_CONFIG' });
});

test('the memory check counts the memtables of both the keys and the change logs', () => {
  const sizes = { cacheBytes: 64 * MiB, tailBytes: 64 * MiB, memtableBytes: 256 * MiB };
  assert.match(checkMemoryLimit(sizes, 1279 * MiB) ?? '', /memtableBytes/);
  assert.equal(checkMemoryLimit(sizes, 1280 * MiB), undefined);
});
