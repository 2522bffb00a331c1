// Distributed locks, tested with the production client and nodes in virtual time.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { goldenFile } from '../support/golden.js';
import { goldenErrors, maskNumbers } from '../support/messages.js';
import { ShardedStore } from '../support/simulated/sharded-store.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

test('lock waiters are served promptly and in FIFO order after a split and a power failure', async () => {
  await using store = await ShardedStore.open({ seed: 1, nodes: 3, splits: '' });
  const first = await store.wait(store.text.lock('m', { value: 'first', ttlMs: 60_000 }));
  const order: number[] = [];
  const tokens = [first.token];
  for (const i of [0, 1, 2, 3]) {
    const client = await store.connect();
    void client.lock('m', { ttlMs: 60_000 }).then(({ token, release }) => {
      order.push(i);
      tokens.push(token);
      return release();
    });
    await store.pass(300);
  }
  await store.wait(store.cluster.split('k'));
  await store.crash(1, 2, 3);
  await store.start(1, 2, 3);
  await store.pass(5_000);
  assert.deepEqual(await store.wait(store.text.holder('m')), { value: 'first', token: first.token });
  assert.deepEqual([first.lost.aborted, order], [false, []]);
  await store.wait(first.release());
  await store.pass(500);
  assert.deepEqual([order, tokens], [[0, 1, 2, 3], [...new Set(tokens)].sort((a, b) => a - b)]);
  assert.equal(await store.wait(store.text.holder('m')), undefined);
});

test('a partitioned holder sees the loss of its lock before the next holder acquires it, and its fencing token is rejected', async () => {
  await using store = await ShardedStore.open({ seed: 2, nodes: 3, splits: '' });
  const [holder, dead] = [await store.connect(), await store.connect()];
  const held = await store.wait(holder.lock('m', { ttlMs: 2_000 }));
  const { lost } = held;
  dead.lock('m', { ttlMs: 3_000 }).catch(() => undefined);
  await store.pass(7_000);
  assert.equal(lost.aborted, false);
  store.cutOff(holder, dead);
  await store.wait(store.text.watch({ key: 'm' })[Symbol.asyncIterator]().next());
  assert.equal(lost.reason?.code, 'ERAFT_LOCK_LOST');
  await store.wait(store.text.lock('m', { ttlMs: 60_000, timeoutMs: 3_000 }));
  const fenced = await store.wait(
    store.text.transact([{ put: 'x', value: '' }], { when: [{ key: 'm', revision: held.token }] }),
  );
  assert.equal(fenced.ok, false);
});

test('a waiter that times out, aborts or closes its client does not block later acquisitions', async () => {
  await using store = await ShardedStore.open({ seed: 3, nodes: 3, splits: '' });
  const [kv, other] = [store.text, await store.connect()];
  const held = await store.wait(other.lock('m'));
  const stop = new AbortController();
  const asked = [
    kv.lock('m', { wait: false }),
    kv.lock('m', { timeoutMs: 400 }),
    kv.lock('m', { signal: stop.signal }),
    other.lock('m'),
  ];
  const codes = Promise.all(asked.map((each) => each.catch(({ code }) => code)));
  await store.pass(500);
  stop.abort();
  await store.wait(other.close());
  assert.deepEqual(await codes, ['ERAFT_LOCK_TAKEN', 'ERAFT_LOCK_TAKEN', 'ERAFT_ABORTED', 'ERAFT_CLOSED']);
  assert.ok(held.lost.aborted);
  await store.wait(kv.lock('m', { wait: false }));
});

test('a ttlMs that is too short for the network latency fails the call and leaves the lock free', async () => {
  await using store = await ShardedStore.open({ seed: 4, nodes: 3, splits: '' });
  store.sim.hub.faultModel = () => ({ delays: [30], inOrder: true });
  await assert.rejects(
    store.wait(store.text.lock('m', { ttlMs: 100 })),
    goldenError('ttlMs too short', 'ERAFT_UNAVAILABLE', { mentions: ['ttlMs'], mask: maskNumbers }),
  );
  await store.wait(store.text.lock('m', { wait: false }));
});
