// Cross-shard getMany.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FRAME } from '../../../ts/proto/frame.js';
import type { ShardedStore } from '../../support/simulated/sharded-store.js';
import {
  at,
  checkStairs,
  climb,
  countSteps,
  many,
  repeat,
  THREE,
  threeShards,
  views,
} from '../../support/simulated/snapshot-reads.js';

/** Runs a getMany whose per-shard reads are delivered one at a time. `before[i]` runs before read `i`. */
async function slowly(store: ShardedStore, keys: string[], before: (() => Promise<unknown>)[]) {
  const { service } = store.sim.node(1);
  let line = Promise.resolve();
  let events: typeof before = [];
  const kv = at(store, 1, {
    handle(frame, from) {
      const event = frame[0] === FRAME.read ? events.shift() : undefined;
      const copy = new Uint8Array(frame);
      line = line.then(async () => {
        await event?.();
        await store.later(100);
        service.handle(copy, from);
        await store.later(20);
      });
    },
  });
  await store.wait(kv.get('1')); // Loads the shard map.
  events = before;
  return await store.wait(many(kv, keys));
}

for (const isAbsent of [false, true]) {
  test(`double collect detects a key that changes and changes back to ${isAbsent ? 'absent' : 'present'} between rounds`, async () => {
    await using store = await threeShards(1901);
    const { text } = store;
    // At least one of the two keys holds the token at all times, but never the key that is being read.
    const pass = (from: string, to: string) => async () => {
      await text.put(to, 'token');
      await (isAbsent ? text.delete(from) : text.put(from, '0'));
    };
    const found = await slowly(store, ['1', '2'], [pass('1', '2'), pass('2', '1'), pass('1', '2'), pass('2', '1')]);
    assert.ok(found.includes('token'), `${found}`);
  });
}

test('getMany of unchanged or missing keys on busy shards needs no cross-shard snapshot, and keeps the key order', async () => {
  await using store = await threeShards(1902);
  const cuts = countSteps(store, 'drain');
  const writers = [...'123123'].map((shard) => repeat(store, () => store.text.put(`${shard}/${store.below(99)}`, '')));
  for (const kv of [store.text, at(store, 2)]) {
    for (let i = 0; i < 10; i++)
      assert.deepEqual(await store.wait(many(kv, ['3', '1x', '1', '2x', '3'])), ['0', undefined, '0', undefined, '0']);
  }
  for (const stop of writers) await stop();
  assert.equal(cuts(), 0);
});

test('a repeated getMany takes one round if its keys are unchanged, and returns the new value if one changed', async () => {
  await using store = await threeShards(1906);
  let reads = 0;
  const kv = at(store, 1, {
    handle(frame, from) {
      reads++;
      store.sim.node(1).service.handle(frame, from);
    },
  });
  await store.wait(many(kv, ['1', '2x']));
  reads = 0;
  assert.deepEqual([await store.wait(many(kv, ['1', '2x'])), reads], [['0', undefined], 2]);
  await store.wait(store.text.put('2x', 'new'));
  assert.deepEqual([await store.wait(many(kv, ['1', '2x'])), reads], [['0', 'new'], 6]);
});

test('1,000 concurrent getMany calls on hot keys share cross-shard snapshots and do not starve writes', async () => {
  await using store = await threeShards(1903);
  const cuts = countSteps(store, 'drain');
  const hot = ['1h', '2h', '3h'];
  const heat = [...hot, ...hot, ...hot].map((key) => repeat(store, () => store.text.increment(key)));
  const alone = repeat(store, () => climb(store.text));
  await store.pass(300);
  const usual = await alone();
  const beside = repeat(store, () => climb(store.text));
  const clients = store.sim.ids.map((node) => at(store, node));
  const readers = Array.from({ length: 1_000 }, (_, i) =>
    repeat(store, () => many(clients[i % 3] ?? store.text, [...THREE, ...hot]).then(checkStairs)),
  );
  await store.pass(300);
  const [climbed = 0, ...reads] = await Promise.all([beside, ...readers].map((stop) => stop()));
  for (const stop of heat) await stop();
  assert.ok(
    Math.min(...reads) > 1 && climbed > usual / 2,
    `${Math.min(...reads)} reads; ${climbed} of ${usual} writes`,
  );
  assert.ok(cuts() > 0 && cuts() < 100, `${cuts()} cross-shard snapshots`);
  await store.until(() => views(store) === 0, 'all read snapshots to be released', 100);
});

test('a partitioned node serves a stale getMany within one shard, but times out on a cross-shard one', async () => {
  await using store = await threeShards(1904);
  const kv = at(store, 1);
  await store.wait(many(kv));
  await store.pass(200);
  store.sim.hub.partition([1], [2, 3]);
  const o = { consistency: 'stale', timeoutMs: 500 } as const;
  assert.equal((await store.wait(kv.getMany(['2', '2x'], o)))[0]?.value, '0');
  await assert.rejects(store.wait(kv.getMany(THREE, o)), { code: 'ERAFT_READ_TIMEOUT' });
});

test('a cross-shard getMany enforces the same limits and abort signal as a single-shard one', async () => {
  await using store = await threeShards(1905);
  const { text } = store;
  const refused = (call: Promise<unknown>, code: string) => assert.rejects(store.wait(call), { code });
  await refused(text.getMany(['3', '']), 'ERAFT_KEY_EMPTY');
  await refused(text.getMany(Array(6_000).fill(THREE).flat()), 'ERAFT_BATCH_TOO_LARGE');
  for (const key of THREE) await store.wait(text.put(key, 'x'.repeat(10_000)));
  await refused(text.getMany(Array(200).fill(THREE).flat()), 'ERAFT_FRAME_TOO_LARGE');
  const control = new AbortController();
  const call = text.getMany(THREE, { signal: control.signal });
  control.abort();
  await refused(call, 'ERAFT_ABORTED');
});

test('getMany succeeds when it spans more shards than inflightBatchesMax', async () => {
  await using store = await threeShards(1907, { options: { inflightBatchesMax: 1 } });
  assert.equal((await store.wait(store.text.getMany(THREE, { timeoutMs: 500 }))).length, 3);
});

test('getMany succeeds when it has more keys than queueCommandsMax', async () => {
  await using store = await threeShards(1908);
  const kv = (await store.connect({ queueCommandsMax: 2 })).as('utf8', 'utf8');
  assert.deepEqual(await store.wait(many(kv)), ['0', '0', '0']);
});
