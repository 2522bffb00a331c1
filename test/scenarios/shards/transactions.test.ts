// Cross-shard transactions, with delays and faults at each step of two-phase commit.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LIMITS } from '../../../ts/base/limits.js';
import { FIRST_SHARD } from '../../../ts/cluster/atlas.js';
import { COMMAND, encodeSingleCommand } from '../../../ts/proto/command-batch.js';
import { encodeLockRequests } from '../../../ts/proto/loans.js';
import type { Store } from '../../simulation/workload.js';
import { ShardedStore } from '../../support/simulated/sharded-store.js';
import { Asker } from '../../support/simulated/simulation.js';
import { ANSWER_OF_OWNER, apart, HOME, holdUp, noLoans, OWNER, place, shardOf, step } from './apart.js';

const count = (kv: Store, keys: string, timeoutMs?: number) =>
  kv.transact(
    [...keys].map((key) => ({ increment: key, by: 1 })),
    { timeoutMs },
  );
const values = (store: ShardedStore, keys: string) =>
  store.wait(Promise.all([...keys].map((key) => store.text.get(key))));
const another = async (store: ShardedStore): Promise<Store> => (await store.connect()).as('utf8', 'utf8');
const WAY_BACK = [step(COMMAND.resolve), step(COMMAND.decide)];

test('a read after the response sees the transaction, even if the participant has not resolved it yet', async () => {
  await using store = await apart(5201);
  const kv = store.text;
  const looks = [
    () => kv.get('1'),
    (minRevision: number) => kv.get('1', { consistency: 'stale', minRevision }),
    async () => String((await kv.increment('1', 0)).value),
    async () => (await kv.scan({ lt: '5', limit: 1 })[Symbol.asyncIterator]().next()).value.value,
  ];
  for (const [i, look] of looks.entries()) {
    holdUp(store, WAY_BACK, [200]);
    const done = await store.wait(count(kv, '17'));
    assert.equal(await store.wait(look(done.ok ? done.revision : 0)), String(i + 1));
  }
});

test('all keys of a transaction get one revision, higher than their earlier revisions and lower than their later ones', async () => {
  await using store = await ShardedStore.open({ seed: 5202, nodes: 3, splits: '5' });
  const kv = store.text;
  const put = async (key: string) => (await kv.put(key, '0')).revision;
  for (const busy of '17') {
    const before = await store.wait(Promise.all([...busy.repeat(5_000)].map(put)));
    const done = await store.wait(count(kv, '17', 500));
    assert.ok(done.ok && done.revision > Math.max(...before));
    for (const key of '17') {
      assert.equal((await store.wait(kv.getEntry(key, { timeoutMs: 500 })))?.revision, done.revision);
      assert.ok((await store.wait(put(key))) > done.revision);
    }
  }
});

test('a read set that arrives after its participant requested an abort is not used', async () => {
  await using store = await apart(5203);
  const other = await another(store);
  const held = holdUp(store, [(from, frame) => ANSWER_OF_OWNER(from, frame) && frame.length > 150], [800]);
  const late = count(store.text, '17');
  await store.until(() => held() > 0, 'the prepare response');
  await store.wait(Promise.all([late, other.increment('1', 10)]));
  assert.deepEqual(await values(store, '17'), ['11', '1']);
});

test('a coordinator with slow disks still forgets the finished transaction', async () => {
  await using store = await apart(5230);
  const stall = (is: boolean) => {
    for (const id of HOME.nodes) store.sim.process(id).stalled = is;
  };
  // Drop abort requests, which would make the coordinator check the transaction again.
  holdUp(store, [step(COMMAND.decide)], [], Number.POSITIVE_INFINITY);
  stall(true);
  const slow = count(store.text, '17');
  await store.pass(700);
  stall(false);
  await store.wait(slow);
  await noLoans(store);
});

test('a participant stays locked while the coordinator waits for another participant', async () => {
  await using store = await apart(5204);
  await store.wait(store.cluster.split('2'));
  await place(store, '3', OWNER.nodes);
  holdUp(store, [step(COMMAND.prepare)], [800]);
  // The client has not learned of the split, but picks the same coordinator.
  await store.wait(count(store.text, '137'));
  assert.deepEqual(await values(store, '137'), ['1', '1', '1']);
});

test('delayed duplicates of the prepare and resolve steps do not restore an old value', async () => {
  await using store = await apart(5205);
  holdUp(store, [step(COMMAND.prepare), step(COMMAND.resolve)], [0.3, 300], 2);
  await store.wait(count(store.text, '17'));
  await store.wait(store.text.put('1', 'later'));
  await store.pass(400);
  await noLoans(store);
  assert.deepEqual(await values(store, '17'), ['later', '1']);
});

test('locked keys that a split moves to a child shard still receive the writes of the transaction', async () => {
  await using store = await apart(5206);
  holdUp(store, WAY_BACK, [], Number.POSITIVE_INFINITY);
  await store.wait(count(store.text, '137'));
  await store.wait(store.cluster.split('2'));
  await place(store, '3', OWNER.nodes);
  await store.pass(2_000);
  // Drop abort requests, so that the coordinator must find the moved keys itself.
  holdUp(store, [step(COMMAND.decide)], [], Number.POSITIVE_INFINITY);
  await store.pass(3_000);
  holdUp(store, [], []);
  assert.deepEqual(await values(store, '137'), ['1', '1', '1']);
  await noLoans(store);
});

test('a transaction is applied once and unlocks its keys when either leader crashes at any step', async () => {
  await using store = await apart(5207);
  let done = 0;
  for (const { key } of [HOME, OWNER]) {
    for (const message of [step(COMMAND.prepare), ANSWER_OF_OWNER, step(COMMAND.resolve)]) {
      const { leader } = await shardOf(store, key);
      const held = holdUp(store, [message], [50]);
      const call = count(store.text, '17');
      await store.until(() => held() > 0, 'the step to be sent');
      await store.crash(leader);
      await store.wait(call);
      await noLoans(store);
      assert.deepEqual(await values(store, '17'), Array(2).fill(String(++done)));
      await store.start(leader);
      await store.pass(2_000);
    }
  }
});

test('after all nodes restart, the new leaders resolve an orphaned transaction', async () => {
  await using store = await apart(5208);
  holdUp(store, WAY_BACK, [], Number.POSITIVE_INFINITY);
  await store.wait(count(store.text, '17'));
  await store.crash(...store.sim.ids);
  holdUp(store, [], []);
  await store.start(...store.sim.ids);
  await store.pass(5_000);
  await noLoans(store);
  assert.deepEqual(await values(store, '17'), ['1', '1']);
});

test('a shard without a quorum blocks only the transactions that use it', async () => {
  await using store = await apart(5209);
  await store.wait(store.cluster.split('8'));
  await place(store, '9', HOME.nodes);
  await values(store, '9');
  await store.crash(1, 2);
  const lost = assert.rejects(count(store.text, '18', 8_000), { outcome: 'not-applied' });
  await store.wait(Promise.all([lost, count(store.text, '79', 4_000)]));
  assert.deepEqual(await values(store, '789'), ['1', undefined, '1']);
});

test('conflicting transactions with different coordinators, and single-key calls on their keys, all make progress', async () => {
  await using store = await ShardedStore.open({ seed: 5210, nodes: 3 });
  const calls = [
    ...['02', '204', '8640', '620'].map((keys) => (kv: Store) => count(kv, keys, 500)),
    (kv: Store) => kv.increment('0', 1, { timeoutMs: 500 }),
    (kv: Store) => kv.get('0', { timeoutMs: 500 }),
  ];
  const clients: Store[] = [];
  for (const _ of calls) clients.push(await another(store));
  const repeat = async (call: (kv: Store) => Promise<unknown>, i: number) => {
    for (let n = 0; n < 60; n++) await call(clients[i] as Store);
  };
  await store.wait(Promise.all(calls.map(repeat)));
  assert.deepEqual(await values(store, '02468'), ['300', '180', '120', '120', '60']);
});

test('a transaction succeeds when its read set and write set span many log entries', async () => {
  await using store = await ShardedStore.open({ seed: 5211, nodes: 1, splits: '6' });
  const [keys, large] = [[...'0123457'], 'x'.repeat(LIMITS.valueBytesMax - 2)];
  for (const key of keys) await store.wait(store.text.put(key, large));
  const append = (value: string) => store.text.transact(keys.map((key) => ({ append: key, value })));
  await store.wait(
    Promise.all([append('a'), append('b'), assert.rejects(append('c'), { code: 'ERAFT_OUT_OF_RANGE' })]),
  );
  for (const value of await values(store, keys.join(''))) assert.ok(value === `${large}ab`);
  await noLoans(store);
});

test('a prepare step sent by a client is rejected', async () => {
  await using store = await ShardedStore.open({ seed: 5212, nodes: 1, splits: '5' });
  const lend = encodeSingleCommand(FIRST_SHARD, COMMAND.prepare, '1', { value: encodeLockRequests(['1'], () => true), number: 99 });
  assert.equal(new Asker(store.sim).ask(1, lend).kind, 'error');
});
