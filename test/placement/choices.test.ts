// Placement overrides across a change of the placement controller.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Choices } from '../../ts/cluster/choices.js';
import { MemoryRows } from './rows.js';

test('once a new controller has loaded the overrides, writes by the old controller are rejected', async () => {
  const rows = new MemoryRows();
  const [former, next] = [new Choices(rows), new Choices(rows)];
  await former.load();
  await former.pins.set(2, [1, 2, 3]);
  await next.load();
  await assert.rejects(former.release(2), { code: 'ERAFT_UNAVAILABLE' });
  await assert.rejects(former.setReplicas(5), { code: 'ERAFT_UNAVAILABLE' });
  assert.ok(former.isInDoubt);
  await next.leaders.set(2, 3);
  await former.load();
  assert.deepEqual(
    [former.pins.get(2), former.leaders.get(2), former.replicas, former.isInDoubt],
    [[1, 2, 3], 3, undefined, false],
  );
});
