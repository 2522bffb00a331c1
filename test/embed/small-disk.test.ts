// A disk that others fill: what is confirmed can be read all the time, and written to again as soon as there is space.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

const CHILD = fileURLToPath(new URL('./small-disk.js', import.meta.url));

test('reads go on while the disk is full, and writes when it is not any more', async () => {
  const disk = mkdtempSync(join(tmpdir(), 'eraft-disk-'));
  // A mount that nobody else sees, and that ends with the process.
  const command = 'mount -t tmpfs -o size=200m tmpfs "$1" && exec "$2" --enable-source-maps "$3" "$1"';
  try {
    const run = ['-rm', 'bash', '-c', command, 'bash', disk, process.execPath, CHILD];
    const { stdout } = await promisify(execFile)('unshare', run, { timeout: 100_000 });
    assert.equal(stdout, 'all is well\n');
  } finally {
    rmSync(disk, { recursive: true });
  }
});
