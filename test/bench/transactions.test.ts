// Runs bench:transactions, which measures operations that span several shards, end to end with few callers and shards.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import type { GoalResult } from '../../bench/shards/goals.js';
import { main } from '../../bench/transactions/main.js';
import { withTempDir } from '../support/directories.js';

test('a short run reports a positive value for every goal', () =>
  withTempDir(async (tempDir) => {
    const file = join(tempDir, 'figures.json');
    assert.equal(await main(['--callers', '8', '--shards', '3', '--rate', '200', '--rounds', '1', '--json', file]), 0);
    const { rows, lines } = JSON.parse(readFileSync(file, 'utf8')) as { rows: GoalResult[]; lines: string[] };
    assert.deepEqual(
      rows.map(({ caseName }) => caseName),
      ['throughput', 'latency', 'getMany', 'getMany', 'callback', 'callback', 'snapshot'],
    );
    for (const { label, value } of rows) assert.ok(value > 0, `${label}: ${value}`);
    assert.match(lines.join(), /\b10\b.*\d×/);
  }));
