// Tests from MIT's distributed systems course 6.824, lab 4B. Nodes join and leave while `harness.unreliable` is set:
// messages are lost and reordered, and client connections break. `AppendChecker` appends to keys in all shards, and
// asserts that no append is lost or repeated. `seeds(n)` returns the single seed n, shifted by ERAFT_SEED.
import assert from 'node:assert/strict';
import { checkHistory, explain } from '../../../simulation/linearizability/index.js';
import { AppendChecker } from '../../../support/scenarios/shards/append-checker.js';
import { seededTest, seeds } from '../../../support/seeds.js';
import { LONG_TIMEOUT_MS, ShardedHarness } from '../../../support/simulated/sharded-harness.js';
import { RandomKeyWorkload } from './random-key-workload.js';

const EXPECTED_RESULT = 'each append is applied once and in order, and each read returns the current value';
const options = { timeoutMs: LONG_TIMEOUT_MS };

for (const seed of seeds(4401)) {
  const title = 'Unreliable1: reads and appends between membership changes, with message loss';
  seededTest(`${title}: ${EXPECTED_RESULT}`, seed, async () => {
    await using harness = await ShardedHarness.open({ seed, nodes: 3 });
    harness.unreliable = true;
    const checker = new AppendChecker(harness);
    await checker.append();
    for (let i = 0; i < 3; i++) await harness.addNode();
    // The argument is a node id.
    await harness.removeNodes(1);
    for (let i = 0; i < 10; i++) await checker.checkAndAppend();
    await harness.removeNodes(2);
    for (let i = 0; i < 10; i++) await checker.check();
    harness.unreliable = false;
  });
}

for (const seed of seeds(4411)) {
  const title = 'Unreliable2: appends during membership changes, with message loss';
  seededTest(`${title}: ${EXPECTED_RESULT}`, seed, async () => {
    await using harness = await ShardedHarness.open({ seed, nodes: 3 });
    harness.unreliable = true;
    const checker = new AppendChecker(harness);
    checker.start();
    await changeMembership(harness);
    harness.unreliable = false;
    await checker.stop();
  });
}

for (const seed of seeds(4421)) {
  const title =
    'Unreliable3: ten clients on random keys see a linearizable history under membership changes and message loss';
  seededTest(title, seed, async () => {
    await using harness = await ShardedHarness.open({ seed, nodes: 3 });
    const clients = [harness.textKv];
    while (clients.length < 10) clients.push((await harness.connect()).as('utf8', 'utf8'));
    harness.unreliable = true;
    // The workload runs in the background until `stop`.
    const workload = new RandomKeyWorkload(harness, clients);
    await changeMembership(harness);
    harness.unreliable = false;
    const history = await workload.stop();
    assert.ok(history.length > 200, `only ${history.length} operations completed`);
    const verdict = checkHistory(history);
    assert.ok(verdict.ok, explain(verdict));
  });
}

/**
 * Adds three nodes, then removes nodes 1 and 2 concurrently, and adds one more node 500 ms after the removals start.
 */
async function changeMembership(harness: ShardedHarness): Promise<void> {
  await harness.runFor(150);
  for (let i = 0; i < 3; i++) await harness.addNode();
  await harness.runFor(500);
  const removals = [1, 2].map((id) => harness.cluster.remove(id, { ...options, force: true }));
  await harness.runFor(500);
  await harness.addNode();
  await harness.runUntilDone(Promise.all(removals));
}
