// The cluster's read lease setting, and the option `readLeaseMs` that gives it its first value.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Logger, SILENT_LOGGER } from '../../../ts/base/logger.js';
import { resolveSettings } from '../../../ts/kv/node-options.js';
import { frameBody } from '../../../ts/proto/frame.js';
import { decodeMembersRequest, encodeMembersRequest } from '../../../ts/proto/members.js';
import { SMALL_LOG } from '../../support/scenarios/shards/small-log.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

async function assertSetting(harness: ShardedHarness, expected: number | null): Promise<void> {
  await harness.runFor(1_000);
  for (const { id } of harness.sim.nodes) {
    const status = await harness.runUntilDone(harness.sim.kvNode(id).service.clusterStatus());
    assert.equal(status.readLeaseMs, expected, `node ${id}`);
  }
}

test('read leases are off until an operator sets a duration, which reaches every node', async () => {
  await using harness = await ShardedHarness.open({ seed: 4801, nodes: 3, splits: '' });
  await assertSetting(harness, null);
  for (const ms of [50, 2_000, null]) {
    await harness.runUntilDone(harness.cluster.setReadLease(ms));
    await assertSetting(harness, ms);
  }
  for (const ms of [0, 49, 2_001, 500.5]) await assert.rejects(harness.cluster.setReadLease(ms), RangeError);
});

for (const nodes of [1, 3])
  test(`in a cluster of ${nodes}, the option gives the first setting, and only warns about a later one`, async () => {
    const warnings: string[] = [];
    const logger: Logger = { ...SILENT_LOGGER, warn: (message) => void warnings.push(message) };
    const warningCount = () => warnings.filter((text) => text.includes('eraft cluster set read-lease-ms 500')).length;
    await using harness = await ShardedHarness.open({
      seed: 4802,
      nodes,
      splits: '',
      options: { readLeaseMs: 500, logger },
    });
    await assertSetting(harness, 500);
    assert.equal(warningCount(), 0);
    await harness.runUntilDone(harness.cluster.setReadLease(null));
    await assertSetting(harness, null);
    assert.equal(warningCount(), nodes);
  });

test('a node learns the setting from a snapshot, and when it joins', async () => {
  await using harness = await ShardedHarness.open({ seed: 4803, nodes: 3, splits: '', options: SMALL_LOG });
  await harness.crash(3);
  await harness.runUntilDone(harness.cluster.setReadLease(500));
  for (let i = 0; i < 100; i++) await harness.runUntilDone(harness.client.put('key', new Uint8Array(4_096)));
  await harness.runFor(2_000);
  await harness.start(3);
  await harness.runUntil(() => harness.sim.kvNode(3).metrics().snapshotsInstalled > 0, 'a snapshot', 10_000);
  await assertSetting(harness, 500);
  await harness.addNode();
  await assertSetting(harness, 500);
});

test('an invalid duration is rejected as an option and in a request', () => {
  for (const ms of [-1, 49, 2_001, 500.5, Number.NaN, '500', null, true] as number[]) {
    assert.throws(() => resolveSettings({ dir: 'unused', readLeaseMs: ms }), { code: 'ERAFT_CONFIG' });
    const body = frameBody(encodeMembersRequest({ type: 'readLease', ms }));
    assert.throws(() => decodeMembersRequest(body), { code: 'ERAFT_BAD_REQUEST' });
  }
});
