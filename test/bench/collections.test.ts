// Runs bench:collections end to end with little data.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { main } from '../../bench/collections/main.js';
import type { GoalResult } from '../../bench/shards/goals.js';
import { withTempDir } from '../support/directories.js';

test('a short run reports a positive value for every goal', () =>
  withTempDir(async (tempDir) => {
    const file = join(tempDir, 'figures.json');
    assert.equal(await main([...'--rounds 1 --jobs 100 --commands 10000 --large 1500 --json'.split(' '), file]), 0);
    const { rows } = JSON.parse(readFileSync(file, 'utf8')) as { rows: GoalResult[] };
    assert.equal(rows.length, 8);
    for (const { label, value } of rows) assert.ok(value > 0, `${label}: ${value}`);
  }));
