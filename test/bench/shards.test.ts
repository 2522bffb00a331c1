// Runs the `bench:shards` benchmark end to end with few shards and little data. It rates each measurement against a
// goal, which has two thresholds: the target, and the worst value that is still acceptable (the "minimum").
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { GOALS, type GoalResult, goalResult, renderGoalResults, verdictOf } from '../../bench/shards/goals.js';
import { main } from '../../bench/shards/main.js';

test('a short run reports a finite value for every goal', async () => {
  const tempDir = mkdtempSync(join(tmpdir(), 'eraft-shards-'));
  const file = join(tempDir, 'figures.json');
  try {
    // `--shards` is the shard count of the load benchmark, and `--groups` that of the idle, failover and restart ones.
    const sizeArgs = ['--shards', '8', '--groups', '6', '--megabytes', '2', '--warmup-ops', '0'];
    const loadArgs = ['--rate', '200', '--seconds', '1', '--rounds', '1', '--settle-seconds', '0'];
    assert.equal(await main([...sizeArgs, ...loadArgs, '--json', file]), 0);
    const { rows } = JSON.parse(readFileSync(file, 'utf8')) as { rows: GoalResult[] };
    assert.deepEqual(
      rows.map(({ caseName, label }) => `${caseName}: ${label}`),
      Object.values(GOALS).map(({ caseName, label }) => `${caseName}: ${label}`),
    );
    for (const { label, value } of rows) assert.ok(Number.isFinite(value), `${label}: ${value}`);
  } finally {
    rmSync(tempDir, { recursive: true, force: true });
  }
});

test('a value is rated by whether it reaches the target, only the minimum, or neither', () => {
  // Throughput relative to a single shard: the target is 0.95, and 0.7 is acceptable.
  const rows = [1, 0.8, 0.5].map((value) => goalResult('loadThroughputOfEight', value, ''));
  assert.deepEqual(rows.map(verdictOf), ['target', 'acceptable', 'missed']);
  assert.deepEqual(
    // The longest pause in writes during a split: the target is 10 ms, and 50 ms is acceptable.
    [10, 30, 60].map((ms) => verdictOf(goalResult('splitGap', ms, ''))),
    ['target', 'acceptable', 'missed'],
  );
  assert.match(renderGoalResults(rows.slice(1, 2)), /0\.800× +≥ 0\.7× +≥ 0\.95× +acceptable/);
});

test('invalid options exit with code 2 before any process is started', async () => {
  for (const argv of [
    ['--only', 'luck'],
    ['--groups', 'all'],
  ])
    assert.equal(await main(argv), 2);
});
