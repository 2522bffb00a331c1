// The part of seeds.test.ts that runs in the quick tier.
import { test } from 'node:test';
import { consecutiveSeeds } from '../support/seeds.js';
import { checkSeeds } from './check-seeds.js';

const SEEDS = 8;

test(`the first ${SEEDS} simulated clusters keep every invariant and recover`, async () => {
  await checkSeeds(consecutiveSeeds(SEEDS), 1);
});
