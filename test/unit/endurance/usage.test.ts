// Tests the readings of memory, file descriptors and disk usage that the endurance test samples.
//
// Needs: Linux
import assert from 'node:assert/strict';
import { closeSync, mkdirSync, mkdtempSync, openSync, rmSync, truncateSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { KiB, MiB } from '../../../ts/base/limits.js';
import { descriptorCountsOf, diskBytesOf, privateBytesOf } from '../../endurance/usage.js';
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

/** Each case has a new file of 1 MiB, which is open once, unless it says otherwise. */
const DESCRIPTOR_CASES = [
  { subject: 'an SST file', path: 'store/1.sst', expected: 0 },
  { subject: 'a blob file', path: 'store/1.blob', expected: 0 },
  { subject: 'an SST file that is not open', path: 'store/1.sst', openCount: 0, expected: 0 },
  { subject: 'an SST file that is open three times', path: 'store/1.sst', openCount: 3, expected: 2 },
  { subject: 'a deleted blob file', path: 'store/1.blob', isDeleted: true, expected: 1 },
  { subject: 'a blob file that is 15 minutes old', path: 'store/1.blob', ageMs: 15 * 60_000, expected: 0 },
  { subject: 'a blob file that is 21 minutes old', path: 'store/1.blob', ageMs: 21 * 60_000, expected: 1 },
  { subject: 'a small blob file', path: 'store/1.blob', bytes: MiB - 1, expected: 1 },
  { subject: 'another file of the store', path: 'store/000004.log', expected: 1 },
  { subject: 'an SST file outside the store', path: '1.sst', expected: 1 },
  { subject: 'an open device beside a closed SST file', path: 'store/1.sst', openedPath: '/dev/null', expected: 1 },
];

for (const { subject, path, expected, ...options } of DESCRIPTOR_CASES) {
  test(`${subject} adds ${expected} to the file descriptors without recent store files`, (t) => {
    const dir = mkdtempSync(join(tmpdir(), 'eraft-usage-'));
    t.after(() => rmSync(dir, { recursive: true }));
    const [storeDir, file] = [join(dir, 'store'), join(dir, path)];
    const { bytes = MiB, ageMs = 0, openCount = 1, openedPath = file, isDeleted = false } = options;
    mkdirSync(storeDir);
    const before = descriptorCountsOf(process.pid, storeDir);
    writeFileSync(file, '');
    truncateSync(file, bytes);
    utimesSync(file, new Date(), new Date(Date.now() - ageMs));
    for (const fd of Array.from({ length: openCount }, () => openSync(openedPath, 'r'))) t.after(() => closeSync(fd));
    if (isDeleted) rmSync(file);
    assert.deepEqual(descriptorCountsOf(process.pid, storeDir), {
      total: before.total + openCount,
      withoutRecentFiles: before.withoutRecentFiles + expected,
    });
  });
}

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
