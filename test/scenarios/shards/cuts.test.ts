// Cross-shard snapshots, as used by snapshot scans, backups and getMany.
import assert from 'node:assert/strict';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { replicaOnNode } from '../../../ts/host/shards/shard-members.js';
import { PIN_TIMEOUT_MS } from '../../../ts/kv/cuts/holds.js';
import { encodeCrossShardSnapshotRequest } from '../../../ts/proto/cut-frames.js';
import { isRaftFrame } from '../../../ts/transport/memory-network.js';
import { entriesOf } from '../../simulation/backup-file.js';
import { goldenFile } from '../../support/golden.js';
import { goldenErrors, maskNumbers } from '../../support/messages.js';
import { codeOf } from '../../support/simulated/frames.js';
import { ShardedStore } from '../../support/simulated/sharded-store.js';
import { groupAt } from '../../support/simulated/shards.js';
import { Asker } from '../../support/simulated/simulation.js';
import {
  at,
  backedUp,
  checkStairs,
  climb,
  countSteps,
  delayStep,
  many,
  repeat,
  scanned,
  THREE,
  threeShards,
  views,
} from '../../support/simulated/snapshot-reads.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

const shardOf = async (store: ShardedStore, n: number): Promise<number> => (await store.query()).shards[n - 1]?.id ?? 0;

/** Drops all Raft messages to and from `node`. Other messages are delivered. */
function deafen({ sim }: ShardedStore, node: number): void {
  sim.hub.faultModel = (from, to, frame) => ({
    delays: [from, to].includes(node) && isRaftFrame(frame) ? [] : [0.2],
    inOrder: true,
  });
}

/** Starts a snapshot scan and reads its first entry. Returns a function that reads the remaining values. */
async function begun(store: ShardedStore, kv = store.text): Promise<() => Promise<string[]>> {
  const scan = kv.scan({ snapshot: true })[Symbol.asyncIterator]();
  await store.wait(scan.next());
  const rest = async (): Promise<string[]> => {
    const { done, value } = await scan.next();
    return done ? [] : [value.value, ...(await rest())];
  };
  return () => store.wait(rest());
}

test('scans, backups and getMany return a point-in-time view while shards split and change leaders', async () => {
  await using store = await threeShards(1911);
  const reads = [
    () => scanned(at(store, 1)),
    async () => (await scanned(at(store, 2), { reverse: true, consistency: 'stale' })).reverse(),
    () => many(store.text),
    () => backedUp(store),
  ];
  const writer = repeat(store, () => climb(store.text));
  const readers = reads.map((read) => repeat(store, () => read().then(checkStairs)));
  for (const key of ['15', '25', '35']) {
    await store.wait(store.cluster.split(key));
    await store.wait(store.cluster.lead(1 + store.below(3), { shard: await shardOf(store, 3) }));
    await store.pass(150);
  }
  for (const stop of [writer, ...readers]) assert.ok((await stop()) > 2);
  await store.until(() => views(store) === 0, 'all read snapshots to be released', 100);
});

test('until all shards are pinned, a pinned shard serves reads but exposes no new write, even to watchers or followers', async () => {
  await using store = await threeShards(1912);
  const changes = store.text.watch({ prefix: '2' })[Symbol.asyncIterator]();
  const echo = changes.next().then(() => store.text.put('3', 'effect'));
  await store.pass(100);
  const scan = scanned(at(store, 1));
  await delayStep(store, 'pin', 3, 500);
  const put = store.text.put('2', 'cause');
  await store.pass(200);
  assert.equal(await store.wait(store.text.get('2')), '0');
  assert.equal(await store.wait(at(store, 3).get('2', { consistency: 'stale' })), '0');
  assert.deepEqual(await store.wait(scan), ['0', '0', '0']);
  await store.wait(Promise.all([put, echo, changes.return?.()]));
});

test('a cross-shard snapshot is retried if a shard leader is deposed after its pin without noticing', async () => {
  await using store = await threeShards(1913);
  const [shard, kv] = [await shardOf(store, 2), at(store, 3)];
  const scan = scanned(at(store, 2), { gte: '2' });
  await delayStep(store, 'pin', 3, 300);
  deafen(store, 2);
  for (const id of [1, 3]) {
    const group = groupAt(store.sim, id, shard);
    group?.raft.onUnreachable(group.raft.leader);
    group?.schedule();
  }
  await store.pass(100);
  await store.wait(kv.put('2', 'cause'));
  await store.wait(kv.put('3', 'effect'));
  await store.pass(300);
  store.sim.hub.faultModel = null;
  assert.deepEqual(await store.wait(scan), ['cause', 'effect']);
});

test('a cross-shard snapshot is retried if a leader writes after its pin during a leadership transfer', async () => {
  const options = { electionTimeoutMs: 500 };
  await using store = await threeShards(1921, { options });
  const shard = await shardOf(store, 2);
  const kv = at(store, 2);
  const scan = scanned(kv, { gte: '2' });
  await delayStep(store, 'pin', 3, 900);
  const put = kv.put('2', 'cause');
  await store.pass(10);
  deafen(store, 1);
  const group = groupAt(store.sim, 2, shard);
  assert.ok(group?.raft.transferLeadershipTo(replicaOnNode(group.conf, 1)));
  group?.schedule();
  await store.wait(put);
  await store.wait(kv.put('3', 'effect'));
  assert.deepEqual(await store.wait(scan), ['cause', 'effect']);
});

test('a cross-shard snapshot is retried if a shard splits before its pin', async () => {
  await using store = await threeShards(1914);
  await store.wait(store.text.put('27', 'split off'));
  const backup = buffer(store.sim.node(1).service.backup(() => true));
  await delayStep(store, 'drain', 3, 1_000);
  await store.wait(store.cluster.split('25'));
  assert.equal(entriesOf(await store.wait(backup)).get('27')?.value, 'split off');
});

test('scans, backups and getMany never see a partially applied cross-shard transaction', async () => {
  await using store = await threeShards(1922);
  const transfers = store.sim.ids.map((node) => {
    const kv = at(store, node);
    return repeat(store, () =>
      kv.transact([
        { increment: `${node}`, by: node },
        { increment: `${(node % 3) + 1}`, by: -node },
      ]),
    );
  });
  const [two, three] = [at(store, 2), at(store, 3)];
  const reads = [
    () => scanned(two, { consistency: 'stale' }),
    () => backedUp(store),
    async () => (await three.getMany(THREE, { consistency: 'stale' })).map((entry) => entry?.value),
  ];
  const sumOf = (values: readonly unknown[]): number => values.map(Number).reduce((a, b) => a + b);
  const readers = reads.map((read) => repeat(store, async () => assert.equal(sumOf(await read()), 0)));
  await store.pass(1_000);
  for (const stop of [...readers, ...transfers]) assert.ok((await stop()) > 5);
});

test('a snapshot scan of keys locked for an unavailable coordinator times out without pausing any writes', async () => {
  await using store = await threeShards(1923, { nodes: 5 });
  const home = await shardOf(store, 3);
  await store.wait(store.cluster.move(home, [3, 4, 5]));
  const both = (value: string) =>
    store.text.transact([
      { put: '2', value },
      { put: '3', value },
    ]);
  await store.wait(both('before'));
  await store.pass(200);
  await store.crash(4, 5);
  const stuck = both('after');
  await store.pass(200);
  const cuts = countSteps(store, 'drain');
  await assert.rejects(
    store.wait(scanned(store.text, { lt: '3', timeoutMs: 4_000 })),
    goldenError('scan blocked by a transaction with a dead shard', 'ERAFT_READ_TIMEOUT', { mask: maskNumbers }),
  );
  assert.equal(cuts(), 0);
  await store.start(4, 5);
  await store.wait(stuck);
  assert.deepEqual(await store.wait(scanned(store.text)), ['0', 'after', 'after']);
});

test('when a node is partitioned while it takes a cross-shard snapshot, writes resume within two seconds', async () => {
  await using store = await threeShards(1915);
  const kv = at(store, 2);
  scanned(at(store, 1), { timeoutMs: 500 }).catch(() => undefined);
  await delayStep(store, 'pin', 3, 100);
  store.sim.hub.partition([1], [2, 3]);
  await store.wait(kv.put('2', 'goes on', { timeoutMs: 2_000 }));
  await store.until(() => views(store) === 0, 'all read snapshots to be released', 2_000);
});

test('a cross-shard snapshot step sent by a client is rejected', async () => {
  await using store = await threeShards(1916);
  const group = await shardOf(store, 1);
  const frame = encodeCrossShardSnapshotRequest({ type: 'drain', id: 7, shards: [{ group, node: 1, first: '', end: '32' }] }, group);
  for (const node of [1, 2])
    assert.equal(codeOf(new Asker(store.sim).ask(node, Buffer.from(frame))), 'ERAFT_BAD_REQUEST');
});

test('a snapshot scan of an unavailable shard names it in the error, and does not pause writes on other shards', async () => {
  await using store = await threeShards(1917, { nodes: 5 });
  const dead = await shardOf(store, 3);
  await store.wait(store.cluster.move(dead, [3, 4, 5]));
  await store.crash(4, 5);
  const cuts = countSteps(store, 'drain');
  const namesDeadShard = goldenError('scan of a dead shard', 'ERAFT_READ_TIMEOUT', {
    mentions: [dead],
    mask: maskNumbers,
  });
  await assert.rejects(store.wait(scanned(store.text, { timeoutMs: 4_000 })), namesDeadShard);
  assert.equal(cuts(), 0);
  assert.deepEqual(await store.wait(scanned(store.text, { lt: '3' })), ['0', '0']);
});

test('a cross-shard snapshot is unaffected by later splits, moves and expiry, and excludes keys that expired before it', async () => {
  await using store = await threeShards(1918, { nodes: 4 });
  const { text, cluster } = store;
  await store.wait(Promise.all([text.put('3a', 'over', { ttlMs: 20 }), text.put('3b', 'lives', { ttlMs: 900 })]));
  await store.pass(20);
  const rest = await begun(store, at(store, 1));
  const backup = store.sim.node(1).service.backup(() => true);
  const parts = [(await store.wait(backup.next())).value ?? Buffer.of()];
  await store.wait(climb(text));
  await store.wait(cluster.move(await shardOf(store, 3), [1, 2, 4]));
  await store.wait(cluster.split('25'));
  store.sim.run(PIN_TIMEOUT_MS + 5_000);
  assert.deepEqual(await rest(), ['0', '0', 'lives']);
  const entries = entriesOf(Buffer.concat([...parts, await store.wait(buffer(backup))]));
  assert.deepEqual([entries.get('2')?.value, entries.get('3')?.value], ['0', '0']);
  await store.wait(cluster.move(await shardOf(store, 4), [1, 2, 3]));
});

test('a cross-shard snapshot is released when its client closes, or its coordinator or a participating node crashes', async () => {
  await using store = await threeShards(1919);
  const client = await store.connect();
  await begun(store, client.as('utf8', 'utf8'));
  assert.equal(views(store), 3);
  await store.wait(client.close());
  await store.until(() => views(store) === 0, 'all read snapshots to be released', 1_000);
  const rest = await begun(store, at(store, 1));
  await begun(store, at(store, 3));
  await store.crash(3);
  await assert.rejects(rest(), { code: 'ERAFT_SNAPSHOT_LOST' });
  store.sim.run(PIN_TIMEOUT_MS + 1_000);
  assert.equal(views(store, [1, 2]), 0);
});

test('a snapshot of 100 shards counts as one read snapshot, and one client cannot use up the limit', async () => {
  const keys = Array.from({ length: 100 }, (_, i) => String.fromCharCode(0x100 + i));
  const options = { storage: { viewsMax: 4 } };
  await using store = await ShardedStore.open({ seed: 1920, nodes: 3, splits: keys.slice(1).join(''), options });
  await store.wait(Promise.all(keys.map((key) => store.text.put(key, key))));
  const kv = at(store, 1);
  const open = [await begun(store, kv), await begun(store, kv)];
  await assert.rejects(store.wait(scanned(kv, { timeoutMs: 100 })), { code: 'ERAFT_OVERLOADED' });
  assert.deepEqual(await store.wait(scanned(at(store, 1), { reverse: true, lt: keys[50] ?? '', limit: 2 })), [
    keys[49],
    keys[48],
  ]);
  assert.deepEqual(await store.wait(backedUp(store)), keys);
  assert.deepEqual(await store.wait(many(kv, keys)), keys);
  for (const rest of open) assert.deepEqual(await rest(), keys.slice(1));
});
