// Tests the readings of memory and disk usage that the endurance test samples.
//
// Needs: Linux
import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { KiB, MiB } from '../../../ts/base/limits.js';
import { diskBytesOf, privateBytesOf } from '../../endurance/usage.js';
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

test('private memory includes a buffer of this process, and is less than its peak resident size', () => {
  // It is larger than all mapped files, so a reading of those would fail.
  const buffer = Buffer.alloc(256 * MiB, 'x');
  const bytes = privateBytesOf(process.pid);
  assert.ok(bytes > buffer.length && bytes < process.resourceUsage().maxRSS * KiB, `${bytes}`);
});

test('reading the private memory of a process that does not exist throws', () => {
  // Linux allows process ids up to 2^22.
  assert.throws(() => privateBytesOf(2 ** 22 + 1), { code: 'ENOENT' });
});
