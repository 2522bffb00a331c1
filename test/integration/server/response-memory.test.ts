// Tests `ResponseMemory`, which limits the total size of responses that clients have not read yet. A connection's send
// capacity is the size of response that it may receive now: 'any', 'small' or 'none'. `sendCapacityFor` takes the
// unread bytes of that connection, and each `{}` stands for another connection.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KiB, MiB } from '../../../ts/base/limits.js';
import { ResponseMemory } from '../../../ts/server/flow-control.js';
import { VirtualClock } from '../../support/client/virtual-clock.js';

const failOnDisconnect = (): void => assert.fail('no client should be disconnected immediately');

test('a client with no unread responses keeps send capacity when other clients stop reading', () => {
  const memory = new ResponseMemory(4 * MiB, new VirtualClock());
  assert.equal(memory.sendCapacityFor(0), 'any');
  memory.setUnreadBytes({}, 3 * MiB, failOnDisconnect);
  assert.deepEqual([memory.sendCapacityFor(0), memory.sendCapacityFor(MiB)], ['any', 'none']);
  memory.setUnreadBytes({}, 3 * MiB, failOnDisconnect);
  assert.deepEqual([memory.sendCapacityFor(0), memory.sendCapacityFor(64 * KiB)], ['small', 'none']);
  for (let n = 0; n < 64; n += 1) memory.setUnreadBytes({}, KiB, failOnDisconnect);
  assert.equal(memory.sendCapacityFor(0), 'none', 'many connections with few unread bytes each must also be limited');
});
