// Tests how bench:hostile evaluates its goals and parses its options.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type HostileResult, type GetMetrics, main, evaluateGoals } from '../../bench/hostile/main.js';
import { goldenFile } from '../support/golden.js';

const assertGolden = goldenFile(import.meta.url);

const CALM: GetMetrics = { perSecond: 10_000, p50Ms: 0.2, p99Ms: 2, maxMs: 9, errors: 0 };
const GOOD: HostileResult = {
  baseline: CALM,
  underAttack: { ...CALM, p99Ms: 40 },
  peakMemoryMib: [400, 600, 300],
  elections: 0,
};

test('a result that violates one goal is reported as missing only that goal', () => {
  const missed = (found: Partial<HostileResult>): unknown[] =>
    evaluateGoals({ ...GOOD, ...found }).flatMap((goal) => (goal.at(-1) === 'missed' ? [goal[0]] : []));
  assert.deepEqual(missed({}), []);
  const failures: Record<string, Partial<HostileResult>> = {
    'slow gets': { underAttack: { ...CALM, p99Ms: 41 } },
    'too much memory': { peakMemoryMib: [400, 601, 300] },
    'a replica ended': { peakMemoryMib: [400, 300] },
    'a leader was lost': { elections: 1 },
  };
  for (const [label, found] of Object.entries(failures)) {
    assert.equal(missed(found).length, 1, label);
    assertGolden(label, missed(found).join());
  }
});

test('invalid options exit with code 2 before any process is started', async (t) => {
  t.mock.method(process.stderr, 'write', () => true);
  for (const argv of [['--seconds', '0'], ['--only', 'kindness'], ['--what']]) assert.equal(await main(argv), 2);
});
