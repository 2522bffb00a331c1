// Continuous backup of a whole cluster. test/sim/kv/backup-schedule.test.ts covers the failures of the target.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Catalog } from '../../../ts/backup/catalog.js';
import { MemoryTarget } from '../../support/memory-target.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

function openCluster(openBackupTarget: () => MemoryTarget, splits = ''): Promise<ShardedHarness> {
  return ShardedHarness.open({ seed: 1, nodes: 3, splits, options: { environment: { openBackupTarget } } });
}

const statusOf = (harness: ShardedHarness) => harness.runUntilDone(harness.cluster.backupStatus());
const enable = (harness: ShardedHarness, target = '/memory') =>
  harness.runUntilDone(harness.cluster.setBackup({ target }));

test('one chain continues through a leader change, a restart and a split, until backup is turned off', async () => {
  const target = new MemoryTarget();
  await using harness = await openCluster(() => target);
  await enable(harness);
  await harness.runFor(6_000);
  await harness.crash(harness.sim.leader());
  await harness.runFor(12_000);
  assert.ok(Number((await statusOf(harness))?.ageMs) < 6_000);
  await harness.crash(1, 2, 3);
  await harness.start(1, 2, 3);
  await harness.runUntilDone(harness.cluster.split('5'));
  await harness.runFor(25_000);
  const status = await statusOf(harness);
  assert.deepEqual([status?.problem, status?.gaps], [undefined, []]);
  assert.ok(Number(status?.ageMs) < 21_000);
  assert.equal((await Catalog.open(target)).chains().length, 1);
  await harness.runUntilDone(harness.cluster.setBackup(null));
  const objectCount = target.objects.size;
  await harness.runFor(21_000);
  assert.deepEqual([await statusOf(harness), target.objects.size], [null, objectCount]);
});

test('an unusable target is refused, and backup stays off', async () => {
  const target = new MemoryTarget();
  await using harness = await openCluster(() => target);
  const refusal = { code: 'ERAFT_BAD_REQUEST', message: /^(?!.*hunter2)/ };
  for (const location of ['relative', 's3://key:hunter2@bucket'])
    await assert.rejects(enable(harness, location), refusal);
  target.isDown = true;
  await assert.rejects(enable(harness), refusal);
  target.isDown = false;
  await Catalog.open(target, { writer: { clusterId: 'other', random: harness.sim.random } });
  await assert.rejects(enable(harness), refusal);
  assert.equal(await statusOf(harness), null);
});

test('the retention can be shortened while the target refuses writes', async () => {
  const target = new MemoryTarget();
  await using harness = await openCluster(() => target);
  await enable(harness);
  target.intercept = (operation) => assert.notEqual(operation, 'put');
  const retentionMs = 86_400_000;
  await harness.runUntilDone(harness.cluster.setBackup({ target: '/memory', retentionMs }));
  assert.equal((await statusOf(harness))?.retentionMs, retentionMs);
  await assert.rejects(enable(harness, '/other'), { code: 'ERAFT_BAD_REQUEST' });
});

test('followers report a directory that is not shared, and do not write to it as leaders', async () => {
  await using harness = await openCluster(() => new MemoryTarget());
  await enable(harness);
  await harness.runFor(3_000);
  const { nodes } = await harness.runUntilDone(harness.client.status());
  assert.equal(nodes.filter(({ backupTargetProblem }) => backupTargetProblem).length, 2);
  await harness.crash(harness.sim.leader());
  await harness.runFor(8_000);
  const status = await statusOf(harness);
  assert.ok(status?.problem);
  assert.deepEqual(status.ranges, []);
});

test('the status names a shard that prevents restore points, until it is back', async () => {
  const target = new MemoryTarget();
  await using harness = await openCluster(() => target, '5');
  const shard = (await harness.fetchShards()).shards[1]?.id ?? 0;
  const follower = (harness.sim.leader() % 3) + 1;
  await harness.runUntilDone(harness.cluster.move(shard, [follower], { force: true }));
  await enable(harness);
  await harness.runFor(2_000);
  await harness.crash(follower);
  await harness.runFor(35_000);
  assert.equal((await statusOf(harness))?.blockedShard, shard);
  await harness.start(follower);
  await harness.runFor(12_000);
  const status = await statusOf(harness);
  assert.deepEqual([status?.blockedShard, status?.problem, status?.gaps], [undefined, undefined, []]);
});
