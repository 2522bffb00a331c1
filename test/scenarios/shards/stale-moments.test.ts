// A participant receives write sets in chunks, and those of different transactions in any order. Stale reads must still
// return a state that existed at some point in time.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { COMMAND } from '../../../ts/proto/command-batch.js';
import type { ShardedStore } from '../../support/simulated/sharded-store.js';
import { apart, holdUp, step } from './apart.js';

const STALE = { consistency: 'stale' } as const;
/** Two values of this size do not fit in one chunk of a write set. */
const LARGE = 600_000;

function delayLaterParcels(store: ShardedStore): void {
  let returns = 0;
  const isLater = (from: number, frame: Uint8Array): boolean => step(COMMAND.resolve)(from, frame) && returns++ > 0;
  holdUp(store, [isLater], [300], Number.POSITIVE_INFINITY);
}

/**
 * Returns the first letters of the values of keys 1 and 3, which are in the same shard: once from a stale getMany, and
 * once from a stale snapshot scan.
 */
function look(store: ShardedStore): Promise<string[]> {
  const scan = async (): Promise<string> => {
    let letters = '';
    for await (const { value } of store.text.scan({ lt: '5', snapshot: true, ...STALE })) letters += value[0];
    return letters;
  };
  const many = store.text.getMany(['1', '3'], STALE).then((found) => found.map((each) => each?.value[0]).join(''));
  return store.wait(Promise.all([many, scan()]));
}

test('a stale getMany or snapshot scan does not show a partially resolved transaction', async () => {
  await using store = await apart(5401);
  delayLaterParcels(store);
  await store.wait(store.text.transact([...'137'].map((put) => ({ put, value: 'n'.repeat(LARGE) }))));
  await store.pass(150);
  assert.deepEqual(await look(store), ['nn', 'nn']);
});

test('a stale getMany or snapshot scan does not show a transaction without an earlier one that it depends on', async () => {
  await using store = await apart(5402);
  holdUp(store, [step(COMMAND.resolve)], [300]);
  await store.wait(store.text.transact([...'17'].map((put) => ({ put, value: 'a' }))));
  assert.ok(
    (await store.wait(store.text.transact([{ put: '3', value: 'b' }], { when: [{ key: '7', value: 'a' }] }))).ok,
  );
  await store.pass(150);
  assert.deepEqual(await look(store), ['ab', 'ab']);
});

test('a stale get does not return an intermediate value of a transaction', async () => {
  await using store = await apart(5403);
  await store.wait(store.text.put('1', 'x'.repeat(LARGE)));
  delayLaterParcels(store);
  const appends = [...'ab'].map((value) => ({ append: '1', value }));
  await store.wait(store.text.transact([...appends, { put: '7', value: '' }]));
  await store.pass(150);
  assert.equal((await store.wait(store.text.get('1', STALE)))?.slice(-3), 'xab');
});
