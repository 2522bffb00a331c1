// Tests from MIT 6.824, lab 4B: nodes join and leave while messages are lost and reordered, and client connections
// break.
import assert from 'node:assert/strict';
import { checkHistory, explain } from '../../simulation/linearizability/index.js';
import { seededTest, seeds } from '../../support/seeds.js';
import { PATIENCE_MS, ShardedStore } from '../../support/simulated/sharded-store.js';
import { Ledger } from './ledger.js';
import { RandomKeys } from './random-keys.js';

const EXACT = 'each append is applied once and in order, and each read returns the current value';
const o = { timeoutMs: PATIENCE_MS };

for (const seed of seeds(4401)) {
  const title = 'Unreliable1: reads and appends between membership changes, with message loss';
  seededTest(`${title}: ${EXACT}`, seed, async () => {
    await using store = await ShardedStore.open({ seed, nodes: 3 });
    store.unreliable = true;
    const ledger = new Ledger(store);
    await ledger.append();
    for (let i = 0; i < 3; i++) await store.join();
    await store.leave(1);
    for (let i = 0; i < 10; i++) await ledger.checkAndAppend();
    await store.leave(2);
    for (let i = 0; i < 10; i++) await ledger.check();
    store.unreliable = false;
  });
}

for (const seed of seeds(4411)) {
  const title = 'Unreliable2: appends during membership changes, with message loss';
  seededTest(`${title}: ${EXACT}`, seed, async () => {
    await using store = await ShardedStore.open({ seed, nodes: 3 });
    store.unreliable = true;
    const ledger = new Ledger(store);
    ledger.start();
    await change(store);
    store.unreliable = false;
    await ledger.stop();
  });
}

for (const seed of seeds(4421)) {
  const title = 'Unreliable3: ten clients on random keys see a linearizable history under membership changes and message loss';
  seededTest(title, seed, async () => {
    await using store = await ShardedStore.open({ seed, nodes: 3 });
    const clients = [store.text];
    while (clients.length < 10) clients.push((await store.connect()).as('utf8', 'utf8'));
    store.unreliable = true;
    const callers = new RandomKeys(store, clients);
    await change(store);
    store.unreliable = false;
    const history = await callers.stop();
    assert.ok(history.length > 200, `only ${history.length} operations completed`);
    const verdict = checkHistory(history);
    assert.ok(verdict.ok, explain(verdict));
  });
}

async function change(store: ShardedStore): Promise<void> {
  await store.pass(150);
  for (let i = 0; i < 3; i++) await store.join();
  await store.pass(500);
  const leaving = [1, 2].map((id) => store.cluster.remove(id, o));
  await store.pass(500);
  await store.join();
  await store.wait(Promise.all(leaving));
}
