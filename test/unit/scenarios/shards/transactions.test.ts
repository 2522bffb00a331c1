// Cross-shard transactions, with delays and faults at each step of two-phase commit. A participant that waits too long
// sends a decide command itself, to request an abort.
//
// Each character of a string such as '17' is a key. `openDisjointShards(seed)` puts the participant, with the keys
// below 5, on nodes 1 to 3, and the coordinator on nodes 4 to 6. It sets the keys 1, 3 and 7 to '0'.
import assert from 'node:assert/strict';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { LIMITS } from '../../../../ts/base/limits.js';
import { FIRST_SHARD } from '../../../../ts/placement/shard-map-cache.js';
import { COMMAND, encodeSingleCommand } from '../../../../ts/proto/command-batch.js';
import { encodeLockRequests, WANTS } from '../../../../ts/proto/txn.js';
import { readSnapshotRows } from '../../../simulation/backup-file.js';
import type { Store } from '../../../simulation/workload.js';
import {
  COORDINATOR,
  delayMessages,
  isParticipantResponse,
  isTxnStep,
  moveShard,
  openDisjointShards,
  PARTICIPANT,
  shardOf,
  waitForNoTransactions,
} from '../../../support/scenarios/shards/disjoint-shards.js';
import { errorCodeOrKind } from '../../../support/simulated/frames.js';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';
import { FrameClient } from '../../../support/simulated/simulation.js';

const incrementAll = (kv: Store, keys: string, timeoutMs?: number) =>
  kv.transact(
    [...keys].map((key) => ({ increment: key, by: 1 })),
    { timeoutMs },
  );
const readValues = (harness: ShardedHarness, keys: string) =>
  harness.runUntilDone(Promise.all([...keys].map((key) => harness.textKv.get(key))));
const connectClient = async (harness: ShardedHarness): Promise<Store> => (await harness.connect()).as('utf8', 'utf8');
/**
 * The messages that can unlock a participant. One is the coordinator's resolve. The other is the participant's abort
 * request, which is sent as a decide command.
 */
const RESOLUTION_STEPS = [isTxnStep(COMMAND.resolve), isTxnStep(COMMAND.decide)];

/** Drops every matching message, until the next call of this function or of `delayMessages`. */
function dropMessages(harness: ShardedHarness, matchers: typeof RESOLUTION_STEPS): void {
  delayMessages(harness, matchers, /* delays */ [], /* times */ Number.POSITIVE_INFINITY);
}

test('a read after the response sees the transaction, even if the participant has not resolved it yet', async () => {
  await using harness = await openDisjointShards(5201);
  const kv = harness.textKv;
  const reads = [
    () => kv.get('1'),
    (minRevision: number) => kv.get('1', { consistency: 'stale', minRevision }),
    async () => String((await kv.increment('1', 0)).value),
    async () => (await kv.scan({ lt: '5', limit: 1 })[Symbol.asyncIterator]().next()).value.value,
  ];
  for (const [i, read] of reads.entries()) {
    delayMessages(harness, RESOLUTION_STEPS, [200]);
    const done = await harness.runUntilDone(incrementAll(kv, '17'));
    assert.equal(await harness.runUntilDone(read(done.ok ? done.revision : 0)), String(i + 1));
  }
});

test('all keys of a transaction get one revision, higher than their earlier revisions and lower than their later ones', async () => {
  await using harness = await ShardedHarness.open({ seed: 5202, nodes: 3, splits: '5', spreadLeaders: true });
  const kv = harness.textKv;
  const put = async (key: string) => (await kv.put(key, '0')).revision;
  for (const busyKey of '17') {
    const before = await harness.runUntilDone(Promise.all([...busyKey.repeat(5_000)].map(put)));
    const done = await harness.runUntilDone(incrementAll(kv, '17', 500));
    assert.ok(done.ok && done.revision > Math.max(...before));
    for (const key of '17') {
      assert.equal((await harness.runUntilDone(kv.getEntry(key, { timeoutMs: 500 })))?.revision, done.revision);
      assert.ok((await harness.runUntilDone(put(key))) > done.revision);
    }
  }
});

test('a read set that arrives after its participant requested an abort is not used', async () => {
  await using harness = await openDisjointShards(5203);
  const other = await connectClient(harness);
  const delayedCount = delayMessages(
    harness,
    [(from, frame) => isParticipantResponse(from, frame) && frame.length > 150], // Large enough to hold a read set.
    [800],
  );
  const delayedTransaction = incrementAll(harness.textKv, '17');
  await harness.runUntil(() => delayedCount() > 0, 'the prepare response');
  await harness.runUntilDone(Promise.all([delayedTransaction, other.increment('1', 10)]));
  assert.deepEqual(await readValues(harness, '17'), ['11', '1']);
});

test('a coordinator with slow disks still forgets the finished transaction', async () => {
  await using harness = await openDisjointShards(5230);
  const stall = (isStalled: boolean) => {
    for (const id of COORDINATOR.nodes) harness.sim.node(id).isDiskStalled = isStalled;
  };
  // Drop the participant's abort requests. They would prompt the coordinator to finish the transaction, which it must
  // do on its own here.
  dropMessages(harness, [isTxnStep(COMMAND.decide)]);
  stall(true);
  const slow = incrementAll(harness.textKv, '17');
  await harness.runFor(700);
  stall(false);
  await harness.runUntilDone(slow);
  await waitForNoTransactions(harness);
});

test('a coordinator whose forget step is refused repeats it, although the transaction is applied much later', async () => {
  await using harness = await openDisjointShards(5231, { limits: { applyIdleMs: 1_000, uncommittedBytesMax: 1 } });
  const stall = (isStalled: boolean) => {
    for (const id of COORDINATOR.nodes) harness.sim.node(id).isDiskStalled = isStalled;
  };
  await harness.runFor(3_000);
  await harness.runUntilDone(incrementAll(harness.textKv, '17'));
  // While this write is uncommitted, the coordinator's log takes no further entry.
  stall(true);
  const write = harness.textKv.put('8', 'x');
  await harness.runFor(150);
  stall(false);
  await harness.runUntilDone(write);
  await harness.runFor(3_000);
  await waitForNoTransactions(harness);
});

test('a participant stays locked while the coordinator waits for another participant', async () => {
  await using harness = await openDisjointShards(5204);
  await harness.runUntilDone(harness.cluster.split('2'));
  await moveShard(harness, '3', PARTICIPANT.nodes);
  delayMessages(harness, [isTxnStep(COMMAND.requestPrepare)], [800]);
  // The keys 1 and 3 are now in two participants. The client picks the shard with the highest id as the coordinator.
  // The split's child has a higher id, but the client does not know of it, and so picks the shard of key 7.
  await harness.runUntilDone(incrementAll(harness.textKv, '137'));
  assert.deepEqual(await readValues(harness, '137'), ['1', '1', '1']);
});

test('delayed duplicates of the prepare and resolve steps do not restore an old value', async () => {
  await using harness = await openDisjointShards(5205);
  // Each of the two messages arrives after 0.3 ms, and again after 300 ms.
  delayMessages(harness, [isTxnStep(COMMAND.requestPrepare), isTxnStep(COMMAND.resolve)], [0.3, 300], /* times */ 2);
  await harness.runUntilDone(incrementAll(harness.textKv, '17'));
  await harness.runUntilDone(harness.textKv.put('1', 'later'));
  await harness.runFor(400);
  await waitForNoTransactions(harness);
  assert.deepEqual(await readValues(harness, '17'), ['later', '1']);
});

test('locked keys that a split moves to a child shard still receive the writes of the transaction', async () => {
  await using harness = await openDisjointShards(5206);
  dropMessages(harness, RESOLUTION_STEPS);
  await harness.runUntilDone(incrementAll(harness.textKv, '137'));
  await harness.runUntilDone(harness.cluster.split('2'));
  await moveShard(harness, '3', PARTICIPANT.nodes);
  await harness.runFor(2_000);
  // Let resolve steps through again, but keep dropping abort requests, so that the coordinator must find the moved keys
  // itself.
  dropMessages(harness, [isTxnStep(COMMAND.decide)]);
  await harness.runFor(3_000);
  dropMessages(harness, []); // Deliver all messages again.
  assert.deepEqual(await readValues(harness, '137'), ['1', '1', '1']);
  await waitForNoTransactions(harness);
});

test('a transaction is applied once and unlocks its keys when either leader crashes at any step', async () => {
  await using harness = await openDisjointShards(5207);
  let done = 0;
  for (const { key } of [COORDINATOR, PARTICIPANT]) {
    for (const message of [isTxnStep(COMMAND.requestPrepare), isParticipantResponse, isTxnStep(COMMAND.resolve)]) {
      const { leader } = await shardOf(harness, key);
      const delayedCount = delayMessages(harness, [message], [50]);
      const call = incrementAll(harness.textKv, '17');
      await harness.runUntil(() => delayedCount() > 0, 'the step to be sent');
      await harness.crash(leader);
      await harness.runUntilDone(call);
      await waitForNoTransactions(harness);
      assert.deepEqual(await readValues(harness, '17'), Array(2).fill(String(++done)));
      await harness.start(leader);
      await harness.runFor(2_000);
    }
  }
});

test('after all nodes restart, the new leaders resolve an orphaned transaction', async () => {
  await using harness = await openDisjointShards(5208);
  dropMessages(harness, RESOLUTION_STEPS);
  await harness.runUntilDone(incrementAll(harness.textKv, '17'));
  await harness.crash(...harness.sim.ids);
  dropMessages(harness, []); // Deliver all messages again.
  await harness.start(...harness.sim.ids);
  await harness.runFor(5_000);
  await waitForNoTransactions(harness);
  assert.deepEqual(await readValues(harness, '17'), ['1', '1']);
});

test('a shard without a quorum blocks only the transactions that use it', async () => {
  await using harness = await openDisjointShards(5209);
  await harness.runUntilDone(harness.cluster.split('8'));
  await moveShard(harness, '9', COORDINATOR.nodes);
  // This read makes the client learn of the split.
  await readValues(harness, '9');
  await harness.crash(1, 2);
  const rejection = assert.rejects(incrementAll(harness.textKv, '18', 8_000), { outcome: 'not-applied' });
  await harness.runUntilDone(Promise.all([rejection, incrementAll(harness.textKv, '79', 4_000)]));
  assert.deepEqual(await readValues(harness, '789'), ['1', undefined, '1']);
});

test('conflicting transactions with different coordinators, and single-key calls on their keys, all make progress', async () => {
  await using harness = await ShardedHarness.open({ seed: 5210, nodes: 3, spreadLeaders: true });
  // By default, the harness splits at the odd digits, so each even digit is in a different shard.
  const calls = [
    ...['02', '204', '8640', '620'].map((keys) => (kv: Store) => incrementAll(kv, keys, 500)),
    (kv: Store) => kv.increment('0', 1, { timeoutMs: 500 }),
    (kv: Store) => kv.get('0', { timeoutMs: 500 }),
  ];
  const clients: Store[] = [];
  for (const _ of calls) clients.push(await connectClient(harness));
  const repeat = async (call: (kv: Store) => Promise<unknown>, i: number) => {
    for (let n = 0; n < 60; n++) await call(clients[i] as Store);
  };
  await harness.runUntilDone(Promise.all(calls.map(repeat)));
  assert.deepEqual(await readValues(harness, '02468'), ['300', '180', '120', '120', '60']);
});

test('a transaction succeeds when its read set and write set span many log entries', async () => {
  await using harness = await ShardedHarness.open({ seed: 5211, nodes: 1, splits: '6' });
  // Each value has room for two more bytes, so the third append exceeds the size limit.
  const [keys, large] = [[...'0123457'], 'x'.repeat(LIMITS.valueBytesMax - 2)];
  for (const key of keys) await harness.runUntilDone(harness.textKv.put(key, large));
  const append = (value: string) => harness.textKv.transact(keys.map((key) => ({ append: key, value })));
  await harness.runUntilDone(
    Promise.all([append('a'), append('b'), assert.rejects(append('c'), { code: 'ERAFT_OUT_OF_RANGE' })]),
  );
  for (const value of await readValues(harness, keys.join(''))) assert.ok(value === `${large}ab`);
  await waitForNoTransactions(harness);
});

test('a prepare step sent by a client is rejected', async () => {
  await using harness = await ShardedHarness.open({ seed: 5212, nodes: 1, splits: '5' });
  // A prepare command's `value` lists the keys to lock. The callback tells whether a key's value is needed too.
  const prepareFrame = encodeSingleCommand(
    FIRST_SHARD,
    COMMAND.requestPrepare,
    '1',
    encodeLockRequests(['1'], () => WANTS.value),
    { coordinator: 99 },
  );
  assert.equal(errorCodeOrKind(new FrameClient(harness.sim).call(1, prepareFrame)), 'ERAFT_BAD_REQUEST');
});

/** `KIND_PAGE` in native/core/src/store/db/keys.rs. */
const PAGE_ROW_PREFIX = '\x06';

test('the pages of an unresolved write set are in a backup, and survive a split and a restart', async () => {
  await using harness = await openDisjointShards(5290);
  const redis = (command: string, ...args: string[]) => harness.runUntilDone(harness.client.redis(command, ...args));
  const backedUpPages = async () => {
    const rows = readSnapshotRows(await harness.runUntilDone(buffer(harness.client.backup())));
    return [...rows].filter(([key]) => key.startsWith(PAGE_ROW_PREFIX));
  };
  const elements = Array.from({ length: 40 }, (_, i) => `${i}`.padEnd(40_000));
  for (const key of '28') await redis('RPUSH', key, ...elements);
  dropMessages(harness, RESOLUTION_STEPS);
  const script = "redis.call('lpop', '2') for i = 1, 39 do redis.call('lmove', '8', '2', 'left', 'right') end";
  await redis('EVAL', `${script} redis.call('lmove', '8', '4', 'left', 'right')`, '3', '2', '4', '8');
  await harness.runUntilDone(harness.cluster.split('3'));
  const pendingPages = await backedUpPages();
  await harness.crash(...harness.sim.ids);
  dropMessages(harness, []); // Deliver all messages again.
  await harness.start(...harness.sim.ids);
  await harness.runFor(5_000);
  await waitForNoTransactions(harness);
  assert.deepEqual(await redis('LRANGE', '2', '0', '-1'), [...elements.slice(1), ...elements.slice(0, -1)]);
  assert.deepEqual(await redis('LRANGE', '4', '0', '-1'), elements.slice(-1));
  assert.ok(pendingPages.length >= 2 * (elements.length - 1));
  assert.deepEqual(await backedUpPages(), pendingPages);
});
