// Distributed locks, tested with the production client and nodes in virtual time. A lock is a key with a TTL that its
// holder renews. Its `token` is a fencing token, the revision at which it was acquired, and its `lost` signal aborts if
// the holder loses it. `splits: ''` starts the cluster with one shard, and `textKv` is the default client.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { goldenFile } from '../support/golden.js';
import { goldenErrors, maskNumbers } from '../support/messages.js';
import { ShardedHarness } from '../support/simulated/sharded-harness.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

test('lock waiters are served promptly and in FIFO order after a split and a power failure', async () => {
  await using store = await ShardedHarness.open({ seed: 1, nodes: 3, splits: '' });
  const firstLock = await store.runUntilDone(store.textKv.lock('m', { value: 'first', ttlMs: 60_000 }));
  const order: number[] = [];
  const tokens = [firstLock.token];
  for (const i of [0, 1, 2, 3]) {
    const client = await store.connect();
    void client.lock('m', { ttlMs: 60_000 }).then(({ token, release }) => {
      order.push(i);
      tokens.push(token);
      return release();
    });
    await store.runFor(300);
  }
  await store.runUntilDone(store.cluster.split('k'));
  await store.crash(1, 2, 3);
  await store.start(1, 2, 3);
  await store.runFor(5_000);
  assert.deepEqual(await store.runUntilDone(store.textKv.holder('m')), { value: 'first', token: firstLock.token });
  assert.deepEqual([firstLock.lost.aborted, order], [false, []]);
  await store.runUntilDone(firstLock.release());
  await store.runFor(500);
  assert.deepEqual([order, tokens], [[0, 1, 2, 3], [...new Set(tokens)].sort((a, b) => a - b)]);
  assert.equal(await store.runUntilDone(store.textKv.holder('m')), undefined);
});

test('a partitioned holder sees the loss of its lock before the next holder acquires it, and its fencing token is rejected', async () => {
  await using store = await ShardedHarness.open({ seed: 2, nodes: 3, splits: '' });
  const [holder, partitionedWaiter] = [await store.connect(), await store.connect()];
  const lock = await store.runUntilDone(holder.lock('m', { ttlMs: 2_000 }));
  const { lost } = lock;
  partitionedWaiter.lock('m', { ttlMs: 3_000 }).catch(() => undefined);
  await store.runFor(7_000);
  assert.equal(lost.aborted, false);
  store.partitionClients(holder, partitionedWaiter);
  await store.runUntilDone(store.textKv.watch({ key: 'm' })[Symbol.asyncIterator]().next());
  assert.equal(lost.reason?.code, 'ERAFT_LOCK_LOST');
  await store.runUntilDone(store.textKv.lock('m', { ttlMs: 60_000, timeoutMs: 3_000 }));
  const fenced = await store.runUntilDone(
    store.textKv.transact([{ put: 'x', value: '' }], { when: [{ key: 'm', revision: lock.token }] }),
  );
  assert.equal(fenced.ok, false);
});

test('a waiter that times out, aborts or closes its client does not block later acquisitions', async () => {
  await using store = await ShardedHarness.open({ seed: 3, nodes: 3, splits: '' });
  const [kv, otherClient] = [store.textKv, await store.connect()];
  const lock = await store.runUntilDone(otherClient.lock('m'));
  const abortController = new AbortController();
  const attempts = [
    kv.lock('m', { wait: false }),
    kv.lock('m', { timeoutMs: 400 }),
    kv.lock('m', { signal: abortController.signal }),
    otherClient.lock('m'),
  ];
  const codes = Promise.all(attempts.map((attempt) => attempt.catch(({ code }) => code)));
  await store.runFor(500);
  abortController.abort();
  await store.runUntilDone(otherClient.close());
  assert.deepEqual(await codes, ['ERAFT_LOCK_TAKEN', 'ERAFT_LOCK_TAKEN', 'ERAFT_ABORTED', 'ERAFT_CLOSED']);
  assert.ok(lock.lost.aborted);
  await store.runUntilDone(kv.lock('m', { wait: false }));
});

test('a ttlMs that is too short for the network latency fails the call and leaves the lock free', async () => {
  await using store = await ShardedHarness.open({ seed: 4, nodes: 3, splits: '' });
  store.sim.hub.faultModel = () => ({ delays: [30], inOrder: true });
  await assert.rejects(
    store.runUntilDone(store.textKv.lock('m', { ttlMs: 100 })),
    goldenError('ttlMs too short', 'ERAFT_UNAVAILABLE', { mentions: ['ttlMs'], mask: maskNumbers }),
  );
  await store.runUntilDone(store.textKv.lock('m', { wait: false }));
});
