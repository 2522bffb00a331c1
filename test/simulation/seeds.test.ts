// Whole clusters in virtual time, each as a seed decides: see simulation.ts.
import assert from 'node:assert/strict';
import { availableParallelism } from 'node:os';
import { test } from 'node:test';
import { consecutiveSeeds } from '../support/seeds.js';
import { checkSeeds } from './check-seeds.js';

const SEEDS = 100;

test(`${SEEDS} clusters keep what Raft and eraft promise, and recover`, async (t) => {
  const summary = await checkSeeds(consecutiveSeeds(SEEDS), availableParallelism());
  t.diagnostic(summary.line);
  assert.ok(summary.idle === '', summary.idle);
});
