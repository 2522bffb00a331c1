// Tests which clients may receive more responses when unread responses approach the memory limit.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KiB, MiB } from '../../ts/base/limits.js';
import { ResponseMemory } from '../../ts/server/unread.js';
import { VirtualClock } from '../support/client/virtual-clock.js';

const nobody = (): void => assert.fail('no client should be disconnected immediately');

test('a client with no unread responses keeps send capacity when other clients stop reading', () => {
  const unread = new ResponseMemory(4 * MiB, new VirtualClock());
  assert.equal(unread.sendCapacityFor(0), 'any');
  unread.set({}, 3 * MiB, nobody);
  assert.deepEqual([unread.sendCapacityFor(0), unread.sendCapacityFor(MiB)], ['any', 'none']);
  unread.set({}, 3 * MiB, nobody);
  assert.deepEqual([unread.sendCapacityFor(0), unread.sendCapacityFor(64 * KiB)], ['small', 'none']);
  for (let n = 0; n < 64; n += 1) unread.set({}, KiB, nobody);
  assert.equal(unread.sendCapacityFor(0), 'none', 'many connections with few unread bytes each must also be limited');
});
