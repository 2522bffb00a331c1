// Tests the readings of memory and disk usage that the endurance test samples.
//
// Needs: Linux
import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { diskBytesOf, rssBytesOf } from '../../endurance/usage.js';
import { seededBytes } from '../../support/seeds.js';

test('disk usage counts the allocated bytes of all subdirectories', (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'eraft-usage-'));
  t.after(() => rmSync(dir, { recursive: true }));
  mkdirSync(join(dir, 'a/b'), { recursive: true });
  assert.equal(diskBytesOf(dir), 0);
  for (const file of ['a/one', 'a/b/two']) writeFileSync(join(dir, file), seededBytes(100_000, file));
  const bytes = diskBytesOf(dir);
  assert.ok(bytes >= 200_000 && bytes < 300_000, `${bytes}`);
});

test('the resident set size of this process is close to what Node reports', () => {
  const ratio = rssBytesOf(process.pid) / process.memoryUsage.rss();
  assert.ok(ratio > 0.5 && ratio < 2, `${ratio}`);
});

test('reading the resident set size of a process that does not exist throws', () => {
  // Linux allows process ids up to 2^22.
  assert.throws(() => rssBytesOf(2 ** 22 + 1), { code: 'ENOENT' });
});
