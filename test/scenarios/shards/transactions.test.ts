// Transactions over several shards, with something in the way of each step.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LIMITS } from '../../../ts/base/limits.js';
import { FIRST_SHARD } from '../../../ts/cluster/atlas.js';
import { COMMAND, loneCommandFrame } from '../../../ts/proto/command-batch.js';
import { encodeWishes } from '../../../ts/proto/loans.js';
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
const WAY_BACK = [step(COMMAND.return), step(COMMAND.release)];

test('who comes after the answer finds the transaction, although its keys are not back yet', async () => {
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

test('all keys get one revision, above those that they had and below those that they get', async () => {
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

test('a loan that arrives after its owner has recalled it is not used', async () => {
  await using store = await apart(5203);
  const other = await another(store);
  const held = holdUp(store, [(from, frame) => ANSWER_OF_OWNER(from, frame) && frame.length > 150], [800]);
  const late = count(store.text, '17');
  await store.until(() => held() > 0, 'the lend');
  await store.wait(Promise.all([late, other.increment('1', 10)]));
  assert.deepEqual(await values(store, '17'), ['11', '1']);
});

test('a home forgets a loan that its disks have been slow to take', async () => {
  await using store = await apart(5230);
  const stall = (is: boolean) => {
    for (const id of HOME.nodes) store.sim.process(id).stalled = is;
  };
  holdUp(store, [step(COMMAND.release)], [], Number.POSITIVE_INFINITY); // a recall would make it look again
  stall(true);
  const slow = count(store.text, '17');
  await store.pass(700);
  stall(false);
  await store.wait(slow);
  await noLoans(store);
});

test('a loan stays while its home waits for another one', async () => {
  await using store = await apart(5204);
  await store.wait(store.cluster.split('2'));
  await place(store, '3', OWNER.nodes);
  holdUp(store, [step(COMMAND.lend)], [800]);
  await store.wait(count(store.text, '137')); // the client has not heard of the split: its home is the same
  assert.deepEqual(await values(store, '137'), ['1', '1', '1']);
});

test('late copies of a lend and of its return bring no old value back', async () => {
  await using store = await apart(5205);
  holdUp(store, [step(COMMAND.lend), step(COMMAND.return)], [0.3, 300], 2);
  await store.wait(count(store.text, '17'));
  await store.wait(store.text.put('1', 'later'));
  await store.pass(400);
  await noLoans(store);
  assert.deepEqual(await values(store, '17'), ['later', '1']);
});

test('keys that a split takes along while they are lent get their changes', async () => {
  await using store = await apart(5206);
  holdUp(store, WAY_BACK, [], Number.POSITIVE_INFINITY);
  await store.wait(count(store.text, '137'));
  await store.wait(store.cluster.split('2'));
  await place(store, '3', OWNER.nodes);
  await store.pass(2_000);
  holdUp(store, [step(COMMAND.release)], [], Number.POSITIVE_INFINITY); // the home has to find them
  await store.pass(3_000);
  holdUp(store, [], []);
  assert.deepEqual(await values(store, '137'), ['1', '1', '1']);
  await noLoans(store);
});

test('a transaction happens once, and frees its keys, whichever leader dies at whichever step', async () => {
  await using store = await apart(5207);
  let done = 0;
  for (const { key } of [HOME, OWNER]) {
    for (const message of [step(COMMAND.lend), ANSWER_OF_OWNER, step(COMMAND.return)]) {
      const { leader } = await shardOf(store, key);
      const held = holdUp(store, [message], [50]);
      const call = count(store.text, '17');
      await store.until(() => held() > 0, 'the step');
      await store.crash(leader);
      await store.wait(call);
      await noLoans(store);
      assert.deepEqual(await values(store, '17'), Array(2).fill(String(++done)));
      await store.start(leader);
      await store.pass(2_000);
    }
  }
});

test('new leaders finish what nobody asks for any more', async () => {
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

test('a shard without a majority holds up only what needs it', async () => {
  await using store = await apart(5209);
  await store.wait(store.cluster.split('8'));
  await place(store, '9', HOME.nodes);
  await values(store, '9');
  await store.crash(1, 2);
  const lost = assert.rejects(count(store.text, '18', 8_000), { outcome: 'not-applied' });
  await store.wait(Promise.all([lost, count(store.text, '79', 4_000)]));
  assert.deepEqual(await values(store, '789'), ['1', undefined, '1']);
});

test('clients that want the same keys from different homes all get on, and so do plain calls', async () => {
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

test('values that fill many records travel there and back', async () => {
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

test('no client can lend keys', async () => {
  await using store = await ShardedStore.open({ seed: 5212, nodes: 1, splits: '5' });
  const lend = loneCommandFrame(FIRST_SHARD, COMMAND.lend, '1', { value: encodeWishes(['1'], () => true), number: 99 });
  assert.equal(new Asker(store.sim).ask(1, lend).kind, 'error');
});
