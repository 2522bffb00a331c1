// The store's background work that needs more data than a random simulation writes, tested with the production client
// and nodes in virtual time. Tombstones here are RocksDB's deletion markers, not those of removed replicas.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { KiB, MiB } from '../../../ts/base/limits.js';
import type { StorageResponseHandler } from '../../../ts/multiraft/request-tags.js';
import type { Storage } from '../../../ts/storage/index.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

/** The memtables are so large that RocksDB never flushes by itself, which would not be deterministic. */
const options = { storage: { segmentBytes: 16 * MiB, memtableBytes: 32 * MiB } };

const storageOf = (harness: ShardedHarness, node: number): Storage => harness.sim.node(node).storage ?? assert.fail();

function incompressibleText(seed: number, bytes: number): string {
  return createHash('shake128', { outputLength: bytes }).update(`${seed}`).digest('base64').slice(0, bytes);
}

test('the tombstones of a mass expiry are flushed once, after the last key is deleted', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 1, splits: '', options });
  const kv = harness.textKv;
  // Each key leaves two tombstones, and 32,768 tombstones justify a flush.
  const keys = Array.from({ length: 48_000 }, (_, i) => `k${i}`);
  await harness.runUntilDone(Promise.all(keys.map((key) => kv.put(key, '', { ttlMs: 2_000 }))));
  const storage = storageOf(harness, 1);
  const { flushCount } = storage.poll();

  await harness.runUntil(() => !Number.isFinite(storage.stateMachine.nextExpiry(1)), 'the last deletion', 30_000);
  assert.equal(storage.poll().flushCount, flushCount);
  await harness.runFor(5_000);
  assert.equal(storage.poll().flushCount, flushCount + 1);
});

test('the change log of a shard that moved away is freed, and that of another shard survives', async () => {
  await using harness = await ShardedHarness.open({ seed: 2, nodes: 4, splits: 'm', options });
  const kv = harness.textKv;
  const [quiet, busy] = (await harness.fetchShards()).shards;
  assert.ok(quiet !== undefined && busy !== undefined);
  for (const { id } of [quiet, busy]) await harness.runUntilDone(harness.cluster.move(id, [1, 2, 3]));
  const firstBatch = async (prefix: string, cursor?: string) => {
    for await (const batch of kv.watch({ prefix, cursor }).batches())
      if (cursor === undefined || batch.changes.length > 0) return batch;
    return assert.fail('the watch ended');
  };
  const flush = async (): Promise<void> => {
    await harness.runFor(500);
    storageOf(harness, 1).stateMachine.flush();
    await harness.runFor(500);
  };

  // One blob file gets the change logs of both shards.
  const { cursor } = await harness.runUntilDone(firstBatch('a'));
  await harness.runUntilDone(firstBatch('z'));
  const value = incompressibleText(0, 16 * KiB);
  await harness.runUntilDone(kv.put('a', value));
  for (let i = 0; i < 80; i++) await harness.runUntilDone(kv.put('z', incompressibleText(i, 64 * KiB)));
  await flush();
  assert.ok(storageOf(harness, 1).poll().storeBytes > 4 * MiB);

  await harness.runUntilDone(harness.cluster.move(busy.id, [2, 3, 4]));
  // An in-memory disk is compacted at every fourth flush. One compaction finds the garbage, and the next frees it.
  for (let flushes = 0; storageOf(harness, 1).poll().storeBytes > MiB; flushes++) {
    assert.ok(flushes < 20, 'the blob file was not freed');
    await harness.runUntilDone(kv.put('b', ''));
    await flush();
  }

  await harness.crash(1);
  await harness.start(1);
  await harness.runUntilDone(harness.cluster.lead(1, { shard: quiet.id }));
  await harness.runFor(1_000);
  assert.deepEqual(storageOf(harness, 1).digest(quiet.id), storageOf(harness, 2).digest(quiet.id));
  const { changes } = await harness.runUntilDone(firstBatch('a', cursor));
  assert.deepEqual(
    changes.map((change) => change.type === 'put' && change.value),
    [value],
  );
});

test('expired keys whose deletion was lost are deleted by the next sweep', async (t) => {
  await using harness = await ShardedHarness.open({ seed: 3, nodes: 1, splits: '', options });
  const kv = harness.textKv;
  const keys = Array.from({ length: 500 }, (_, i) => `k${i}`);
  await harness.runUntilDone(Promise.all(keys.map((key) => kv.put(key, '', { ttlMs: 1_000 }))));
  const { stateMachine } = storageOf(harness, 1);
  const { tags } = harness.sim.node(1).multiRaft ?? assert.fail();
  const findExpired = stateMachine.findExpired.bind(stateMachine);
  const lostBatches = new Set<string>();
  const loseBatch: StorageResponseHandler = (_error, bytes, start, end) => {
    if (end > start) lostBatches.add(bytes.subarray(start, end).join());
  };
  // The results of two extra searches are never proposed.
  const searches = t.mock.method(stateMachine, 'findExpired').mock;
  searches.mockImplementationOnce((group: number, tag: number, keysWanted: number) => {
    for (let i = 0; i < 2; i++) findExpired(group, tags.register(loseBatch), /* keysWanted */ 64);
    findExpired(group, tag, keysWanted);
  });
  const deleted: string[] = [];
  const watching = (async () => {
    for await (const change of kv.watch({ prefix: 'k' }))
      if ('key' in change && deleted.push(change.key) === keys.length) return;
  })();
  await harness.runUntilDone(Promise.race([watching, harness.sleep(3_000)]));
  assert.equal(lostBatches.size, 2, 'the second search continues with other keys');
  assert.deepEqual(deleted.sort(), keys.sort());
});
