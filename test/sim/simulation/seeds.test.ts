// Runs the simulator with many seeds. See test/simulation/simulation.ts.
import assert from 'node:assert/strict';
import { availableParallelism } from 'node:os';
import { type TestContext, test } from 'node:test';
import { runJobs } from '../../simulation/jobs.js';
import { describePairs, isReached, missingPairs } from '../../simulation/overlaps/coverage.js';
import { FAULT_KINDS, OPERATIONS, phasesOf } from '../../simulation/overlaps/names.js';
import type { Profile } from '../../simulation/run-options.js';
import type { RunResult } from '../../simulation/run-seed.js';
import { Summary } from '../../simulation/summary.js';
import { consecutiveSeeds } from '../../support/seeds.js';

const FAILURES_MAX = 5;

/**
 * Asserts that the first `count` seeds of the profile pass, and that `findMissing` finds nothing that they have left out.
 * Which rare cases they reach depends on ERAFT_SEED, so up to as many seeds again are run until none is missing.
 */
async function runSeeds(
  t: TestContext,
  profile: Profile,
  count: number,
  findMissing: (summary: Summary) => readonly string[],
): Promise<void> {
  const summary = new Summary();
  const failures: RunResult[] = [];
  const remaining = consecutiveSeeds(2 * count).map((seed) => ({ profile, seed }));
  const needsMore = () => remaining.length > count || findMissing(summary).length > 0;
  await runJobs({
    jobs: availableParallelism(),
    settings: [],
    next: () => (failures.length < FAILURES_MAX && needsMore() ? (remaining.shift() ?? null) : null),
    onResult: (result) => {
      summary.add(result);
      if (result.violation !== null) failures.push(result);
    },
  });
  t.diagnostic(summary.line);
  t.diagnostic(describePairs(summary.pairs));
  const reports = failures.map(
    (failure) =>
      `seed ${failure.seed}: ${failure.violation}\n${failure.options}\n${failure.details}\nreplay: ${failure.replay}`,
  );
  assert.equal(failures.length, 0, reports.join('\n\n'));
  assert.ok(summary.seeds >= count);
  assert.ok(!summary.hasTooManyExcusedStalls, `no recovery is promised in seeds ${summary.excusedSeeds}`);
  assert.deepEqual(findMissing(summary), []);
}

test('40 simulated clusters under client load keep every invariant under faults, and recover', (t) =>
  runSeeds(t, 'client-load', 40, ({ coverageProblem, pairs }) => [
    ...(coverageProblem === undefined ? [] : [coverageProblem]),
    ...missingPairs(pairs),
  ]));

test('100 simulated clusters keep every invariant while long operations overlap, and recover', (t) =>
  runSeeds(t, 'control-plane', 100, ({ pairs }) => [
    ...(isReached(pairs, FAULT_KINDS, ['dead-node/moving']) ? [] : ['any fault during dead-node/moving']),
    ...(isReached(pairs, ['rollback'], OPERATIONS.flatMap(phasesOf)) ? [] : ['rollback during any operation']),
  ]));
