// Checks that the operations which only a share of the control-plane seeds has really happen there.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { RunEvent } from '../../simulation/faults/context.js';
import { drawOptions } from '../../simulation/options.js';
import type { RunOptions } from '../../simulation/run-options.js';
import { runSeed } from '../../simulation/run-seed.js';

const SEED_MAX = 400;

/** Runs the seeds that `isSelected` accepts, until all of `expected` have been reported. */
async function assertReached(
  isSelected: (options: RunOptions) => boolean,
  expected: readonly RunEvent[],
): Promise<void> {
  let missing = expected;
  const onEvent = (event: RunEvent): void => {
    missing = missing.filter((each) => Object.entries(each).some(([field, value]) => event[field] !== value));
  };
  for (let seed = 1; seed <= SEED_MAX && missing.length > 0; seed++) {
    const options = drawOptions(seed, 'control-plane');
    if (!isSelected(options)) continue;
    const { violation, replay } = await runSeed(options, { onEvent });
    assert.equal(violation, null, `${violation}\n${replay}`);
  }
  assert.deepEqual(missing, []);
}

test('a shard splits by load', () =>
  assertReached(({ splitLoad }) => splitLoad > 0, [{ event: 'shard-split', by: 'load' }]));

test('altered data spreads through a split and a snapshot, and a diverged replica is rebuilt', () =>
  assertReached(
    ({ overlaps }) => overlaps.includes('divergence'),
    [
      { event: 'divergence-spread', by: 'split' },
      { event: 'divergence-spread', by: 'snapshot' },
      { event: 'diverged-replica-rebuilt', outcome: 'consistent' },
    ],
  ));

test('a node is downgraded, and the feature level rises both during the faults and after them', () =>
  assertReached(
    ({ overlaps }) => overlaps.includes('upgrade'),
    [
      { event: 'node-downgraded' },
      { event: 'feature-level-raised', isHealed: false },
      { event: 'feature-level-raised', isHealed: true },
    ],
  ));
