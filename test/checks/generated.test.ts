// Checks that the committed generated code is up to date. test/tiers.mjs checks native/index.*.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { ROOT } from '../support/sources.js';

test('the generated TypeScript and Rust are up to date with proto/*.fbs', () => {
  const run = spawnSync(process.execPath, ['scripts/proto.mjs', '--check'], { cwd: ROOT, encoding: 'utf8' });
  assert.equal(run.status, 0, run.stderr);
});
