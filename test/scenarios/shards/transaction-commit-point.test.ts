// A cross-shard transaction takes effect at its entry in the coordinator's log. Nothing is visible before that entry is
// committed. A cross-shard transaction uses two-phase commit: the *participant* shard locks its keys (prepare), the
// *coordinator* shard executes the transaction in its own log, and the participant then applies the resulting writes
// and unlocks the keys (resolve). Key 1 is in the participant, and key 7 in the coordinator.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { blockedTransactionWarnings } from '../../../ts/doctor/shard-messages.js';
import { COMMAND } from '../../../ts/proto/command-batch.js';
import { goldenFile } from '../../support/golden.js';
import type { ShardedHarness } from '../../support/simulated/sharded-harness.js';
import {
  COORDINATOR,
  delayMessages,
  isTxnStep,
  openDisjointShards,
  shardOf,
  waitForNoTransactions,
} from './disjoint-shards.js';

const assertGolden = goldenFile(import.meta.url);

test('a coordinator leader that cannot commit does not respond, and the next leader applies the transaction once', async () => {
  await using store = await openDisjointShards(5301);
  const { leader } = await shardOf(store, COORDINATOR.key);
  for (const node of COORDINATOR.nodes) if (node !== leader) store.sim.hub.partitionOneWay(leader, node);
  const call = store.textKv.transact([...'17'].map((key) => ({ increment: key, by: 1 })));
  await store.runFor(100);
  await store.crash(leader);
  await store.runUntilDone(call);
  for (const key of '17') assert.equal(await store.runUntilDone(store.textKv.get(key)), '1');
  await waitForNoTransactions(store);
});

test('an aborted transaction call does not overwrite a later write from the same client', async () => {
  await using store = await openDisjointShards(5302);
  delayMessages(store, [isTxnStep(COMMAND.prepare)], [300]);
  const puts = [...'17'].map((put) => ({ put, value: 'old' }));
  await store.runUntilDone(
    assert.rejects(store.textKv.transact(puts, { signal: abortedAfter(store, 50) }), { outcome: 'unknown' }),
  );
  await store.runUntilDone(store.textKv.put('1', 'new'));
  await store.runFor(2_000);
  assert.equal(await store.runUntilDone(store.textKv.get('1')), 'new');
});

function abortedAfter(store: ShardedHarness, ms: number): AbortSignal {
  const abort = new AbortController();
  void store.sleep(ms).then(() => abort.abort());
  return abort.signal;
}

test('a key locked for a coordinator without a quorum blocks only the calls that use that key', async () => {
  await using store = await openDisjointShards(5303);
  const kv = (await store.connect()).as('utf8', 'utf8');
  delayMessages(store, [isTxnStep(COMMAND.resolve)], []); // Drop the message that would unlock key 1.
  await store.runUntilDone(store.textKv.transact([...'17'].map((put) => ({ put, value: 'a' }))));
  await store.crash(...COORDINATOR.nodes);
  const waiting = Promise.all([kv.append('1', 'b'), kv.append('1', 'c'), kv.get('1')]);
  for (let i = 0; i < 3; i++)
    await store.runUntilDone(Promise.all([kv.put('0', '', { timeoutMs: 2_000 }), kv.get('3', { timeoutMs: 2_000 })]));
  await store.runFor(3_000);
  const status = await store.runUntilDone(store.client.status());
  assert.equal(status.nodes.flatMap(({ blockedTransactions = [] }) => blockedTransactions)[0]?.shard, 2);
  assertGolden('keys locked by a dead coordinator', blockedTransactionWarnings(status)[0] ?? '');
  await store.start(...COORDINATOR.nodes);
  await store.runUntilDone(waiting);
  assert.equal(await store.runUntilDone(kv.get('1')), 'abc');
});
