import assert from 'node:assert/strict';
import { runJobs } from './jobs.js';
import type { Result } from './run-seed.js';
import { Summary } from './summary.js';

const FAILURES_MAX = 5;

/** Simulates a cluster for each seed, in `jobs` processes, and asserts that none has a finding. */
export async function checkSeeds(seeds: readonly number[], jobs: number): Promise<Summary> {
  const summary = new Summary();
  const failures: Result[] = [];
  const remaining = [...seeds];
  await runJobs({
    jobs,
    settings: [],
    next: () => (failures.length < FAILURES_MAX ? (remaining.shift() ?? null) : null),
    onResult: (result) => {
      summary.add(result);
      if (result.finding !== null) failures.push(result);
    },
  });
  const reports = failures.map((f) => `seed ${f.seed}: ${f.finding}\n${f.options}\n${f.details}\nreplay: ${f.replay}`);
  assert.equal(failures.length, 0, reports.join('\n\n'));
  assert.equal(summary.seeds, seeds.length);
  return summary;
}
