// Tests ported from MIT's distributed systems course 6.824, lab 4B; each title starts with the original test's name.
// Clients keep running while nodes join, leave and crash, and shards move. New nodes get the ids 4, 5 and so on.

import { AppendChecker } from '../../../support/scenarios/shards/append-checker.js';
import { seededTest, seeds } from '../../../support/seeds.js';
import { LONG_TIMEOUT_MS, ShardedHarness } from '../../../support/simulated/sharded-harness.js';

const EXPECTED_RESULT = 'each append is applied once and in order, and each read returns the current value';
const options = { timeoutMs: LONG_TIMEOUT_MS };

for (const seed of seeds(4301)) {
  const title = 'Concurrent1: membership changes overlap while nodes crash';
  seededTest(`${title}: ${EXPECTED_RESULT}`, seed, async () => {
    await using harness = await ShardedHarness.open({ seed, nodes: 3 });
    const checker = new AppendChecker(harness);
    checker.start();
    await harness.runFor(150);
    for (let i = 0; i < 3; i++) {
      await harness.addNode();
      await harness.runFor(200);
    }
    const removal = harness.cluster.remove(1, { ...options, force: true });
    for (const id of [2, 4, 5]) {
      await harness.crash(id);
      await harness.runFor(100);
    }
    await harness.start(2, 4, 5);
    await harness.runFor(100);
    await harness.addNode();
    await harness.runUntilDone(Promise.all([removal, harness.cluster.remove(4, { ...options, force: true })]));
    await checker.stop();
  });
}

for (const seed of seeds(4311)) {
  const title = 'Concurrent2: all nodes are replaced twice, and then all crash';
  seededTest(`${title}: ${EXPECTED_RESULT}`, seed, async () => {
    await using harness = await ShardedHarness.open({ seed, nodes: 3 });
    const checker = new AppendChecker(harness);
    checker.start();
    for (const leavingNodes of [
      [1, 2, 3],
      [4, 5, 6],
    ]) {
      for (let i = 0; i < 3; i++) await harness.addNode();
      await harness.runUntilDone(
        Promise.all(leavingNodes.map((id) => harness.cluster.remove(id, { ...options, force: true }))),
      );
    }
    await harness.crash(7, 8, 9);
    await harness.runFor(1_000);
    await harness.start(7, 8, 9);
    await checker.stop();
  });
}

for (const seed of seeds(4321)) {
  const title = 'Challenge1Concurrent: all nodes repeatedly crash while shards are moving';
  seededTest(`${title}: ${EXPECTED_RESULT}`, seed, async () => {
    await using harness = await ShardedHarness.open({ seed, nodes: 5 });
    const checker = new AppendChecker(harness);
    checker.start();
    const { shards } = await harness.fetchShards();
    for (let round = 0; round < 5; round++) {
      // Move each shard to three consecutive nodes of the five, starting one node further in each round.
      const moves = shards.map(({ id }, i) => {
        const firstNodeOffset = round + i;
        return harness.cluster.move(
          id,
          [0, 1, 2].map((n) => 1 + ((firstNodeOffset + n) % 5)),
          options,
        );
      });
      await harness.runFor(harness.randomInt(900));
      await harness.crash(...harness.sim.ids);
      await harness.start(...harness.sim.ids);
      await harness.runFor(harness.randomInt(900));
      if (round < 4)
        void Promise.allSettled(moves); // The next round supersedes these moves.
      else await harness.runUntilDone(Promise.all(moves));
    }
    await checker.stop();
  });
}
