// Answers that clients have not read: who gets more while there is little room left.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KiB, MiB } from '../../ts/base/limits.js';
import { Unread } from '../../ts/server/unread.js';
import { VirtualClock } from '../support/client/virtual-clock.js';

const nobody = (): void => assert.fail('nobody is cut off at once');

test('who has read everything is not held up by those who read nothing', () => {
  const unread = new Unread(4 * MiB, new VirtualClock());
  assert.equal(unread.roomFor(0), 'any');
  unread.set({}, 3 * MiB, nobody);
  assert.deepEqual([unread.roomFor(0), unread.roomFor(MiB)], ['any', 'none']);
  unread.set({}, 3 * MiB, nobody);
  assert.deepEqual([unread.roomFor(0), unread.roomFor(64 * KiB)], ['small', 'none']);
  for (let n = 0; n < 64; n += 1) unread.set({}, KiB, nobody);
  assert.equal(unread.roomFor(0), 'none', 'many connections that take a little each are bounded, too');
});
