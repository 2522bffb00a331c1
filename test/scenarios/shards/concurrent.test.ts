// Tests from MIT 6.824, lab 4B: clients keep running while nodes join, leave and crash, and shards move.
import { seededTest, seeds } from '../../support/seeds.js';
import { PATIENCE_MS, ShardedStore } from '../../support/simulated/sharded-store.js';
import { Ledger } from './ledger.js';

const EXACT = 'each append is applied once and in order, and each read returns the current value';
const o = { timeoutMs: PATIENCE_MS };

for (const seed of seeds(4301)) {
  const title = 'Concurrent1: membership changes overlap while nodes crash';
  seededTest(`${title}: ${EXACT}`, seed, async () => {
    await using store = await ShardedStore.open({ seed, nodes: 3 });
    const ledger = new Ledger(store);
    ledger.start();
    await store.pass(150);
    for (let i = 0; i < 3; i++) {
      await store.join();
      await store.pass(200);
    }
    const leaving = store.cluster.remove(1, o);
    for (const id of [2, 4, 5]) {
      await store.crash(id);
      await store.pass(100);
    }
    await store.start(2, 4, 5);
    await store.pass(100);
    await store.join();
    await store.wait(Promise.all([leaving, store.cluster.remove(4, o)]));
    await ledger.stop();
  });
}

for (const seed of seeds(4311)) {
  const title = 'Concurrent2: all nodes are replaced twice, and then all crash';
  seededTest(`${title}: ${EXACT}`, seed, async () => {
    await using store = await ShardedStore.open({ seed, nodes: 3 });
    const ledger = new Ledger(store);
    ledger.start();
    for (const leavers of [
      [1, 2, 3],
      [4, 5, 6],
    ]) {
      for (let i = 0; i < 3; i++) await store.join();
      await store.wait(Promise.all(leavers.map((id) => store.cluster.remove(id, o))));
    }
    await store.crash(7, 8, 9);
    await store.pass(1_000);
    await store.start(7, 8, 9);
    await ledger.stop();
  });
}

for (const seed of seeds(4321)) {
  const title = 'Challenge1Concurrent: all nodes repeatedly crash while shards are moving';
  seededTest(`${title}: ${EXACT}`, seed, async () => {
    await using store = await ShardedStore.open({ seed, nodes: 5 });
    const ledger = new Ledger(store);
    ledger.start();
    const { shards } = await store.query();
    for (let round = 0; round < 5; round++) {
      const moves = shards.map(({ id }, i) => {
        const first = round + i;
        return store.cluster.move(
          id,
          [0, 1, 2].map((n) => 1 + ((first + n) % 5)),
          o,
        );
      });
      await store.pass(store.below(900));
      await store.crash(...store.sim.ids);
      await store.start(...store.sim.ids);
      await store.pass(store.below(900));
      if (round < 4)
        void Promise.allSettled(moves); // The next round supersedes these moves.
      else await store.wait(Promise.all(moves));
    }
    await ledger.stop();
  });
}
