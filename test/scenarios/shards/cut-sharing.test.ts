// Calls that share a cross-shard snapshot, or run concurrently with one, must not interfere with each other.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeBackupRequest } from '../../../ts/proto/backup-frames.js';
import { FRAME } from '../../../ts/proto/frame.js';
import { ShardedStore } from '../../support/simulated/sharded-store.js';
import { at, delayStep, many, repeat, scanned, THREE, threeShards } from '../../support/simulated/snapshot-reads.js';

test('a getMany that finishes does not release the cross-shard snapshot that it shares with a scan', async () => {
  await using store = await threeShards(5501);
  const kv = at(store, 1);
  const loops = [...THREE, ...THREE].map((key) => repeat(store, () => store.text.increment(key)));
  loops.push(repeat(store, () => many(kv)));
  const scans = Array.from({ length: 6 }, () => kv.scan({ snapshot: true, pageBytes: 1 })[Symbol.asyncIterator]());
  for (const [i, scan] of scans.entries()) {
    await store.wait(scan.next());
    await store.pass(i);
  }
  for (const end of loops) await end();
  await store.pass(11_000);
  for (const scan of scans) await store.wait(scan.next());
});

test('scans that are aborted while their cross-shard snapshot is taken do not leak read snapshots', async () => {
  await using store = await threeShards(5502);
  for (let i = 0; i < 40; i++) {
    const abort = new AbortController();
    const scan = scanned(store.text, { signal: abort.signal }).catch(() => undefined);
    await store.pass(1);
    abort.abort();
    await Promise.all([scan, store.pass(40)]);
  }
  await store.wait(scanned(store.text, { timeoutMs: 1_000 }));
});

test('nodes at their limit of concurrent backups still send their shards to each other', async () => {
  await using store = await threeShards(5503);
  const answers: unknown[] = [];
  const from = { alive: true, reply: ([kind]: Uint8Array) => void answers.push(kind) };
  for (let backup = 1; backup <= 16; backup++)
    store.sim.node(1 + (backup % 2)).service.handle(encodeBackupRequest({ backup, node: 0, chunkIndex: 0 }), from);
  await store.until(() => answers.length === 16, 'the first part of each backup');
  assert.deepEqual(answers, Array(16).fill(FRAME.backupChunk));
});

test('a key expires on time while a slow cross-shard snapshot pauses writes', async () => {
  await using store = await threeShards(5504);
  const kv = at(store, 1);
  await store.wait(kv.put('1t', '', { ttlMs: 200 }));
  const scan = scanned(at(store, 2));
  await delayStep(store, 'pin', 3, 1_400);
  await store.pass(1_100);
  assert.equal(await store.wait(kv.get('1t')), undefined);
  await store.wait(scan);
});

test('the per-shard reads of one getMany do not count against each other in the client queue limit', async () => {
  await using store = await threeShards(5505);
  const client = await store.connect({ queueCommandsMax: 100 });
  await store.wait(client.getMany(Array(100).fill(THREE).flat()));
});

test('a node takes cross-shard snapshots at a higher rate when no other node takes them', async () => {
  await using store = await ShardedStore.open({ seed: 5506, nodes: 5 });
  const cutsAt = async (...nodes: number[]): Promise<number> => {
    let cuts = 0;
    const loops = nodes.map((node) => repeat(store, () => scanned(at(store, node)).then(() => cuts++)));
    await store.pass(3_000);
    for (const end of loops) await end();
    return cuts / nodes.length;
  };
  const [alone, together] = [await cutsAt(1), await cutsAt(1, 2, 3, 4, 5)];
  assert.ok(alone > 2 * together, `${alone} snapshots with one active node, ${together} per node with five`);
});
