// Tests OutcomeResolver, which uses the committed log to decide whether writes with unknown outcome were applied.
// Resolving them must never make an illegal history legal.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkHistory, type History } from '../../simulation/linearizability/index.js';
import { applySettings, drawOptionsWithoutOverlaps } from '../../simulation/options.js';
import { type ClusterHistory, Simulation } from '../../simulation/simulation.js';

/**
 * Overrides of the seed's random options: 9 s of frequent faults (`safetyMs`) on a single shard (`placementEveryMs=0`),
 * with timeouts short enough to leave outcomes unknown.
 */
const SETTINGS = [
  'nodes=3',
  'clients=5',
  'callersPerClient=3',
  'timeoutMs=1000',
  'readFraction=0.2',
  'safetyMs=9000',
  'faultEveryMs=300',
  'faults=isolate,crash,hung-disk',
  'recreateCluster=false',
  'placementEveryMs=0',
  'callbackFraction=0',
];

/** Returns the positions in `history` of the appends whose outcome is unknown. */
function unknownAppendsIn(history: History): number[] {
  return history.flatMap((op, i) => (op.outcome === 'unknown' && op.input.op === 'append' ? [i] : []));
}

/**
 * Tries seeds until a run leaves some append with an unknown outcome. Returns that run's `history`, as the clients saw
 * it, and `resolved`, the same history with the unknown outcomes filled in from the log.
 */
async function runWithUnknownAppends(): Promise<ClusterHistory> {
  for (let seed = 1; seed <= 20; seed++) {
    const runResult = await new Simulation(applySettings(drawOptionsWithoutOverlaps(seed), SETTINGS)).run();
    assert.equal(runResult.violation, null, `seed ${seed} ${SETTINGS.join(' ')}`);
    const [clusterHistory] = runResult.histories;
    if (clusterHistory !== undefined && unknownAppendsIn(clusterHistory.history).length > 0) return clusterHistory;
  }
  throw new Error('no seed left an append with an unknown outcome');
}

test('a write with unknown outcome resolves to its revision in the log, or to not applied', async () => {
  const { history, resolved } = await runWithUnknownAppends();
  for (const i of unknownAppendsIn(history)) {
    // The outcome of an applied operation is an object with its result.
    const { outcome = 'unknown' } = resolved[i] ?? {};
    assert.ok(outcome === 'not-applied' || (typeof outcome === 'object' && (outcome.revision ?? 0) > 0));
  }
  assert.equal(checkHistory(resolved).ok, true);
  assert.deepEqual(
    resolved.filter((_, i) => history[i]?.outcome !== 'unknown'),
    history.filter((op) => op.outcome !== 'unknown'),
  );
});

test('an impossible read is rejected with and without resolved outcomes', async () => {
  const { history, resolved } = await runWithUnknownAppends();
  const lastReadIndex = history.findLastIndex((op) => op.input.op === 'get' && typeof op.outcome === 'object');
  for (const ops of [history, resolved]) {
    const corrupted = ops.map((op, i) => {
      if (i !== lastReadIndex || op.input.op !== 'get') return op;
      return { ...op, outcome: { entries: op.input.keys.map(() => ({ value: 'never', revision: 1 })) } };
    });
    assert.equal(checkHistory(corrupted).ok, false);
  }
});
