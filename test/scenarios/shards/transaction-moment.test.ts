// The record of its home is the moment of a transaction: nothing shows before a majority has it.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { apart, HOME, noLoans, shardOf } from './apart.js';

test('a home that cannot commit answers nothing, and its successor does the transaction once', async () => {
  await using store = await apart(5301);
  const { leader } = await shardOf(store, HOME.key);
  for (const node of HOME.nodes) if (node !== leader) store.sim.hub.cut(leader, node);
  const call = store.text.transact([...'17'].map((key) => ({ increment: key, by: 1 })));
  await store.pass(100);
  await store.crash(leader);
  await store.wait(call);
  for (const key of '17') assert.equal(await store.wait(store.text.get(key)), '1');
  await noLoans(store);
});
