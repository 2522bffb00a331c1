// Automatic splits by size and by load, and the cases in which a split would not help and is not made.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KiB, MiB } from '../../../ts/base/limits.js';
import type { ShardInfo } from '../../../ts/client.js';
import { unsplitShardWarnings } from '../../../ts/doctor/splits.js';
import type { KvNodeOptions } from '../../../ts/kv/replica.js';
import { goldenFile } from '../../support/golden.js';
import { maskNumbers, numbersIn } from '../../support/messages.js';
import { seededBytes } from '../../support/seeds.js';
import { ShardedStore } from '../../support/simulated/sharded-store.js';

const assertGolden = goldenFile(import.meta.url);

const AFTER_MS = 1_200;
const VALUE = seededBytes(8 * KiB);
const BY_SIZE = { by: 'size', limit: MiB };

function open(seed: number, nodes: number, more: Partial<KvNodeOptions> = {}): Promise<ShardedStore> {
  const options = { limits: { splitAfterMs: AFTER_MS }, storage: { flushLogBytes: 256 * KiB }, ...more };
  return ShardedStore.open({ seed, nodes, splits: '', options });
}

const numbered = (i: number): string => String(i).padStart(6, '0');
const sortedLines = (text: string): string => text.split('\n').sort().join('\n');
const startOf = ({ start }: ShardInfo): string => Buffer.from(start).toString();

async function fill(store: ShardedStore, prefix: string, mib: number, ttlMs?: number): Promise<void> {
  for (let i = 0; i < (mib * MiB) / VALUE.length; i++)
    await store.wait(store.client.put(`${prefix}${numbered(i)}/secret`, VALUE, ttlMs ? { ttlMs } : {}));
}

/** Waits until no more splits happen, and returns the shards. */
async function shardsOf(store: ShardedStore): Promise<readonly ShardInfo[]> {
  for (;;) {
    const before = await store.query();
    await store.pass(1.5 * AFTER_MS);
    const { number, shards } = await store.query();
    if (number === before.number) return shards;
  }
}

async function remarksOf(store: ShardedStore): Promise<string> {
  return unsplitShardWarnings(await store.wait(store.client.status())).join('\n');
}

/** Runs `call` 1,000 times per second for `ms` milliseconds. */
async function load(store: ShardedStore, ms: number, call: (i: number) => Promise<unknown>): Promise<void> {
  const calls: Promise<unknown>[] = [];
  while (calls.length < ms) {
    for (let i = 0; i < 20; i++) calls.push(call(calls.length));
    await store.pass(20);
  }
  await store.wait(Promise.all(calls));
}

test('a store over the size limit splits between key prefixes, keeps five replicas, and persists the split reason', async () => {
  await using store = await open(4701, 5);
  await store.wait(store.cluster.setSplitLimits({ size: MiB }));
  await fill(store, 'apples/', 0.6);
  assert.equal((await shardsOf(store))[0]?.origin, null);
  await fill(store, 'pears/', 0.6);
  const told = (await shardsOf(store)).map((shard) => [startOf(shard), shard.nodes.length]);
  assert.deepEqual(told, [
    ['', 5],
    ['p', 5],
  ]);
  await store.wait(store.cluster.split('x'));
  await store.wait(store.cluster.move(3, [1, 2, await store.join()]));
  await store.crash(1, 2, 3, 4, 5, 6);
  await store.start(1, 2, 3, 4, 5, 6);
  await shardsOf(store);
  const { shards = [], splitLimits } = await store.wait(store.sim.node(6).service.clusterStatus());
  const origins = [
    { from: 1, ...BY_SIZE },
    { from: 2, ...BY_SIZE },
    { from: 3, by: 'hand', limit: 0 },
  ];
  assert.deepEqual(
    shards.map(({ origin }) => origin),
    origins,
  );
  assert.deepEqual(splitLimits, { size: MiB, load: 50_000 });
});

test('a store far over the size limit splits into even shards despite crashes, and split keys reveal no full key', async () => {
  await using store = await open(4702, 3);
  await store.wait(store.cluster.setSplitLimits({ size: MiB }));
  await store.wait(store.cluster.setSplitLimits({ size: null }));
  await fill(store, '', 4);
  assert.equal((await shardsOf(store)).length, 1);
  await store.wait(store.cluster.setSplitLimits({ size: MiB }));
  for (const id of [1, 2, 3, 1, 2, 3]) {
    await store.pass(store.below(400));
    await store.crash(id);
    await store.start(id);
  }
  await store.pass(6_000); // Long enough for a request that was lost in a crash to time out.
  const firsts = (await shardsOf(store)).map((shard) => Number(startOf(shard).padEnd(6, '0')));
  const mibs = firsts.map((first, i) => (((firsts[i + 1] ?? 512) - first) * VALUE.length) / MiB);
  assert.ok(
    mibs.every((mib) => mib > 0.35 && mib <= 1),
    `${mibs}`,
  );
});

test('overwritten, deleted and expired data that is still on disk does not cause a split', async () => {
  await using store = await open(4703, 1);
  await fill(store, 'deleted/', 1);
  await fill(store, 'expired/', 1, 5_000);
  for (let i = 0; i < 2; i++) await fill(store, 'replaced/', 0.8);
  await store.wait(store.client.deleteRange({ prefix: 'deleted/' }));
  await store.pass(5_000);
  await store.wait(store.cluster.setSplitLimits({ size: MiB }));
  assert.equal((await shardsOf(store)).length, 1);
  assert.equal(await remarksOf(store), '');
});

test('a shard with a placement override splits only after its release, and a shard with one large value never splits', async () => {
  await using store = await open(4704, 1, { storage: { segmentBytes: 4 * MiB } });
  await store.wait(store.cluster.split('m'));
  await store.wait(store.cluster.move(2, [1]));
  await fill(store, 'a', 1.2);
  await store.wait(store.client.put('z', new Uint8Array(MiB)));
  await store.wait(store.cluster.setSplitLimits({ size: MiB }));
  assert.equal((await shardsOf(store)).length, 2);
  assertGolden('placed by hand', sortedLines(await remarksOf(store)));
  await store.wait(store.cluster.release(2));
  assert.equal((await shardsOf(store)).length, 3);
  assertGolden('one large value', await remarksOf(store));
});

test('a split command for an outdated key range is ignored', async () => {
  await using store = await open(4705, 1);
  await store.wait(store.cluster.split('m'));
  const order = { type: 'split', group: 2, id: 99, key: 'l' } as const;
  store.sim.process(1).host?.sendPlacementCommand({ ...order, end: '' });
  assert.equal((await shardsOf(store)).length, 2);
  store.sim.process(1).host?.sendPlacementCommand({ ...order, end: 'm' });
  assert.equal((await shardsOf(store)).length, 3);
});

test('the store of a replicated state machine never splits', async () => {
  await using store = await open(4706, 1, { kind: 'engine' });
  await store.wait(store.cluster.setSplitLimits({ size: MiB }));
  await fill(store, '', 1.5);
  assert.equal((await shardsOf(store)).length, 1);
});

test('a hot shard splits at the median of its load, once a node is available to take half of it', async () => {
  await using store = await open(4707, 3);
  await store.wait(store.cluster.setSplitLimits({ load: 750 }));
  await fill(store, 'cold/', 0.5);
  const call = (i: number) =>
    i % 2 === 0 ? store.client.put(`hot/a${store.below(100)}`, 'v') : store.client.get(`hot/b${store.below(100)}`);
  await load(store, 2 * AFTER_MS, call);
  assertGolden('too few nodes', await remarksOf(store));
  await store.join();
  await load(store, 3 * AFTER_MS, call);
  const shards = await shardsOf(store);
  assert.deepEqual(shards.map(startOf), ['', 'hot/b']);
  assert.deepEqual(shards[1]?.origin, { from: 2, by: 'load', limit: 750 });
  assert.notEqual(shards[0]?.leader, shards[1]?.leader);
});

test('load that a split would not spread causes no split, and the status gives the reason while the load lasts', async () => {
  await using store = await open(4708, 3);
  await store.join();
  await store.wait(store.cluster.setSplitLimits({ load: 500 }));
  const { client } = store;
  const any = (): string => numbered(store.below(1_000));
  const loads: [string | undefined, number, (i: number) => Promise<unknown>][] = [
    ['load on one key', 2, (i) => client.increment(i % 10 === 0 ? any() : numbered(500))],
    ['sequential load', 2, (i) => client.put(numbered(i), 'v')],
    ['load of transactions', 2, () => client.transact([{ delete: any() }, { delete: any() }])],
    [undefined, 2, () => client.get(any(), { consistency: 'stale' })],
    [undefined, 0.5, () => client.put(any(), 'a short burst')],
  ];
  for (const [label, times, call] of loads) {
    await load(store, times * AFTER_MS, call);
    if (label === undefined) assert.equal(await remarksOf(store), '');
    else assertGolden(label, await remarksOf(store));
    assert.equal((await shardsOf(store)).length, 1, label);
    assert.equal(await remarksOf(store), '');
  }
});

test('load, even on missing keys, causes at most four splits per node', async () => {
  await using store = await open(4709, 2);
  await store.wait(store.cluster.split('m'));
  await store.wait(store.cluster.setReplicas(1));
  await store.wait(store.cluster.setSplitLimits({ load: 100 }));
  const read = () => store.client.get(numbered(store.below(1_000)));
  await load(store, 10 * AFTER_MS, () => Promise.all([read(), read(), read()]));
  const remarks = await remarksOf(store);
  for (const remark of remarks.split('\n')) assert.ok(numbersIn(remark).slice(1).includes(8), remark);
  // The number of shards that are over the limit varies, so duplicate lines are removed.
  assertGolden('too many splits by load', [...new Set(maskNumbers(remarks).split('\n'))].join('\n'));
  assert.equal((await shardsOf(store)).length, 2 + 8);
});

test('a store with one voter and one learner does not split automatically', async () => {
  await using store = await open(4710, 1);
  await store.join();
  await fill(store, '', 1.2);
  await store.wait(store.cluster.setSplitLimits({ size: MiB }));
  assert.equal((await shardsOf(store)).length, 1);
  assertGolden('one voter and a learner', await remarksOf(store));
});

test('when the first split happens while a node is being replaced, the new shards also move off that node', async () => {
  await using store = await open(2, 1, { limits: { snapshotBytesPerSecondMax: 256 * KiB } });
  for (let i = 0; i < 500; i++) await store.wait(store.client.put(numbered(i), seededBytes(8 * KiB, i)));
  await store.wait(store.client.compact());
  await store.pass(1_000);
  const heir = await store.join();
  const replaced = store.cluster.replace(1, heir);
  await store.pass(300);
  await store.wait(store.cluster.split(numbered(250)));
  await store.wait(replaced);
  await store.crash(1);
  const client = await store.connect({ timeoutMs: 10_000 });
  assert.ok((await store.wait(client.getMany([numbered(0), numbered(499)]))).every(Boolean));
});

test('load from cross-shard transactions splits the coordinator shard', async () => {
  await using store = await open(4711, 3);
  await store.join();
  await store.wait(store.cluster.split('m'));
  await store.wait(store.cluster.setSplitLimits({ load: 750 }));
  await load(store, 3 * AFTER_MS, () =>
    store.client.transact([{ delete: 'a' }, { delete: `n${numbered(store.below(1_000))}` }]),
  );
  assert.ok((await shardsOf(store)).length > 2);
});
