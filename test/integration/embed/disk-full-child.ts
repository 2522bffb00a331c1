// The child process of disk-full.test.ts. It receives the mount point of a small disk, opens a store there, and fills
// the disk with an unrelated file. Acknowledged writes must stay readable, and writes must succeed again once that file
// is deleted.
import assert from 'node:assert/strict';
import { appendFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { EraftError } from '../../../ts/base/errors.js';
import { Store } from '../../../ts/embed/store.js';

const VALUE = 'x'.repeat(50_000);
const MIB = 1024 * 1024;

const disk = process.argv[2] ?? assert.fail('missing argument: the mount point of the disk');
const fillerFile = join(disk, 'filler');
const tuning = { segmentBytes: 32 * MIB, memtableBytes: 4 * MIB };
await using store = await Store.open({ dir: join(disk, 'store'), tuning });

/** Uses up all free space on the disk. */
function fillDisk(): void {
  const bytes = Buffer.alloc(MIB);
  try {
    for (;;) appendFileSync(fillerFile, bytes);
  } catch (error) {
    assert.equal((error as NodeJS.ErrnoException).code, 'ENOSPC');
  }
}

let written = 0;
async function writeUntilFull(): Promise<void> {
  try {
    for (;;) {
      await store.put(`key-${written}`, VALUE, { timeoutMs: 4_000 });
      written += 1;
      // Fill the disk repeatedly, in case the store has freed some space.
      if (written >= 200 && written % 10 === 0) fillDisk();
    }
  } catch (error) {
    assert.ok(EraftError.is(error) && error.code === 'ERAFT_DISK_FULL', String(error));
  }
}

await writeUntilFull();
assert.ok(written >= 200, `only ${written} writes before the disk was full`);
// Read the first, middle and last key. The newest acknowledged writes had been applied only in memory when the disk
// became full.
for (const n of [0, written >> 1, written - 1]) {
  const value = await store.as('utf8', 'utf8').get(`key-${n}`);
  assert.equal(value, VALUE, `key ${n} of ${written}`);
}
rmSync(fillerFile);
for (;;) {
  try {
    await store.put('again', 'yes', { timeoutMs: 10_000 });
    break;
  } catch (error) {
    assert.ok(EraftError.is(error) && error.retryable, String(error));
    await setTimeout(50);
  }
}
process.stdout.write('ok\n');
