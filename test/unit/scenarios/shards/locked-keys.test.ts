// A participant's key stays locked while the coordinator of its cross-shard transaction has no quorum. Only calls that
// use this key may be blocked, and they must keep their order.
//
// The keys below '5' are in the participant, on nodes 1 to 3, and the others are in the coordinator, on nodes 4 to 6.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { EraftError } from '../../../../ts/client.js';
import { COMMAND, COMMAND_FLAG, encodeSingleCommand } from '../../../../ts/proto/command-batch.js';
import { FRAME_HEADER_BYTES } from '../../../../ts/proto/frame.js';
import { BATCH_STATUS } from '../../../../ts/proto/result-batch.js';
import {
  COORDINATOR,
  delayMessages,
  isTxnStep,
  moveShard,
  openDisjointShards,
  PARTICIPANT,
} from '../../../support/scenarios/shards/disjoint-shards.js';
import type { ShardedHarness } from '../../../support/simulated/sharded-harness.js';
import { FrameClient } from '../../../support/simulated/simulation.js';

type TextClient = ShardedHarness['textKv'];

/** The client id of `kv` in these tests. Client 1 is the harness's own, `harness.textKv`. */
const SECOND_CLIENT = 2;

/** Resolves to 'done', or to the outcome of the failed call: 'not-applied' or 'unknown'. */
const outcomeOf = (call: Promise<unknown>): Promise<string | undefined> =>
  call.then(
    () => 'done',
    (error: EraftError) => error.outcome,
  );

/** Writes `value` to several keys in one transaction. Each character of `keys` is a key. */
const putAll = (kv: TextClient, keys: string, value: string, timeoutMs = 5_000) =>
  kv.transact(
    [...keys].map((put) => ({ put, value })),
    { timeoutMs },
  );

/**
 * Opens a cluster in which key '1' is locked for a crashed coordinator. Key '0' is in the same shard, and key '3' is in
 * another, healthy shard. If `knowsSplit` is false, the client has not yet learned of the split that separates '3' from
 * the other two.
 */
async function openWithLockedKey(
  seed: number,
  knowsSplit = true,
): Promise<{ harness: ShardedHarness; kv: TextClient }> {
  const harness = await openDisjointShards(seed);
  const kv = (await harness.connect({ timeoutMs: 5_000 })).as('utf8', 'utf8');
  await harness.runUntilDone(kv.put('0', 'x'));
  await harness.runUntilDone(harness.cluster.split('2'));
  await moveShard(harness, '3', PARTICIPANT.nodes);
  if (knowsSplit) await harness.runUntilDone(kv.put('3', 'x'));
  delayMessages(harness, [isTxnStep(COMMAND.resolve)], /* delays */ []); // Drop the message that would unlock key 1.
  // This transaction leaves key '1' locked. Its value does not matter.
  await harness.runUntilDone(putAll(harness.textKv, '17', 'value'));
  await harness.crash(...COORDINATOR.nodes);
  await harness.runFor(3_000);
  return { harness, kv };
}

async function assertOtherKeysWritable(harness: ShardedHarness, kv: TextClient): Promise<void> {
  for (const value of 'abc') {
    await harness.runUntilDone(kv.put('0', value, { timeoutMs: 2_000 }));
    await harness.runUntilDone(putAll(kv, '03', value, 2_000));
  }
}

test('a put to a locked key with an unknown outcome blocks no other key, and is not overtaken by a later write', async () => {
  const { harness, kv } = await openWithLockedKey(5301);
  await using _ = harness;
  const first = outcomeOf(kv.put('1', 'first', { timeoutMs: 1_000 }));
  await harness.runFor(100);
  harness.resetConnections(SECOND_CLIENT);
  await harness.runFor(100);
  // The reset has left the first put without a response, so its outcome is unknown. This put queues behind it.
  const otherKeyPut = kv.put('0', 'behind');
  assert.equal(await harness.runUntilDone(first), 'unknown');
  await harness.runUntilDone(otherKeyPut);
  const second = kv.append('1', ', second', { timeoutMs: 60_000 });
  await assertOtherKeysWritable(harness, kv);
  await harness.start(...COORDINATOR.nodes);
  await harness.runUntilDone(second);
  await harness.runFor(3_000);
  assert.equal(await harness.runUntilDone(kv.get('1')), 'first, second');
});

test('a put to a locked key blocks no other key when its client learns of a split while it waits', async () => {
  const { harness, kv } = await openWithLockedKey(11, /* knowsSplit */ false);
  await using _ = harness;
  // Ensures that the client is connected after the crash, without using a key that would reveal the split.
  await harness.runUntilDone(kv.status());
  void outcomeOf(kv.put('1', 'a', { timeoutMs: 60_000 }));
  // Reset the connection 0.1 ms later, while the put is in flight.
  harness.sim.time.at(harness.sim.time.now() + 0.1, () => harness.resetConnections(SECOND_CLIENT));
  await harness.runFor(100);
  await harness.runUntilDone(kv.put('3', 'y'));
  await assertOtherKeysWritable(harness, kv);
});

test('puts to a locked key that time out block no other key', async () => {
  const { harness, kv } = await openWithLockedKey(5302);
  await using _ = harness;
  for (let i = 0; i < 5; i++) {
    assert.notEqual(await harness.runUntilDone(outcomeOf(kv.put('1', 'b', { timeoutMs: 200 }))), 'done');
    await harness.runFor(100);
  }
  await assertOtherKeysWritable(harness, kv);
});

test('a deleteRange that includes a locked key blocks only the keys in its range', async () => {
  const { harness, kv } = await openWithLockedKey(5303);
  await using _ = harness;
  const deleted = kv.deleteRange({ prefix: '1', timeoutMs: 60_000 });
  const laterPut = kv.put('1a', 'later', { timeoutMs: 60_000 });
  await assertOtherKeysWritable(harness, kv);
  await harness.start(...COORDINATOR.nodes);
  assert.equal((await harness.runUntilDone(deleted)).count, 1);
  await harness.runUntilDone(laterPut);
  assert.deepEqual(
    [await harness.runUntilDone(kv.get('1')), await harness.runUntilDone(kv.get('1a'))],
    [undefined, 'later'],
  );
});

test('a lock() call on a key that a transaction has locked blocks no other key', async () => {
  const { harness, kv } = await openWithLockedKey(5304);
  await using _ = harness;
  void outcomeOf(kv.lock('1'));
  await harness.runFor(10);
  await assertOtherKeysWritable(harness, kv);
});

test('a transaction with an unknown outcome does not overwrite a later put from the same client', async () => {
  await using harness = await openDisjointShards(8);
  await harness.runUntilDone(harness.cluster.split('8'));
  await moveShard(harness, '9', COORDINATOR.nodes);
  const kv = (await harness.connect()).as('utf8', 'utf8');
  // Warm-up: the client learns of the split before the faults begin.
  for (const keys of ['19', '19', '78']) await harness.runUntilDone(putAll(kv, keys, 'first'));
  await harness.runFor(500);
  // The shard of key '1' loses its quorum. Keys '7', '8' and '9' stay available.
  await harness.crash(1, 2);
  await harness.runFor(4_000);
  // A client queues its cross-shard writes per coordinator. This one has the same coordinator as the next, so that
  // queue is already in use when the next is added.
  const unaffectedTransaction = putAll(kv, '78', 'keeps the cross-shard queue active');
  await harness.runFor(1);
  const oldTransaction = outcomeOf(putAll(kv, '19', 'old', 6_000));
  await harness.runFor(300);
  harness.resetConnections(SECOND_CLIENT);
  await harness.runFor(4_000);
  const laterPut = kv.put('9', 'new', { timeoutMs: 60_000 });
  await harness.runUntilDone(unaffectedTransaction);
  assert.equal(await harness.runUntilDone(oldTransaction), 'unknown');
  await harness.runFor(2_000);
  await harness.start(1, 2);
  await harness.runUntilDone(laterPut);
  await harness.runFor(8_000);
  assert.equal(await harness.runUntilDone(kv.get('9')), 'new');
});

test('writes to a locked key that only the storage engine can decode get responses, and stop no node', async () => {
  const { harness, kv } = await openWithLockedKey(5390);
  await using _ = harness;
  const client = new FrameClient(harness.sim);
  const group = harness.sim.node(1).multiRaft?.shardMap.shards[0]?.group ?? assert.fail('no shard');
  const send = (flags: number, isUnusual: boolean): number => {
    const frame = encodeSingleCommand(group, COMMAND.delete, '1', '', {}, flags);
    if (isUnusual) frame.writeUInt16LE(40, FRAME_HEADER_BYTES + 6); // a table size that leaves out the last field
    return client.send(/* node */ 1, frame);
  };
  send(COMMAND_FLAG.crossShard, /* isUnusual */ false); // makes the next cross-shard write wait in the queue
  const requests = [send(COMMAND_FLAG.crossShard, /* isUnusual */ true), send(0, /* isUnusual */ true)];
  await harness.runFor(500);
  const [crossShard, plain] = requests.map((request) => client.responses.get(request));
  assert.equal(crossShard?.kind === 'error' && crossShard.error.code, 'ERAFT_BAD_REQUEST');
  assert.equal(plain?.kind === 'written' && plain.status, BATCH_STATUS.blocked);
  await assertOtherKeysWritable(harness, kv);
});
