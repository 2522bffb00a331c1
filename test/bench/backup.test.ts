// Runs two cases of `bench:backup` with little data.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { main } from '../../bench/backup/main.js';
import type { GoalResult } from '../../bench/shards/goals.js';
import { withTempDir } from '../support/directories.js';

test('a short run reports a positive value for each goal of its cases', () =>
  withTempDir(async (dir) => {
    const file = join(dir, 'figures.json');
    const sizeArgs = ['--small-megabytes', '1', '--large-megabytes', '2', '--warmup-ops', '0'];
    const loadArgs = ['--rate', '500', '--seconds', '1', '--rounds', '1'];
    assert.equal(await main(['--only', 'latency,memory', ...sizeArgs, ...loadArgs, '--json', file]), 0);
    const { rows } = JSON.parse(await readFile(file, 'utf8')) as { rows: GoalResult[] };
    assert.deepEqual(
      rows.map(({ caseName }) => caseName),
      ['latency', 'memory', 'memory', 'memory'],
    );
    for (const { label, value } of rows) assert.ok(value > 0, `${label}: ${value}`);
  }));
