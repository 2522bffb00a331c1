// Clients choose the request ids by which their watches are found.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PendingRequest } from '../../../ts/kv/pending-request.js';
import { CancellableWatches } from '../../../ts/kv/watch/cancellable-watches.js';
import { FRAME } from '../../../ts/proto/frame.js';
import { REJECTOR } from '../../support/rejector.js';

const WATCH_COUNT = 16_384;

/** Returns the integer that has the given unseeded hash in V8, by undoing each step of that hash. */
function integerWithHash(hash: number): number {
  const unshift = (value: number, bits: number): number => (value === 0 ? 0 : value ^ unshift(value >>> bits, bits));
  // The hash multiplies by 32,767, 5 and 2,057. The constants below are their inverses modulo 2^32, in reverse order.
  const middle = unshift(Math.imul(unshift(hash, 16), 0xc8de_0639), 4);
  return Math.imul(unshift(Math.imul(middle, 0xcccc_cccd), 12) + 1, 0xbfff_7fff) >>> 0;
}

function cpuMicrosToAdd(ids: readonly number[]): number {
  const [watches, requester] = [new CancellableWatches(), { alive: true, reply: () => undefined }];
  const start = process.cpuUsage();
  for (const id of ids)
    watches.add(new PendingRequest(REJECTOR, requester, FRAME.watch, /* group */ 1, id, /* deadline */ 0));
  const { user, system } = process.cpuUsage(start);
  return user + system;
}

test('request ids that collide in a Map do not slow down the tracking of watches', () => {
  const candidates = Array.from({ length: 4 * WATCH_COUNT }, (_, i) => integerWithHash(i * WATCH_COUNT));
  const colliding = candidates.filter((id) => id < 2 ** 31).slice(0, WATCH_COUNT);
  const [ordinary, chosen] = [cpuMicrosToAdd(colliding.map((_, i) => i)), cpuMicrosToAdd(colliding)];
  assert.ok(chosen < 10 * ordinary, `${chosen} µs instead of ${ordinary} µs`);
});
