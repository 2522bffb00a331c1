// Placement overrides are an operator's choices, such as the nodes or the leader of a shard. The placement controller,
// which moves to another node on a leader change, persists them. An old controller must not overwrite the new one's.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PlacementOverrides } from '../../../ts/placement/overrides.js';
import { MemorySystemKeys } from './memory-system-keys.js';

test('once a new controller has loaded the overrides, writes by the old controller are rejected', async () => {
  const systemKeys = new MemorySystemKeys();
  const [oldController, newController] = [new PlacementOverrides(systemKeys), new PlacementOverrides(systemKeys)];
  await oldController.load();
  await oldController.pinnedNodes.set(2, [1, 2, 3]);
  await newController.load();
  await assert.rejects(oldController.clearShard(2), { code: 'ERAFT_UNAVAILABLE' });
  await assert.rejects(oldController.setReplicationFactor(5), { code: 'ERAFT_UNAVAILABLE' });
  assert.ok(oldController.needsReload);
  await newController.preferredLeaders.set(2, 3);
  await oldController.load();
  assert.deepEqual(
    [
      oldController.pinnedNodes.get(2),
      oldController.preferredLeaders.get(2),
      oldController.replicationFactor,
      oldController.needsReload,
    ],
    [[1, 2, 3], 3, undefined, false],
  );
});
