import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FlapDetector } from '../../../ts/multiraft/peers/flap-detector.js';

/** Returns whether three disconnects are noticed, if node 4 is still no member `afterMs` after its hello. */
function isFlappingNoticed(afterMs: number): boolean {
  const detector = new FlapDetector();
  detector.onHello(4, 'incarnation', /* now */ 0);
  detector.keepOnly([2, 3], afterMs);
  for (let i = 0; i < 3; i++) detector.onDisconnected(4, afterMs);
  return detector.isFlapping(4, afterMs);
}

test('disconnects count for a joining node that connects before it is known as a member', () => {
  assert.equal(isFlappingNoticed(1_000), true);
});

test('a node that is not a member is eventually forgotten', () => {
  assert.equal(isFlappingNoticed(600_000), false);
});
