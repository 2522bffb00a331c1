// Tests a store whose embedding application uses up all file descriptors.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

const CHILD = fileURLToPath(new URL('./out-of-descriptors-child.js', import.meta.url));

test('without file descriptors, writes fail with that cause, and resume later', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'eraft-descriptors-'));
  t.after(() => rmSync(dir, { recursive: true }));
  const args = ['-c', 'ulimit -n 256 && exec "$@"', 'sh', process.execPath, CHILD, dir];
  const { stdout } = await promisify(execFile)('sh', args, { timeout: 60_000 });
  // The code depends on whether the node has already stepped down because its log is not being written.
  assert.match(stdout, /^ERAFT_(UNAVAILABLE|OVERLOADED)\n$/);
});
