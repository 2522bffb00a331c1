// The pages of large Redis collections in the store: their reclamation, and their way through splits and snapshots.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { KiB, MiB } from '../../../ts/base/limits.js';
import type { KvStateMachine } from '../../../ts/storage/index.js';
import { readSnapshotRows } from '../../simulation/backup-file.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

const options = { storage: { segmentBytes: 16 * MiB, memtableBytes: 32 * MiB } };
const PAGE_KIND = '\x06';
const SETTLE_MS = 10_000;

/** Each element fills a page. */
const elements = (count: number): string[] =>
  Array.from({ length: count }, (_, i) =>
    createHash('shake128', { outputLength: 600 }).update(`${i}`).digest('base64'),
  );

const stateMachineOf = (harness: ShardedHarness, node: number): KvStateMachine =>
  harness.sim.node(node).storage?.stateMachine ?? assert.fail();

const push = (harness: ShardedHarness, key: string, count: number): Promise<unknown> =>
  harness.runUntilDone(harness.client.redis(['RPUSH', key, ...elements(count)]));

async function assertList(harness: ShardedHarness, key: string, count: number): Promise<void> {
  assert.deepEqual(await harness.runUntilDone(harness.client.redis('LRANGE', key, 0, -1)), elements(count));
}

/** Returns the number of page rows of each key, in a cluster with one shard. */
async function countPages(harness: ShardedHarness): Promise<Record<string, number>> {
  const file = await harness.runUntilDone(buffer(harness.sim.kvNode(1).service.backup(() => true)));
  const counts: Record<string, number> = {};
  for (const row of readSnapshotRows(file).keys()) {
    // A page's row key is the kind, the client's key with a 1 after each zero byte, two zero bytes and a u64 number.
    const key = row.slice(1, -10).replaceAll('\0\x01', '\0');
    if (row.startsWith(PAGE_KIND)) counts[key] = (counts[key] ?? 0) + 1;
  }
  return counts;
}

function unreferencedBytes(harness: ShardedHarness, node: number, group: number): Promise<number> {
  const { tags } = harness.sim.node(node).multiRaft ?? assert.fail();
  const response = new Promise<number>((resolve) => {
    const tag = tags.register((error, bytes, start, end) =>
      resolve(error === undefined ? Buffer.from(bytes.subarray(start, end)).readUInt32LE() : Number.NaN),
    );
    stateMachineOf(harness, node).findUnreferencedPages(group, tag, new Uint8Array());
  });
  return harness.runUntilDone(response);
}

test('pages are reclaimed however their collection ends, and only a written shard with pages is searched', async (t) => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 1, splits: '', options });
  const kv = harness.textKv;
  const searches = t.mock.method(stateMachineOf(harness, 1), 'findUnreferencedPages').mock;
  await push(harness, 'inline', 1);
  await harness.runFor(SETTLE_MS);
  assert.equal(searches.callCount(), 0);

  for (const key of ['k', 'k\0', 'k\0\0', 'put', 'range', 'ttl', 'reused']) await push(harness, key, 60);
  await push(harness, 'short', 10);
  const before = await countPages(harness);
  await harness.runUntilDone(
    Promise.all([
      kv.delete('k'),
      harness.client.redis('DEL', 'k\0\0', 'reused'),
      kv.put('put', 'a string is not a header'),
      kv.deleteRange({ prefix: 'range' }),
      kv.touch('ttl', 3_000),
    ]),
  );
  await push(harness, 'reused', 10);
  await harness.runFor(SETTLE_MS);
  assert.deepEqual(await countPages(harness), { 'k\0': before['k\0'], reused: before.short, short: before.short });
  await assertList(harness, 'k\0', 60);
  await assertList(harness, 'reused', 10);

  await harness.runFor(SETTLE_MS);
  searches.resetCalls();
  await harness.runFor(SETTLE_MS);
  assert.equal(searches.callCount(), 0);
});

test('after a restart, a sweep of several steps passes many live collections and reclaims a large one', async () => {
  await using harness = await ShardedHarness.open({ seed: 2, nodes: 1, splits: '', options });
  const keys = Array.from({ length: 1_000 }, (_, i) => `k${i}`);
  await harness.runUntilDone(Promise.all(keys.map((key) => harness.client.redis('RPUSH', key, ...elements(2)))));
  const before = await countPages(harness);
  assert.equal(Object.keys(before).length, keys.length);
  for (let i = 0; i < 4; i++) await push(harness, 'large', 1_000);
  await harness.runUntilDone(harness.textKv.delete('large'));
  stateMachineOf(harness, 1).flush();
  await harness.runFor(500);
  await harness.crash(1);
  await harness.start(1);
  await harness.runFor(SETTLE_MS);
  assert.deepEqual(await countPages(harness), before);
});

test('a collection that is created between the search and the deletion keeps its pages', async (t) => {
  await using harness = await ShardedHarness.open({ seed: 3, nodes: 1, splits: '', options });
  await push(harness, 'k', 60);
  await harness.runUntilDone(harness.textKv.delete('k'));
  const { tags } = harness.sim.node(1).multiRaft ?? assert.fail();
  const stateMachine = stateMachineOf(harness, 1);
  const [find, register] = [stateMachine.findUnreferencedPages.bind(stateMachine), t.mock.method(tags, 'register')];
  let deliver: (() => void) | undefined;
  const searches = t.mock.method(stateMachine, 'findUnreferencedPages').mock;
  searches.mockImplementationOnce((group: number, tag: number, cursor: Uint8Array) => {
    const handler = register.mock.calls.at(-1)?.arguments[0] ?? assert.fail();
    tags.release(tag);
    const delayingTag = tags.register((error, bytes, start, end) => {
      const response = Buffer.from(bytes.subarray(start, end));
      assert.ok(response.readUInt32LE() > 40 * KiB);
      deliver = () => handler(error, response, 0, response.length);
    });
    find(group, delayingTag, cursor);
  });
  await harness.runUntil(() => deliver !== undefined, 'the search');
  await push(harness, 'k', 30);
  deliver?.();
  await harness.runFor(SETTLE_MS);
  await assertList(harness, 'k', 30);
  assert.equal(await unreferencedBytes(harness, 1, 1), 0);
});

test('pages follow their key through a split and a move, and the new shard and leader reclaim them', async () => {
  await using harness = await ShardedHarness.open({ seed: 4, nodes: 3, splits: '', options });
  for (const key of ['m', 'm\0', 'x', 'y']) await push(harness, key, 60);
  await harness.runUntilDone(harness.cluster.split('m\0', { force: true }));
  const { id } = (await harness.waitForStablePlacement()).shards.at(-1) ?? assert.fail();
  const deleteAndReclaim = async (key: string, node: number): Promise<void> => {
    await harness.runFor(SETTLE_MS);
    await harness.runUntilDone(harness.textKv.delete(key));
    await harness.runFor(1_000);
    assert.ok((await unreferencedBytes(harness, node, id)) > 0);
    await harness.runFor(SETTLE_MS);
    assert.equal(await unreferencedBytes(harness, node, id), 0);
  };
  await deleteAndReclaim('x', 1);
  const node = await harness.addNode();
  await harness.waitForStablePlacement();
  await harness.runUntilDone(harness.cluster.move(id, [2, 3, node]));
  await harness.runUntilDone(harness.cluster.lead(node, { shard: id }));
  await deleteAndReclaim('y', node);
  for (const key of ['m', 'm\0']) await assertList(harness, key, 60);
});

test('a waiting watcher receives a change that follows the reclamation of pages', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 1, splits: '', options });
  const kv = harness.textKv;
  await push(harness, 'list', 60);
  const changes = kv.watch({ key: 'k' })[Symbol.asyncIterator]();
  const next = changes.next();
  await harness.runUntilDone(kv.delete('list'));
  await harness.runFor(SETTLE_MS);
  const { revision } = await harness.runUntilDone(kv.put('k', 'v'));
  assert.deepEqual((await harness.runUntilDone(next)).value, { type: 'put', key: 'k', value: 'v', revision });
  await changes.return?.();
});
