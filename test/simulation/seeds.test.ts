// Runs the simulator with many seeds. See simulation.ts.
import assert from 'node:assert/strict';
import { availableParallelism } from 'node:os';
import { test } from 'node:test';
import { consecutiveSeeds } from '../support/seeds.js';
import { runJobs } from './jobs.js';
import type { Result } from './run-seed.js';
import { Summary } from './summary.js';

const SEEDS = 100;
const FAILURES_MAX = 5;

test(`${SEEDS} simulated clusters keep every invariant under faults, and recover`, async (t) => {
  const summary = new Summary();
  const failures: Result[] = [];
  const remaining = consecutiveSeeds(SEEDS);
  await runJobs({
    jobs: availableParallelism(),
    settings: [],
    next: () => (failures.length < FAILURES_MAX ? (remaining.shift() ?? null) : null),
    onResult: (result) => {
      summary.add(result);
      if (result.finding !== null) failures.push(result);
    },
  });
  t.diagnostic(summary.line);
  const told = failures.map((f) => `seed ${f.seed}: ${f.finding}\n${f.options}\n${f.details}\nreplay: ${f.replay}`);
  assert.equal(failures.length, 0, told.join('\n\n'));
  assert.equal(summary.seeds, SEEDS);
  assert.ok(summary.idle === '', summary.idle);
});
