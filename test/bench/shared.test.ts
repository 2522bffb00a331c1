// Runs bench:shared end to end. Several local processes can share a data directory: the owner runs the node, and the
// others are its clients until one of them takes over. The case `under` kills the owner under heavy writes.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { main, type SharedRow } from '../../bench/shared/main.js';
import { withTempDir } from '../support/directories.js';

test('when the owner of a shared directory is killed under load, the benchmark reports how long clients waited', () =>
  withTempDir(async (tempDir) => {
    const file = join(tempDir, 'figures.json');
    assert.equal(await main(['--only', 'under', '--rounds', '1', '--seconds', '1', '--json', file]), 0);
    const [row] = JSON.parse(await readFile(file, 'utf8')).rows as SharedRow[];
    assert.ok((row?.waitsMs[0] ?? 0) > 0 && (row?.putsPerSecond[0] ?? 0) > 0);
  }));
