// Tests from MIT's distributed systems course 6.824, lab 4B: clients keep running while nodes join, leave and crash,
// and shards move. `AppendChecker` appends to keys in all shards, and asserts that no append is lost or repeated.
import { seededTest, seeds } from '../../support/seeds.js';
import { LONG_TIMEOUT_MS, ShardedHarness } from '../../support/simulated/sharded-harness.js';
import { AppendChecker } from './append-checker.js';

const EXPECTED_RESULT = 'each append is applied once and in order, and each read returns the current value';
const options = { timeoutMs: LONG_TIMEOUT_MS };

for (const seed of seeds(4301)) {
  const title = 'Concurrent1: membership changes overlap while nodes crash';
  seededTest(`${title}: ${EXPECTED_RESULT}`, seed, async () => {
    await using store = await ShardedHarness.open({ seed, nodes: 3 });
    const checker = new AppendChecker(store);
    checker.start();
    await store.runFor(150);
    for (let i = 0; i < 3; i++) {
      await store.addNode();
      await store.runFor(200);
    }
    const removal = store.cluster.remove(1, options);
    for (const id of [2, 4, 5]) {
      await store.crash(id);
      await store.runFor(100);
    }
    await store.start(2, 4, 5);
    await store.runFor(100);
    await store.addNode();
    await store.runUntilDone(Promise.all([removal, store.cluster.remove(4, options)]));
    await checker.stop();
  });
}

for (const seed of seeds(4311)) {
  const title = 'Concurrent2: all nodes are replaced twice, and then all crash';
  seededTest(`${title}: ${EXPECTED_RESULT}`, seed, async () => {
    await using store = await ShardedHarness.open({ seed, nodes: 3 });
    const checker = new AppendChecker(store);
    checker.start();
    for (const leavingNodes of [
      [1, 2, 3],
      [4, 5, 6],
    ]) {
      for (let i = 0; i < 3; i++) await store.addNode();
      await store.runUntilDone(Promise.all(leavingNodes.map((id) => store.cluster.remove(id, options))));
    }
    await store.crash(7, 8, 9);
    await store.runFor(1_000);
    await store.start(7, 8, 9);
    await checker.stop();
  });
}

for (const seed of seeds(4321)) {
  const title = 'Challenge1Concurrent: all nodes repeatedly crash while shards are moving';
  seededTest(`${title}: ${EXPECTED_RESULT}`, seed, async () => {
    await using store = await ShardedHarness.open({ seed, nodes: 5 });
    const checker = new AppendChecker(store);
    checker.start();
    const { shards } = await store.fetchShards();
    for (let round = 0; round < 5; round++) {
      const moves = shards.map(({ id }, i) => {
        const first = round + i;
        return store.cluster.move(
          id,
          [0, 1, 2].map((n) => 1 + ((first + n) % 5)),
          options,
        );
      });
      await store.runFor(store.randomInt(900));
      await store.crash(...store.sim.ids);
      await store.start(...store.sim.ids);
      await store.runFor(store.randomInt(900));
      if (round < 4)
        void Promise.allSettled(moves); // The next round supersedes these moves.
      else await store.runUntilDone(Promise.all(moves));
    }
    await checker.stop();
  });
}
