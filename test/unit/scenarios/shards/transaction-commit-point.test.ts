// Tests that nothing of a cross-shard transaction is visible before its commit point.
//
// The two shards are on different nodes. Keys 0, 1 and 3 are in the participant (shard 2), and key 7 is in the
// coordinator. `[...'17']` is short for the keys 1 and 7.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { blockedTransactionWarnings } from '../../../../ts/doctor/shard-messages.js';
import { COMMAND } from '../../../../ts/proto/command-batch.js';
import { goldenFile } from '../../../support/golden.js';
import {
  COORDINATOR,
  delayMessages,
  isTxnStep,
  openDisjointShards,
  shardOf,
  waitForNoTransactions,
} from '../../../support/scenarios/shards/disjoint-shards.js';
import type { ShardedHarness } from '../../../support/simulated/sharded-harness.js';

const assertGolden = goldenFile(import.meta.url);

test('a coordinator leader that cannot commit does not respond, and the next leader applies the transaction once', async () => {
  await using harness = await openDisjointShards(5301);
  const { leader } = await shardOf(harness, COORDINATOR.key);
  // Drops the leader's messages to its followers.
  for (const node of COORDINATOR.nodes) if (node !== leader) harness.sim.hub.partitionOneWay(leader, node);
  const call = harness.textKv.transact([...'17'].map((key) => ({ increment: key, by: 1 })));
  await harness.runFor(100);
  await harness.crash(leader);
  await harness.runUntilDone(call);
  for (const key of '17') assert.equal(await harness.runUntilDone(harness.textKv.get(key)), '1');
  await waitForNoTransactions(harness);
});

test('an aborted transaction call does not overwrite a later write from the same client', async () => {
  await using harness = await openDisjointShards(5302);
  // Delays the prepare by 300 ms, so that the call is aborted before it arrives.
  delayMessages(harness, [isTxnStep(COMMAND.requestPrepare)], [300]);
  const puts = [...'17'].map((put) => ({ put, value: 'old' }));
  await harness.runUntilDone(
    assert.rejects(harness.textKv.transact(puts, { signal: abortedAfter(harness, 50) }), { outcome: 'unknown' }),
  );
  await harness.runUntilDone(harness.textKv.put('1', 'new'));
  await harness.runFor(2_000);
  assert.equal(await harness.runUntilDone(harness.textKv.get('1')), 'new');
});

function abortedAfter(harness: ShardedHarness, ms: number): AbortSignal {
  const abort = new AbortController();
  void harness.sleep(ms).then(() => abort.abort());
  return abort.signal;
}

test('a key locked for a coordinator without a quorum blocks only the calls that use that key', async () => {
  await using harness = await openDisjointShards(5303);
  const kv = (await harness.connect()).as('utf8', 'utf8');
  // With no delays, the message that would unlock key 1 is dropped.
  delayMessages(harness, [isTxnStep(COMMAND.resolve)], []);
  await harness.runUntilDone(harness.textKv.transact([...'17'].map((put) => ({ put, value: 'a' }))));
  await harness.crash(...COORDINATOR.nodes);
  const blockedCalls = Promise.all([kv.append('1', 'b'), kv.append('1', 'c'), kv.get('1')]);
  const options = { timeoutMs: 5_000 }; // The client may first have to notice that its own node has crashed.
  for (let i = 0; i < 3; i++) await harness.runUntilDone(Promise.all([kv.put('0', '', options), kv.get('3', options)]));
  await harness.runFor(3_000);
  const status = await harness.runUntilDone(harness.client.status());
  assert.equal(status.nodes.flatMap(({ blockedTransactions = [] }) => blockedTransactions)[0]?.shard, 2);
  // Compares the warning with the section of this name in the test's .golden file.
  assertGolden('keys locked by a dead coordinator', blockedTransactionWarnings(status)[0] ?? '');
  await harness.start(...COORDINATOR.nodes);
  await harness.runUntilDone(blockedCalls);
  assert.equal(await harness.runUntilDone(kv.get('1')), 'abc');
});
