// Placement overrides across a change of the placement controller.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PlacementOverrides } from '../../ts/cluster/choices.js';
import { MemoryRows } from './rows.js';

test('once a new controller has loaded the overrides, writes by the old controller are rejected', async () => {
  const rows = new MemoryRows();
  const [former, next] = [new PlacementOverrides(rows), new PlacementOverrides(rows)];
  await former.load();
  await former.pinnedNodes.set(2, [1, 2, 3]);
  await next.load();
  await assert.rejects(former.clearShard(2), { code: 'ERAFT_UNAVAILABLE' });
  await assert.rejects(former.setReplicationFactor(5), { code: 'ERAFT_UNAVAILABLE' });
  assert.ok(former.needsReload);
  await next.preferredLeaders.set(2, 3);
  await former.load();
  assert.deepEqual(
    [former.pinnedNodes.get(2), former.preferredLeaders.get(2), former.replicationFactor, former.needsReload],
    [[1, 2, 3], 3, undefined, false],
  );
});
