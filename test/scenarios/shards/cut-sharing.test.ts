// Calls that share a cut, or meet one, do each other no harm.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeBackupRequest } from '../../../ts/proto/backup-frames.js';
import { FRAME } from '../../../ts/proto/frame.js';
import { ShardedStore } from '../../support/simulated/sharded-store.js';
import { at, delayStep, many, repeat, scanned, THREE, threeShards } from '../../support/simulated/snapshot-reads.js';

test('a getMany does not close the scan that it has shared its cut with', async () => {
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

test('scans that are aborted while their cut is made keep no view', async () => {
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

test('nodes that make all the backups that they may still send each other their shards', async () => {
  await using store = await threeShards(5503);
  const answers: unknown[] = [];
  const from = { alive: true, reply: ([kind]: Uint8Array) => void answers.push(kind) };
  for (let backup = 1; backup <= 16; backup++)
    store.sim.node(1 + (backup % 2)).service.handle(encodeBackupRequest({ backup, replica: 0, part: 0 }), from);
  await store.until(() => answers.length === 16, 'the first parts');
  assert.deepEqual(answers, Array(16).fill(FRAME.backupPart));
});

test('a slow cut keeps no key alive', async () => {
  await using store = await threeShards(5504);
  const kv = at(store, 1);
  await store.wait(kv.put('1t', '', { ttlMs: 200 }));
  const scan = scanned(at(store, 2));
  await delayStep(store, 'pin', 3, 1_400);
  await store.pass(1_100);
  assert.equal(await store.wait(kv.get('1t')), undefined);
  await store.wait(scan);
});

test('the parts of one getMany do not count against each other', async () => {
  await using store = await threeShards(5505);
  const client = await store.connect({ queueCommandsMax: 100 });
  await store.wait(client.getMany(Array(100).fill(THREE).flat()));
});

test('a node that makes cuts alone does not rest as if all nodes made them', async () => {
  await using store = await ShardedStore.open({ seed: 5506, nodes: 5 });
  const cutsAt = async (...nodes: number[]): Promise<number> => {
    let cuts = 0;
    const loops = nodes.map((node) => repeat(store, () => scanned(at(store, node)).then(() => cuts++)));
    await store.pass(3_000);
    for (const end of loops) await end();
    return cuts / nodes.length;
  };
  const [alone, together] = [await cutsAt(1), await cutsAt(1, 2, 3, 4, 5)];
  assert.ok(alone > 2 * together, `${alone} cuts alone, ${together} for each of five`);
});
