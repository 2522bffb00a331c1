// Tests from MIT 6.824, lab 4B: nodes that are down during several placement changes.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ShardedStore } from '../../support/simulated/sharded-store.js';
import { CUT } from './cut.js';
import { Ledger } from './ledger.js';

/** Waits until the node has replicas of exactly the shards that are assigned to it. */
async function isUpToDate(store: ShardedStore, node: number): Promise<void> {
  const { shards } = await store.settled();
  const wanted = shards.filter(({ nodes }) => nodes.includes(node)).map(({ id }) => id);
  const held = (): number[] => (store.sim.process(node).host?.groups ?? []).map(({ id }) => id).filter((id) => id > 1);
  await store.until(() => String(held().sort()) === String(wanted.sort()), `node ${node} to have shards ${wanted}`, 20_000);
}

test('MissChange: a node that missed several placement changes converges to its assigned replicas after a restart', async () => {
  await using store = await ShardedStore.open({ seed: 4221, nodes: 5, options: CUT });
  const ledger = new Ledger(store);
  await ledger.append(1_000);
  const { shards } = await store.query();
  const [first, second] = shards.filter(({ nodes }) => nodes.includes(2));
  assert.ok(first !== undefined && second !== undefined);

  await store.crash(2);
  await store.join();
  await store.leave(4);
  await store.wait(store.cluster.move(first.id, [1, 3, 5]));
  for (const other of [1, 3, 5]) {
    await store.wait(store.cluster.move(second.id, [2, 6, other]));
    await ledger.checkAndAppend();
  }
  await store.start(2);
  await isUpToDate(store, 2);
  await ledger.checkAndAppend();

  await store.crash(3);
  await store.wait(store.cluster.move(first.id, [1, 2, 6]));
  await store.wait(store.cluster.split('11'));
  await store.join();
  await ledger.checkAndAppend();
  await store.start(3);
  await isUpToDate(store, 3);
  await ledger.check();
});

test('a node with a rolled-back data directory receives its replicas again, even if all shards are quiesced', async () => {
  await using store = await ShardedStore.open({ seed: 4222, nodes: 5 });
  const ledger = new Ledger(store);
  await ledger.append();
  const old = store.sim.process(2);
  await store.crash(2);
  old.copyFolder();
  await store.start(2);
  await ledger.append();
  await store.pass(3_000); // All shards quiesce.
  await store.crash(2, 5);
  old.putBack();
  const problem = (): string | undefined => store.sim.node(2).service.status().problem;
  await store.start(2);
  await store.until(() => problem() !== undefined, 'node 2 to detect the rollback');
  await store.crash(2); // Node 2 is waiting for node 5, which is in its recovery quorum.
  await store.start(2);
  await store.pass(500);
  await store.start(5);
  await store.until(() => problem() === undefined, 'node 2 to finish recovery', 30_000);
  await isUpToDate(store, 2);
  await ledger.checkAndAppend();
});
