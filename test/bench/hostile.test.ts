// Tests how bench:hostile evaluates its goals and parses its options. That benchmark measures how abusive clients
// affect the reads of a well-behaved client.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { evaluateGoals, type GetMetrics, type HostileResult, main } from '../../bench/hostile/main.js';
import { goldenFile } from '../support/golden.js';

const assertGolden = goldenFile(import.meta.url);

const BASELINE: GetMetrics = { perSecond: 10_000, p50Ms: 0.2, p99Ms: 2, maxMs: 9, errors: 0 };
/** A result that just meets every goal. `peakMemoryMib` has one value for each node that is still running. */
const PASSING: HostileResult = {
  baseline: BASELINE,
  underAttack: { ...BASELINE, p99Ms: 40 },
  inScriptShard: { ...BASELINE, p99Ms: 1_000 },
  peakMemoryMib: [400, 600, 300],
  elections: 0,
};

test('a result that violates one goal is reported as missing only that goal', () => {
  const missedGoals = (overrides: Partial<HostileResult>): unknown[] =>
    evaluateGoals({ ...PASSING, ...overrides }).flatMap((goal) => (goal.at(-1) === 'missed' ? [goal[0]] : []));
  assert.deepEqual(missedGoals({}), []);
  const failures: Record<string, Partial<HostileResult>> = {
    'slow gets': { underAttack: { ...BASELINE, p99Ms: 41 } },
    'too much memory': { peakMemoryMib: [400, 601, 300] },
    'a replica ended': { peakMemoryMib: [400, 300] },
    'a leader was lost': { elections: 1 },
  };
  for (const [label, overrides] of Object.entries(failures)) {
    assert.equal(missedGoals(overrides).length, 1, label);
    assertGolden(label, missedGoals(overrides).join());
  }
});

test('invalid options exit with code 2 before any process is started', async (t) => {
  t.mock.method(process.stderr, 'write', () => true);
  for (const argv of [['--seconds', '0'], ['--only', 'kindness'], ['--what']]) assert.equal(await main(argv), 2);
});
