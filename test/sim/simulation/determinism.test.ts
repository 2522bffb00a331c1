// Checks that a seed determines the run, both within one process and across processes.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runJobs } from '../../simulation/jobs.js';
import { drawOptions } from '../../simulation/options.js';
import type { ProfileSeed } from '../../simulation/run-options.js';
import { type RunResult, runSeed } from '../../simulation/run-seed.js';

const SEEDS: readonly ProfileSeed[] = [
  ...[3, 7, 12].map((seed) => ({ profile: 'client-load', seed }) as const),
  ...[1, 2, 4, 8].map((seed) => ({ profile: 'control-plane', seed }) as const),
];

/**
 * Returns the fields that must be equal in two runs of one seed. The last is a hash of the run's trace (all its
 * events).
 */
const fingerprint = ({ seed, violation, events, operations, elections, faults, hash }: RunResult): unknown[] => [
  seed,
  violation,
  events,
  operations,
  elections,
  faults,
  hash,
];

test('a seed produces the same trace in any process, and different seeds produce different traces', async () => {
  const inProcess: unknown[][] = [];
  for (const { profile, seed } of SEEDS) {
    inProcess.push(fingerprint(await runSeed(drawOptions(seed, profile))));
    assert.deepEqual(
      fingerprint(await runSeed(drawOptions(seed, profile))),
      inProcess.at(-1),
      `the second run of seed ${seed} differs from the first`,
    );
  }
  const inWorkers = new Map<number, unknown[]>();
  const remainingSeeds = [...SEEDS];
  const onResult = (result: RunResult): void => void inWorkers.set(result.seed, fingerprint(result));
  // Runs the seeds in two worker processes, without overriding any of their options.
  await runJobs({ jobs: 2, settings: [], next: () => remainingSeeds.shift() ?? null, onResult });
  assert.deepEqual(
    SEEDS.map(({ seed }) => inWorkers.get(seed)),
    inProcess,
  );
  assert.equal(new Set(inProcess.map((fields) => fields.at(-1))).size, SEEDS.length);
});

test('writing a log does not change the run', async () => {
  const lines: string[] = [];
  const withoutLog = await runSeed(drawOptions(5));
  const withLog = await runSeed(drawOptions(5), { write: (line) => lines.push(line) });
  assert.deepEqual(fingerprint(withLog), fingerprint(withoutLog));
  assert.ok(lines.length > 1_000);
});
