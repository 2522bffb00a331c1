// Runs the `bench:large` benchmark end to end with a small cache.
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import type { LargeResult } from '../../bench/large/large-data-set.js';
import { main } from '../../bench/large/main.js';

test('a short run measures both working sets, on data that compression does not shrink', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'eraft-large-'));
  t.after(() => rmSync(dir, { recursive: true }));
  const file = join(dir, 'results.json');
  assert.equal(await main([...'--cache-megabytes 4 --warmup-ops 0 --rounds 1 --seconds 1 --json'.split(' '), file]), 0);
  const { cacheBytes, dataBytes, storeBytes, rows } = JSON.parse(readFileSync(file, 'utf8')) as LargeResult;
  assert.equal(dataBytes, 10 * cacheBytes);
  // The last values are still in a memtable.
  assert.ok(storeBytes > 0.8 * dataBytes, `${storeBytes} bytes on disk`);
  assert.deepEqual(
    rows.map(({ name }) => name),
    ['cached', 'uncached'],
  );
});
