// What a call leaves behind must die young: what grows old is copied twice, and has the whole heap collected while callers wait.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { TEST_MS, withFolder } from '../support/directories.js';

const PROGRAM = fileURLToPath(new URL('./garbage-program.js', import.meta.url));
/** A call with its promise takes several times as much. */
const OLD_BYTES_MAX = 60;

test('calls that are answered do not grow old', { timeout: TEST_MS }, () =>
  withFolder(async (dir) => {
    const { stdout } = await promisify(execFile)(process.execPath, ['--expose-gc', PROGRAM, dir, `${OLD_BYTES_MAX}`]);
    for (const bytes of Object.values<number>(JSON.parse(stdout))) assert.ok(bytes < OLD_BYTES_MAX, stdout);
  }),
);
