// A key stays locked while the coordinator of its transaction has no quorum. Only calls that use this key may be
// blocked, and they must keep their order.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { EraftError } from '../../../ts/client.js';
import { COMMAND } from '../../../ts/proto/command-batch.js';
import type { ShardedStore } from '../../support/simulated/sharded-store.js';
import { apart, HOME, holdUp, OWNER, place, step } from './apart.js';

type Text = ShardedStore['text'];

/** The id of the first client that `connect` creates, after the store's default client. */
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

/**
 * Opens a store in which key 1 is locked for a crashed coordinator. Key 0 is in the same shard, and key 3 is in
 * another, healthy shard.
 */
async function stuck(seed: number, knowsSplit = true): Promise<{ store: ShardedStore; kv: Text }> {
  const store = await apart(seed);
  const kv = (await store.connect({ timeoutMs: 5_000 })).as('utf8', 'utf8');
  await store.wait(kv.put('0', 'x'));
  await store.wait(store.cluster.split('2'));
  await place(store, '3', OWNER.nodes);
  if (knowsSplit) await store.wait(kv.put('3', 'x'));
  holdUp(store, [step(COMMAND.resolve)], []);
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

test('a put to a locked key with an unknown outcome blocks no other key, and is not overtaken by a later write', async () => {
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

test('a put to a locked key blocks no other key when its client learns of a split while it waits', async () => {
  const { store, kv } = await stuck(11, false);
  await using _ = store;
  await store.wait(kv.status());
  void outcomeOf(kv.put('1', 'a', { timeoutMs: 60_000 }));
  store.sim.time.at(store.sim.time.now() + 0.1, () => store.reset(CLIENT));
  await store.pass(100);
  await store.wait(kv.put('3', 'y'));
  await othersGoOn(store, kv);
});

test('puts to a locked key that time out block no other key', async () => {
  const { store, kv } = await stuck(5302);
  await using _ = store;
  for (let i = 0; i < 5; i++) {
    assert.notEqual(await store.wait(outcomeOf(kv.put('1', 'b', { timeoutMs: 200 }))), 'done');
    await store.pass(100);
  }
  await othersGoOn(store, kv);
});

test('a deleteRange that includes a locked key blocks only the keys in its range', async () => {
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

test('a lock() call on a key that a transaction has locked blocks no other key', async () => {
  const { store, kv } = await stuck(5304);
  await using _ = store;
  void outcomeOf(kv.lock('1'));
  await store.pass(10);
  await othersGoOn(store, kv);
});

test('a transaction with an unknown outcome does not overwrite a later put from the same client', async () => {
  await using store = await apart(8);
  await store.wait(store.cluster.split('8'));
  await place(store, '9', HOME.nodes);
  const kv = (await store.connect()).as('utf8', 'utf8');
  for (const keys of ['19', '19', '78']) await store.wait(putAll(kv, keys, 'first'));
  await store.pass(500);
  await store.crash(1, 2);
  await store.pass(4_000);
  const served = putAll(kv, '78', 'keeps the cross-shard queue active');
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
