// A cross-shard transaction takes effect at its entry in the coordinator's log. Nothing is visible before that entry is
// committed.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { blockedTransactionWarnings } from '../../../ts/doctor/splits.js';
import { COMMAND } from '../../../ts/proto/command-batch.js';
import { goldenFile } from '../../support/golden.js';
import type { ShardedStore } from '../../support/simulated/sharded-store.js';
import { apart, HOME, holdUp, noLoans, shardOf, step } from './apart.js';

const assertGolden = goldenFile(import.meta.url);

test('a coordinator leader that cannot commit does not respond, and the next leader applies the transaction once', async () => {
  await using store = await apart(5301);
  const { leader } = await shardOf(store, HOME.key);
  for (const node of HOME.nodes) if (node !== leader) store.sim.hub.partitionOneWay(leader, node);
  const call = store.text.transact([...'17'].map((key) => ({ increment: key, by: 1 })));
  await store.pass(100);
  await store.crash(leader);
  await store.wait(call);
  for (const key of '17') assert.equal(await store.wait(store.text.get(key)), '1');
  await noLoans(store);
});

test('an aborted transaction call does not overwrite a later write from the same client', async () => {
  await using store = await apart(5302);
  holdUp(store, [step(COMMAND.prepare)], [300]);
  const both = [...'17'].map((put) => ({ put, value: 'old' }));
  await store.wait(
    assert.rejects(store.text.transact(both, { signal: abortedAfter(store, 50) }), { outcome: 'unknown' }),
  );
  await store.wait(store.text.put('1', 'new'));
  await store.pass(2_000);
  assert.equal(await store.wait(store.text.get('1')), 'new');
});

function abortedAfter(store: ShardedStore, ms: number): AbortSignal {
  const abort = new AbortController();
  void store.later(ms).then(() => abort.abort());
  return abort.signal;
}

test('a key locked for a coordinator without a quorum blocks only the calls that use that key', async () => {
  await using store = await apart(5303);
  const kv = (await store.connect()).as('utf8', 'utf8');
  holdUp(store, [step(COMMAND.resolve)], []);
  await store.wait(store.text.transact([...'17'].map((put) => ({ put, value: 'a' }))));
  await store.crash(...HOME.nodes);
  const waiting = Promise.all([kv.append('1', 'b'), kv.append('1', 'c'), kv.get('1')]);
  for (let i = 0; i < 3; i++)
    await store.wait(Promise.all([kv.put('0', '', { timeoutMs: 2_000 }), kv.get('3', { timeoutMs: 2_000 })]));
  await store.pass(3_000);
  const status = await store.wait(store.client.status());
  assert.equal(status.nodes.flatMap(({ blockedTransactions = [] }) => blockedTransactions)[0]?.shard, 2);
  assertGolden('keys locked by a dead coordinator', blockedTransactionWarnings(status)[0] ?? '');
  await store.start(...HOME.nodes);
  await store.wait(waiting);
  assert.equal(await store.wait(kv.get('1')), 'abc');
});
