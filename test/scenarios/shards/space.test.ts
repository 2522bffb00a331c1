// Disk usage of sharded nodes, including challenge 1 of MIT 6.824, lab 4B: a node frees the space of a replica that
// moves away.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KiB, MiB } from '../../../ts/base/limits.js';
import { goldenFile } from '../../support/golden.js';
import { goldenErrors, maskNumbers } from '../../support/messages.js';
import { KEYS, ShardedStore } from '../../support/simulated/sharded-store.js';
import { Ledger } from './ledger.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

const MANY = KEYS.flatMap((key) => KEYS.map((more) => key + more));
const VALUE_BYTES = 20 * KiB;
const COPIES = 3;
const OPTIONS = {
  limits: { maxLogBytes: 256 * KiB, trailingLogBytes: 4 * KiB },
  storage: { segmentBytes: MiB, frameBytesMax: 256 * KiB, flushLogBytes: 256 * KiB },
};

test('Challenge1Delete: after repeated moves, the cluster stores about three copies of each key', async () => {
  await using store = await ShardedStore.open({ seed: 4601, nodes: 6, options: OPTIONS });
  const ledger = new Ledger(store, MANY);
  await ledger.append(VALUE_BYTES);
  const { shards } = await store.query();
  for (const nodes of [
    [1, 2, 3],
    [4, 5, 6],
    [1, 2, 3],
  ]) {
    for (const { id } of shards) await store.wait(store.cluster.move(id, nodes));
    await store.pass(1_500); // Removed replicas are deleted in the background.
    const { nodes: replicas } = await store.wait(store.client.status());
    const bytes = replicas.reduce((sum, { storeBytes = 0 }) => sum + storeBytes, 0);
    const least = COPIES * MANY.length * VALUE_BYTES;
    assert.ok(bytes > 0.9 * least && bytes < 1.5 * least, `${bytes} bytes stored, expected about ${least}`);
  }
  await ledger.check();
});

for (const away of [[], [3]]) {
  test(`maxLogBytes bounds the total log of a node whose shards are each small and quiesced (crashed nodes: [${away}])`, async () => {
    const maxLogBytes = MiB;
    const limits = { maxLogBytes, trailingLogBytes: 64 * KiB };
    const storage = { segmentBytes: 256 * KiB, frameBytesMax: 64 * KiB, flushLogBytes: 16 * MiB };
    await using store = await ShardedStore.open({
      seed: 4602,
      nodes: 3,
      splits: '123456789',
      options: { limits, storage },
    });
    await store.crash(...away);
    for (const key of KEYS) {
      for (let i = 0; i < 20; i++) await store.wait(store.client.put(key, new Uint8Array(VALUE_BYTES).fill(i)));
      await store.pass(2_500);
      const { logBytes } = store.sim.node(1).metrics();
      assert.ok(logBytes <= 2 * maxLogBytes, `${logBytes} bytes of log after shard ${key}`);
    }
    await store.start(...away);
    await store.crash(1);
    for (const key of KEYS) assert.equal((await store.wait(store.client.get(key)))?.[0], 19);
    assert.equal(
      store.sim.node(3).metrics().snapshotsInstalled > 1,
      away.length > 0,
      'metrics must count the snapshots of all shards',
    );
  });
}

test('a split is rejected when the WAL has no capacity for another shard', async () => {
  const storage = { segmentBytes: 64 * KiB, frameBytesMax: 16 * KiB };
  await using store = await ShardedStore.open({
    seed: 4603,
    nodes: 3,
    splits: 'abcdefghijklmno',
    options: { storage },
  });
  await assert.rejects(
    store.wait(store.cluster.split('p')),
    goldenError('too many shards on a node', 'ERAFT_BAD_REQUEST', { mentions: [16], mask: maskNumbers }),
  );
});
