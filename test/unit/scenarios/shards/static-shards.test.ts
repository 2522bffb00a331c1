// Test from MIT's distributed systems course 6.824, lab 4B: shards with a fixed placement, while some nodes are down.
// `AppendChecker` appends to keys in all shards, and asserts that no append is lost or repeated.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AppendChecker } from '../../../support/scenarios/shards/append-checker.js';
import { DIGIT_KEYS, LONG_TIMEOUT_MS, ShardedHarness } from '../../../support/simulated/sharded-harness.js';

test('StaticShards: when half of the shards lose all their nodes, their calls wait and the other shards are served', async () => {
  await using harness = await ShardedHarness.open({ seed: 4201, nodes: 6 });
  const { shards } = await harness.fetchShards();
  for (const [i, { id }] of shards.entries()) {
    await harness.runUntilDone(harness.cluster.move(id, i < 3 ? [1, 2, 3] : [4, 5, 6]));
  }
  const checker = new AppendChecker(harness);
  await checker.append();
  await harness.crash(4, 5, 6);

  const servedKeys: string[] = [];
  const reads = DIGIT_KEYS.map(async (key) => {
    await harness.textKv.get(key, { timeoutMs: LONG_TIMEOUT_MS });
    servedKeys.push(key);
  });
  await harness.runFor(4_000); // The client may be connected to a crashed node, which it detects within 3 s.
  assert.deepEqual(servedKeys.sort(), DIGIT_KEYS.slice(0, 5));
  for (const key of DIGIT_KEYS.slice(0, 5))
    await harness.runUntilDone(harness.textKv.put(`${key}+`, 'written meanwhile'));

  await harness.start(4, 5, 6);
  await harness.runUntilDone(Promise.all(reads));
  await checker.checkAndAppend();
  await checker.check();
});
