// Watches and key expiry while nodes and shards change, tested with the production client and nodes in virtual time.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LIMITS } from '../../ts/base/limits.js';
import type { Watch } from '../../ts/client/key-value.js';
import { NativeStateMachine } from '../../ts/storage/state-machine.js';
import { goldenFile } from '../support/golden.js';
import { assertMentions, goldenErrors } from '../support/messages.js';
import { seededTest, seeds } from '../support/seeds.js';
import { KEYS, ShardedStore } from '../support/simulated/sharded-store.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

/** Returns an array to which the watch's events, and its error code if it fails, are appended in the background. */
function listen(watch: Watch<string, string>): string[] {
  const heard: string[] = [];
  const run = async (): Promise<void> => {
    for await (const c of watch)
      heard.push(c.type === 'put' ? `${c.key}=${c.value.trim()}` : 'key' in c ? `${c.key} gone` : c.type);
  };
  run().catch((error) => heard.push(error.code));
  return heard;
}

async function cursorOf(store: ShardedStore, watch: Watch<string, string>): Promise<string> {
  const batches = watch.batches()[Symbol.asyncIterator]();
  const { value } = await store.wait(batches.next());
  await batches.return?.();
  return value.cursor;
}

for (const seed of seeds(1, 2)) {
  seededTest('a watch delivers every change once and in order across splits, moves and power failures', seed, async () => {
    await using store = await ShardedStore.open({ seed, nodes: 3, splits: '' });
    const watcher = (await store.connect()).as('utf8', 'utf8');
    const cursor = await cursorOf(store, watcher.watch({ gte: '2', lt: '8' }));
    const live = listen(watcher.watch({ gte: '2', lt: '8', cursor }));
    let [rounds, goesOn] = [0, true];
    const writing = (async () => {
      for (; goesOn; rounds++) await Promise.all([...KEYS.map((key) => store.text.increment(key)), store.later(50)]);
    })();
    store.unreliable = true;
    for (const key of '51937') await store.wait(store.cluster.split(key));
    store.unreliable = false;
    await store.crash(1, 2, 3);
    await store.start(1, 2, 3);
    const others = [await store.join(), await store.join(), await store.join()];
    for (const { id } of (await store.query()).shards) await store.wait(store.cluster.move(id, others));
    goesOn = false;
    await store.wait(writing);
    // The nodes that now serve the shards received their change logs in snapshots.
    const late = listen((await store.connect()).as('utf8', 'utf8').watch({ gte: '2', lt: '8', cursor }));
    await store.pass(3_000);
    const story = [...'234567'].flatMap((key) => Array.from({ length: rounds }, (_, i) => `${key}=${i + 1}`));
    for (const heard of [live, late])
      assert.deepEqual(
        heard.toSorted((a, b) => a.charCodeAt(0) - b.charCodeAt(0)),
        story,
      );
  });
}

test('a watch with initial: true misses nothing when keys change and the shard splits between its initial pages', async () => {
  await using store = await ShardedStore.open({ seed: 3, nodes: 3, splits: '' });
  const kv = store.text;
  for (const key of KEYS) for (const sub of 'abcd') await store.wait(kv.put(key + sub, ' '.repeat(50_000)));
  const batches = kv.watch({ initial: true }).batches()[Symbol.asyncIterator]();
  const told = new Map<string, string[]>();
  const splits = [...'8145'];
  let [round, readies] = [0, 0];
  while (readies === 0 || KEYS.some((key) => told.get(key)?.at(-1) !== `${round}`)) {
    for (const { type, key, value } of (await store.wait(batches.next())).value.changes) {
      if (type === 'put') told.set(key, [...(told.get(key) ?? []), value.trim()]);
      else assert.deepEqual([type, ++readies, told.size], ['ready', 1, 50]);
    }
    if (round === splits.length) continue;
    await store.wait(store.cluster.split(splits[round++] ?? ''));
    await store.wait(Promise.all(KEYS.map((key) => kv.increment(key))));
  }
  for (const [key, values] of told)
    assert.ok(key.length === 1 ? '1234'.endsWith(values.join('')) : values.length === 1, `${key}: ${values}`);
});

test('an idle watch outlives the change log retention, while an expired cursor gets ERAFT_HISTORY_LOST or a reset', async () => {
  await using store = await ShardedStore.open({
    seed: 4,
    nodes: 3,
    splits: '',
    options: { heartbeatIntervalMs: 1_000, electionTimeoutMs: 5_000 },
  });
  const kv = store.text;
  const cursor = await cursorOf(store, kv.watch({ key: 'k' }));
  const quiet = listen(kv.watch({ key: 'k' }));
  for (let ms = 0; ms < 2.2 * LIMITS.changeLogRetentionMs; ms += 5_000) {
    await store.wait(kv.put('other', ''));
    store.sim.run(5_000);
  }
  await store.wait(kv.put('k', 'v'));
  const others = [false, true].map((initial) => listen(kv.watch({ key: 'k', cursor, initial })));
  await store.pass(2_000);
  assert.deepEqual([quiet, ...others], [['k=v'], ['ERAFT_HISTORY_LOST'], ['reset', 'k=v', 'ready']]);
});

test('a watch ends when its signal aborts, its iterator returns, or its client closes', async () => {
  await using store = await ShardedStore.open({ seed: 5, nodes: 3, splits: '5' });
  const stop = new AbortController();
  const aborted = listen(store.text.watch({ signal: stop.signal }));
  const [left, closed] = [1, 2].map(() => store.text.watch()[Symbol.asyncIterator]());
  const ends = Promise.all([left?.next(), closed?.next()]);
  await store.pass(100);
  stop.abort();
  await store.wait(Promise.resolve(left?.return?.()));
  await store.wait(store.client.close());
  assert.deepEqual([aborted, (await ends).map((end) => end?.done)], [['ERAFT_ABORTED'], [true, true]]);
});

test('a key expires on time without writes, across a split and a restart, and downtime does not count toward its TTL', async () => {
  await using store = await ShardedStore.open({ seed: 6, nodes: 3, splits: '' });
  const kv = store.text;
  await store.wait(kv.put('soon', '', { ttlMs: 20 }));
  await store.pass(20);
  assert.equal(await store.wait(kv.has('soon')), false);
  await store.wait(kv.put('z', '1', { ttlMs: 100_000 }));
  await store.wait(store.cluster.split('m'));
  store.sim.run(85_000);
  await store.crash(1, 2, 3);
  store.sim.run(60_000);
  await store.start(1, 2, 3);
  const heard = listen(kv.watch({ key: 'z', initial: true }));
  await store.pass(14_000);
  assert.deepEqual(heard, ['z=1', 'ready']);
  await store.until(() => heard.includes('z gone'), 'the key to expire', 15_000);
});

for (const splits of ['', 'm']) {
  test(`leadership transfers do not extend a TTL ${splits === '' ? 'in an unsharded store' : 'in a sharded store'}`, async () => {
    await using store = await ShardedStore.open({ seed: 8, nodes: 3, splits });
    await store.wait(store.text.put('z', '', { ttlMs: 12_000 }));
    for (let round = 0; round < 4; round++) {
      await store.pass(4_000);
      const { id, leader } = (await store.query()).shards.at(-1) ?? assert.fail();
      await store.wait(store.cluster.lead(((leader ?? 0) % 3) + 1, { shard: splits === '' ? undefined : id }));
    }
    assert.equal(await store.wait(store.text.has('z')), false);
  });
}

test('a watch keeps delivering changes while the disk of any one node is stalled', async () => {
  await using store = await ShardedStore.open({ seed: 9, nodes: 3 });
  const heard = listen((await store.connect()).as('utf8', 'utf8').watch({ initial: true }));
  await store.until(() => heard.includes('ready'), 'the ready event');
  for (const id of store.sim.ids) {
    store.sim.process(id).stalled = true;
    for (const value of [`${id}a`, `${id}b`]) {
      await store.wait(Promise.all(KEYS.map((key) => store.text.put(key, value))));
      await store.until(() => KEYS.every((key) => heard.includes(`${key}=${value}`)), `all changes to ${value}`, 8_000);
    }
    store.sim.process(id).stalled = false;
    await store.pass(2_000);
  }
});

test('a storage error in the expiry timer fails the node and does not crash the process', async (t) => {
  await using store = await ShardedStore.open({ seed: 11, nodes: 1, splits: '' });
  await store.wait(store.text.put('k', '', { ttlMs: 100 }));
  t.mock.method(NativeStateMachine.prototype, 'findExpired', () => assert.fail('injected failure'));
  await store.pass(1_000);
  const { failed } = store.sim.process(1);
  assert.equal(failed?.code, 'ERAFT_FAILED');
  assertMentions(failed.message, 'injected failure');
});

test('a watch fails over from a node that is partitioned from the other nodes', async () => {
  await using store = await ShardedStore.open({ seed: 7, nodes: 3 });
  const heard = listen((await store.connect()).as('utf8', 'utf8').watch({ initial: true }));
  const write = async (value: string): Promise<void> => {
    await store.wait(Promise.all(KEYS.map((key) => store.text.put(key, value))));
    await store.until(() => KEYS.every((key) => heard.includes(`${key}=${value}`)), `all changes to ${value}`, 15_000);
    await store.pass(1_500);
  };
  for (const value of 'abc') await write(value);
  const { hub, ids } = store.sim;
  const alone = (store.sim.leader() % 3) + 1;
  hub.partition(
    [alone],
    ids.filter((id) => id !== alone),
  );
  await write('d');
});

for (const nodes of [1, 3]) {
  test(`a graceful restart of the leader does not extend a TTL in a ${nodes}-node cluster`, async () => {
    await using store = await ShardedStore.open({ seed: 8, nodes, splits: '' });
    await assert.rejects(
      store.text.put('k', '', { ttl: 5_000 } as object),
      goldenError('ttl instead of ttlMs', TypeError, { mentions: ['ttl', 'ttlMs'] }),
    );
    await store.wait(store.text.put('k', '', { ttlMs: 9_000 }));
    await store.pass(8_000);
    const leader = store.sim.leader();
    await store.wait(store.sim.node(leader).transferLeadership());
    await store.crash(leader);
    await store.start(leader);
    await store.pass(2_000);
    assert.equal(await store.wait(store.text.has('k')), false);
  });
}

test('aborted watches promptly stop counting toward watchesMax', async () => {
  await using store = await ShardedStore.open({ seed: 9, nodes: 3, splits: '', serverLimits: { watchesMax: 4 } });
  for (let round = 0; round < 5; round++) {
    const ending = new AbortController();
    // Use new keys, because a change to an old key would also free its watch slot.
    const keys = [...'abcd'].map((letter) => `${letter}${round}`);
    const heard = keys.map((key) => listen(store.text.watch({ key, signal: ending.signal })));
    for (const key of keys) await store.wait(store.text.put(key, 'x'));
    await store.until(() => heard.every(({ length }) => length === 1), `the changes of round ${round}`, 2_000);
    await store.pass(10); // Let each watch send its request for the next change.
    ending.abort();
  }
});
