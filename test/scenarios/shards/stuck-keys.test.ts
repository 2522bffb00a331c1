// A key stays lent while its home has no majority. That holds up those who name it, and nobody else; and nobody passes them.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { EraftError } from '../../../ts/client.js';
import { COMMAND } from '../../../ts/proto/command-batch.js';
import type { ShardedStore } from '../../support/simulated/sharded-store.js';
import { apart, HOME, holdUp, OWNER, place, step } from './apart.js';

type Text = ShardedStore['text'];

/** The one that `connect` makes behind the store's own. */
const CLIENT = 2;

const outcomeOf = (call: Promise<unknown>): Promise<string | undefined> =>
  call.then(
    () => 'done',
    (error: EraftError) => error.outcome,
  );

const putAll = (kv: Text, keys: string, value: string, timeoutMs = 5_000) =>
  kv.transact(
    [...keys].map((put) => ({ put, value })),
    { timeoutMs },
  );

/** Key 1 is stuck. Key 0 is in its shard, key 3 in another one that is well. */
async function stuck(seed: number, knowsSplit = true): Promise<{ store: ShardedStore; kv: Text }> {
  const store = await apart(seed);
  const kv = (await store.connect({ timeoutMs: 5_000 })).as('utf8', 'utf8');
  await store.wait(kv.put('0', 'x'));
  await store.wait(store.cluster.split('2'));
  await place(store, '3', OWNER.nodes);
  if (knowsSplit) await store.wait(kv.put('3', 'x'));
  holdUp(store, [step(COMMAND.return)], []);
  await store.wait(putAll(store.text, '17', 'lent'));
  await store.crash(...HOME.nodes);
  await store.pass(3_000);
  return { store, kv };
}

async function othersGoOn(store: ShardedStore, kv: Text): Promise<void> {
  for (const value of 'abc') {
    await store.wait(kv.put('0', value, { timeoutMs: 2_000 }));
    await store.wait(putAll(kv, '03', value, 2_000));
  }
}

test('a put to a stuck key whose outcome is unknown holds up no other key, and is not overtaken', async () => {
  const { store, kv } = await stuck(5301);
  await using _ = store;
  const first = outcomeOf(kv.put('1', 'first', { timeoutMs: 1_000 }));
  await store.pass(100);
  store.reset(CLIENT);
  await store.pass(100);
  const behind = kv.put('0', 'behind');
  assert.equal(await store.wait(first), 'unknown');
  await store.wait(behind);
  const second = kv.append('1', ', second', { timeoutMs: 60_000 });
  await othersGoOn(store, kv);
  await store.start(...HOME.nodes);
  await store.wait(second);
  await store.pass(3_000);
  assert.equal(await store.wait(kv.get('1')), 'first, second');
});

test('nor does it when its client learns of a split meanwhile', async () => {
  const { store, kv } = await stuck(11, false);
  await using _ = store;
  await store.wait(kv.status());
  void outcomeOf(kv.put('1', 'a', { timeoutMs: 60_000 }));
  store.sim.time.at(store.sim.time.now() + 0.1, () => store.reset(CLIENT));
  await store.pass(100);
  await store.wait(kv.put('3', 'y'));
  await othersGoOn(store, kv);
});

test('puts to a stuck key that give up soon hold up no other key', async () => {
  const { store, kv } = await stuck(5302);
  await using _ = store;
  for (let i = 0; i < 5; i++) {
    assert.notEqual(await store.wait(outcomeOf(kv.put('1', 'b', { timeoutMs: 200 }))), 'done');
    await store.pass(100);
  }
  await othersGoOn(store, kv);
});

test('a deleteRange over a stuck key holds up the keys of its range alone', async () => {
  const { store, kv } = await stuck(5303);
  await using _ = store;
  const deleted = kv.deleteRange({ prefix: '1', timeoutMs: 60_000 });
  const later = kv.put('1a', 'later', { timeoutMs: 60_000 });
  await othersGoOn(store, kv);
  await store.start(...HOME.nodes);
  assert.equal((await store.wait(deleted)).count, 1);
  await store.wait(later);
  assert.deepEqual([await store.wait(kv.get('1')), await store.wait(kv.get('1a'))], [undefined, 'later']);
});

test('a lock on a stuck key holds up no other key', async () => {
  const { store, kv } = await stuck(5304);
  await using _ = store;
  void outcomeOf(kv.lock('1'));
  await store.pass(10);
  await othersGoOn(store, kv);
});

test('a transaction whose outcome is unknown does not overwrite a later put of its client', async () => {
  await using store = await apart(8);
  await store.wait(store.cluster.split('8'));
  await place(store, '9', HOME.nodes);
  const kv = (await store.connect()).as('utf8', 'utf8');
  for (const keys of ['19', '19', '78']) await store.wait(putAll(kv, keys, 'first'));
  await store.pass(500);
  await store.crash(1, 2);
  await store.pass(4_000);
  const served = putAll(kv, '78', 'so that the lane is not silent');
  await store.pass(1);
  const old = outcomeOf(putAll(kv, '19', 'old', 6_000));
  await store.pass(300);
  store.reset(CLIENT);
  await store.pass(4_000);
  const later = kv.put('9', 'new', { timeoutMs: 60_000 });
  await store.wait(served);
  assert.equal(await store.wait(old), 'unknown');
  await store.pass(2_000);
  await store.start(1, 2);
  await store.wait(later);
  await store.pass(8_000);
  assert.equal(await store.wait(kv.get('9')), 'new');
});
