// Runs the first few seeds of seeds.test.ts, as part of the quick test suite.
import assert from 'node:assert/strict';
import { drawOptions } from '../../simulation/options.js';
import { PROFILES } from '../../simulation/run-options.js';
import { runSeed } from '../../simulation/run-seed.js';
import { consecutiveSeeds, seededTest } from '../../support/seeds.js';

for (const profile of PROFILES) {
  for (const seed of consecutiveSeeds(3)) {
    seededTest(`a simulated cluster keeps every invariant under faults, and recovers (${profile})`, seed, async () => {
      const { violation, details, replay } = await runSeed(drawOptions(seed, profile));
      assert.equal(violation, null, `${violation}\n${details}\nreplay: ${replay}`);
    });
  }
}
