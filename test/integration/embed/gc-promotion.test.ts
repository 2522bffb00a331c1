// The objects of a call must be collected in the young generation. Objects that are promoted are copied twice, and
// cause full collections that delay callers.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';

const PROGRAM = fileURLToPath(new URL('./gc-promotion-child.js', import.meta.url));
/** The limit per call. A call object with its promise is several times larger. */
const PROMOTED_BYTES_MAX = 60;

test('completed calls are not promoted to the old generation', { timeout: TEST_TIMEOUT_MS }, () =>
  withTempDir(async (dir) => {
    const { stdout } = await promisify(execFile)(process.execPath, [
      '--expose-gc',
      PROGRAM,
      dir,
      `${PROMOTED_BYTES_MAX}`,
    ]);
    for (const bytes of Object.values<number>(JSON.parse(stdout))) assert.ok(bytes < PROMOTED_BYTES_MAX, stdout);
  }),
);
