// Tests distributed locks with the production client and nodes in virtual time. A lock is a key with a TTL that its
// holder renews. Its `token` is the fencing token, and `lost` is an AbortSignal that fires if the holder loses the
// lock.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { goldenFile } from '../../support/golden.js';
import { goldenErrors, maskNumbers } from '../../support/messages.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

test('lock waiters are served promptly and in FIFO order after a split and a power failure', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: '' });
  const firstLock = await harness.runUntilDone(harness.textKv.lock('m', { value: 'first', ttlMs: 60_000 }));
  const order: number[] = [];
  const tokens = [firstLock.token];
  for (const i of [0, 1, 2, 3]) {
    const client = await harness.connect();
    void client.lock('m', { ttlMs: 60_000 }).then(({ token, release }) => {
      order.push(i);
      tokens.push(token);
      return release();
    });
    await harness.runFor(300);
  }
  await harness.runUntilDone(harness.cluster.split('k'));
  await harness.crash(1, 2, 3);
  await harness.start(1, 2, 3);
  await harness.runFor(5_000);
  assert.deepEqual(await harness.runUntilDone(harness.textKv.holder('m')), { value: 'first', token: firstLock.token });
  assert.deepEqual([firstLock.lost.aborted, order], [false, []]);
  await harness.runUntilDone(firstLock.release());
  await harness.runFor(500);
  // Two checks: the waiters were served in order, and the tokens are strictly increasing.
  assert.deepEqual([order, tokens], [[0, 1, 2, 3], [...new Set(tokens)].sort((a, b) => a - b)]);
  assert.equal(await harness.runUntilDone(harness.textKv.holder('m')), undefined);
});

test('a partitioned holder sees the loss of its lock before the next holder acquires it, and its fencing token is rejected', async () => {
  await using harness = await ShardedHarness.open({ seed: 2, nodes: 3, splits: '' });
  const [holder, partitionedWaiter] = [await harness.connect(), await harness.connect()];
  const lock = await harness.runUntilDone(holder.lock('m', { ttlMs: 2_000 }));
  const { lost } = lock;
  partitionedWaiter.lock('m', { ttlMs: 3_000 }).catch(() => undefined);
  await harness.runFor(7_000);
  assert.equal(lost.aborted, false);
  harness.partitionClients(holder, partitionedWaiter);
  // Wait for the next change of the key, which is the expiry of the lock.
  await harness.runUntilDone(harness.textKv.watch({ key: 'm' })[Symbol.asyncIterator]().next());
  assert.equal(lost.reason?.code, 'ERAFT_LOCK_LOST');
  // The partitioned waiter is ahead in the queue, but must not block this call.
  await harness.runUntilDone(harness.textKv.lock('m', { ttlMs: 60_000, timeoutMs: 3_000 }));
  const writeWithOldToken = await harness.runUntilDone(
    harness.textKv.transact([{ put: 'x', value: '' }], { when: [{ key: 'm', revision: lock.token }] }),
  );
  assert.equal(writeWithOldToken.ok, false);
});

test('a waiter that times out, aborts or closes its client does not block later acquisitions', async () => {
  await using harness = await ShardedHarness.open({ seed: 3, nodes: 3, splits: '' });
  const [kv, otherClient] = [harness.textKv, await harness.connect()];
  const lock = await harness.runUntilDone(otherClient.lock('m'));
  const abortController = new AbortController();
  const attempts = [
    kv.lock('m', { wait: false }),
    kv.lock('m', { timeoutMs: 400 }),
    kv.lock('m', { signal: abortController.signal }),
    otherClient.lock('m'),
  ];
  const codes = Promise.all(attempts.map((attempt) => attempt.catch(({ code }) => code)));
  await harness.runFor(500);
  abortController.abort();
  await harness.runUntilDone(otherClient.close());
  assert.deepEqual(await codes, ['ERAFT_LOCK_TAKEN', 'ERAFT_LOCK_TAKEN', 'ERAFT_ABORTED', 'ERAFT_CLOSED']);
  assert.ok(lock.lost.aborted);
  await harness.runUntilDone(kv.lock('m', { wait: false }));
});

test('a close that is repeated on the loss of a lock ends together with the first', async () => {
  await using harness = await ShardedHarness.open({ seed: 3, nodes: 3, splits: '' });
  const client = await harness.connect();
  const lock = await harness.runUntilDone(client.lock('m'));
  let closedCount = 0;
  const close = () => client.close().then(() => closedCount++);
  lock.lost.addEventListener('abort', close);
  await harness.runUntilDone(close());
  await harness.runFor(1);
  assert.equal(closedCount, 2);
});

test('a ttlMs that is too short for the network latency fails the call and leaves the lock free', async () => {
  await using harness = await ShardedHarness.open({ seed: 4, nodes: 3, splits: '' });
  // Delay every network message by 30 ms.
  harness.sim.hub.faultModel = () => ({ delays: [30], inOrder: true });
  await assert.rejects(
    harness.runUntilDone(harness.textKv.lock('m', { ttlMs: 100 })),
    goldenError('ttlMs too short', 'ERAFT_UNAVAILABLE', { mentions: ['ttlMs'], mask: maskNumbers }),
  );
  await harness.runUntilDone(harness.textKv.lock('m', { wait: false }));
});

test('the first waiter acquires a lock at once when its key is deleted, however it became the first', async () => {
  await using harness = await ShardedHarness.open({ seed: 5, nodes: 3, splits: '' });
  const kv = harness.textKv;
  const holders: number[] = [];
  for (const i of [0, 1, 2, 3]) {
    void kv.lock('m', { ttlMs: 60_000 }).then(() => holders.push(i));
    await harness.runFor(100);
  }
  for (const breakLock of [() => kv.delete('m'), () => kv.deleteRange({ prefix: 'm' }), () => kv.delete('m')]) {
    const count = holders.length;
    await harness.runUntilDone<unknown>(breakLock());
    await harness.runFor(100);
    assert.equal(holders.length, count + 1);
  }
  assert.deepEqual(holders, [0, 1, 2, 3]);
});
