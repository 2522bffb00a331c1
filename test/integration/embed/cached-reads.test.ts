// Tests cached reads. If a `get` needs no quorum and its value is in memory, it completes within the call, with the
// same guarantees as any other read. After a miss, `get` calls are batched instead until the end of the event-loop
// iteration. `status` is always a request, so the tests await it to reach the next iteration.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { LIMITS, Store } from '../../../ts/index.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';
import { freePort } from '../../support/ports.js';

function withStore(body: (store: Store) => Promise<void>): Promise<void> {
  return withTempDir(async (dir) => {
    await using store = await Store.open({ dir });
    await body(store);
  });
}

/** Returns whether `call` was already resolved, without waiting for the event loop. */
async function resolvesImmediately(call: Promise<unknown>): Promise<boolean> {
  const notYet = Symbol('later');
  const first = await Promise.race([call, Promise.resolve(notYet)]);
  await call;
  return first !== notYet;
}

function blockEventLoop(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

describe('cached reads', { timeout: TEST_TIMEOUT_MS }, () => {
  test('a cached read sees every acknowledged write, is counted in the metrics, and returns its own buffer', () =>
    withStore(async (store) => {
      const kv = store.as('utf8', 'utf8');
      for (let i = 0; i < 50; i++) {
        const value = `${i}`.repeat(i % 5 === 0 ? 100_000 : i); // A background thread applies large values.
        await kv.put('é', value);
        for (let attempt = 0; attempt < 2; attempt++)
          assert.equal(await kv.as('bytes', 'utf8').get(Buffer.from('é')), value);
      }
      await kv.put('a', '1');
      await kv.status();
      const { readKeys, readIndexRounds } = await store.metrics();
      // Overwriting the returned buffer must not affect later reads.
      (await store.get('a'))?.fill(0);
      assert.ok(await resolvesImmediately(kv.get('a')));
      assert.equal(await kv.get('a'), '1');
      const after = await store.metrics();
      // The three reads are counted, and needed no ReadIndex round.
      assert.deepEqual([after.readKeys - readKeys, after.readIndexRounds], [3, readIndexRounds]);
      await kv.deleteRange({ prefix: 'a' });
      assert.equal(await kv.get('a'), undefined);
    }));

  test('a loop that polls a key does not starve the writer', () =>
    withStore(async (store) => {
      await store.put('flag', '');
      setTimeout(() => void store.put('flag', 'set'), 1);
      for (let reads = 0; (await store.get('flag'))?.length === 0; reads++) assert.ok(reads < 50_000_000);
    }));

  test('many concurrent readers are served in batches, and a single reader gets cached reads again afterwards', () =>
    withStore(async (store) => {
      await store.put('a', '1');
      const countImmediateReads = async (): Promise<number> => {
        let immediateCount = 0;
        for (let i = 0; i < 20; i++) if (await resolvesImmediately(store.get('a'))) immediateCount++;
        return immediateCount;
      };
      const counts = await Promise.all(Array.from({ length: 1_000 }, countImmediateReads));
      // Only the first reads fit the budget for cached reads. The rest of each caller's 20 reads are batched.
      assert.ok(Math.max(...counts) <= 4, `${Math.max(...counts)} of 20`);
      assert.ok((await countImmediateReads()) >= 18);
    }));

  test('a key that expired while the event loop was blocked is not served from the cache', () =>
    withStore(async (store) => {
      // On a slow machine the key may expire before it is read, so retry with a longer TTL.
      let ttlMs = 15;
      do {
        ttlMs *= 2;
        await store.put('brief', 'x', { ttlMs });
        await store.get('brief');
      } while (!(await resolvesImmediately(store.get('brief'))) || (await store.get('brief')) === undefined);
      blockEventLoop(ttlMs + 10);
      assert.equal(await resolvesImmediately(store.get('brief')), false);
    }));

  test('a key that expired while the event loop was blocked is absent even if other keys were being expired', () =>
    withStore(async (store) => {
      await Promise.all(Array.from({ length: 5_000 }, (_, i) => store.put(`other${i}`, '', { ttlMs: 50 })));
      blockEventLoop(60);
      // This read starts the deletion of the other keys, which takes many writes.
      await store.get('other0');
      await store.put('brief', 'x', { ttlMs: 50 });
      blockEventLoop(60);
      assert.equal(await store.get('brief'), undefined);
    }));

  test('a read sees a cross-shard transaction as soon as it is acknowledged', () =>
    withStore(async (store) => {
      const kv = store.as('utf8', 'utf8');
      await store.cluster.split('m');
      for (let i = 0; i < 50; i++) {
        // Puts the keys 'a' and 'z', which are in different shards.
        await kv.transact([...'az'].map((put) => ({ put, value: `${i}` })));
        assert.deepEqual(await Promise.all([kv.get('z'), kv.get('a')]), [`${i}`, `${i}`]);
      }
    }));

  test('a cached read fails with the same errors as any other read', () =>
    withStore(async (store) => {
      await store.put('a', '1');
      await assert.rejects(store.get('a', { signal: AbortSignal.abort() }), { code: 'ERAFT_ABORTED' });
      await assert.rejects(store.get('a', { timeoutMs: 0 }), RangeError);
      await assert.rejects(store.get(''), { code: 'ERAFT_KEY_EMPTY' });
      await assert.rejects(store.get('é'.repeat(LIMITS.keyBytesMax)), { code: 'ERAFT_KEY_TOO_LARGE' });
      const futureRevision = { consistency: 'stale', minRevision: 1_000, timeoutMs: 50 } as const;
      await assert.rejects(store.get('a', futureRevision), { code: 'ERAFT_READ_TIMEOUT' });
      await store.close();
      await assert.rejects(store.get('a'), { code: 'ERAFT_CLOSED' });
    }));

  for (const thread of ['caller', 'worker'] as const)
    test(`in a cluster on the ${thread} thread, stale reads are served from the cache but linearizable reads are not`, () =>
      withTempDir(async (dir) => {
        const peers = { 1: `127.0.0.1:${await freePort()}`, 2: `127.0.0.1:${await freePort()}` };
        const stores = await Promise.all(
          [1, 2].map((id) => Store.open({ dir: join(dir, `${id}`), id, peers, thread, timeoutMs: 30_000 })),
        );
        try {
          await stores[0]?.put('a', '1');
          const leader = stores.find(({ role }) => role === 'leader');
          assert.ok(leader !== undefined);
          assert.ok(!(await resolvesImmediately(leader.get('a'))));
          await leader.status();
          await new Promise(setImmediate);
          assert.ok(await resolvesImmediately(leader.get('a', { consistency: 'stale' })));
          // The write is applied and its value is cached, so only the need for a quorum can delay this read.
          assert.ok(!(await resolvesImmediately(leader.get('a'))));
        } finally {
          await Promise.all(stores.map((store) => store.close()));
        }
      }));
});
