// Resources that all shards of a node share, whether active or quiesced: the disk, the catch-up rate limit and the
// metrics.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KiB, MiB } from '../../../ts/base/limits.js';
import { KEYS, ShardedStore } from '../../support/simulated/sharded-store.js';
import { fillDisk } from '../../support/simulated/simulation.js';

for (const [full, lost] of [
  [[1, 2, 3], []],
  [[2, 3], []],
  [[3], [2]],
] as const) {
  test(`idle shards accept writes again after space is freed on the full disks of nodes ${full}`, async () => {
    await using store = await ShardedStore.open({ seed: 2, nodes: 3, splits: '35' });
    for (const key of '047') await store.wait(store.client.put(key, 'before'));
    const makeRoom = full.map((id) => fillDisk(store.sim, id));
    await store.pass(6_000);
    for (const each of makeRoom) each();
    await store.pass(5_000);
    assert.equal(store.sim.process(1).host?.quiescentCount, 3);
    await store.crash(...lost);
    for (const key of '047') await store.wait(store.client.put(key, 'after', { timeoutMs: 5_000 }));
  });
}

test('when a restarted node catches up, all shards of a leader node share one rate limit', async () => {
  const limits = { catchUpBytesPerSecondMax: 256 * KiB, appendBytesMax: 128 * KiB };
  await using store = await ShardedStore.open({ seed: 4801, nodes: 3, splits: '123456789', options: { limits } });
  const logOf = (id: number): number =>
    store.sim.process(id).host?.groups.reduce((sum, { raft }) => sum + raft.logBytes, 0) ?? 0;
  await store.crash(3);
  for (let i = 0; i < 40; i++)
    for (const key of KEYS) await store.wait(store.client.put(key, new Uint8Array(10 * KiB)));
  assert.ok(store.sim.node(1).metrics().committedEntries > 400, 'metrics must count the entries of all shards');
  await store.pass(3_000);
  await store.start(3);
  await store.pass(2_000);
  assert.ok(logOf(3) < 1.5 * MiB, `${logOf(3)} bytes from two leaders in two seconds`);
  await store.until(() => logOf(3) >= logOf(1), 'node 3 to catch up', 20_000);
});

test('the snapshot of an idle shard is deleted after it has been unused for a minute', async () => {
  await using store = await ShardedStore.open({ seed: 4802, nodes: 3, splits: '5' });
  const { host } = store.sim.process(1);
  assert.ok(host);
  await store.wait(host.compact());
  await store.pass(30_000);
  assert.notEqual(host.snapshotsOf(2)?.latest, null);
  await store.until(() => host.snapshotsOf(2)?.latest === null, 'the snapshot to be deleted', 40_000);
});

test('a call that fails validation does not make the client treat a healthy shard as unresponsive', async () => {
  await using store = await ShardedStore.open({ seed: 4803, nodes: 3, splits: '5' });
  const client = await store.connect({ queueCommandsMax: 100 });
  await store.wait(client.put('7', 'the map'));
  await assert.rejects(client.put('7', new Uint8Array(2 * MiB)), { code: 'ERAFT_VALUE_TOO_LARGE' });
  await store.pass(1_000);
  await store.wait(Promise.all(Array.from({ length: 90 }, () => client.put('7', 'x'))));
});
