// TermGuard rejects messages with an implausibly high term. It allows a jump of 2^32 terms, plus one per elapsed
// millisecond.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TermGuard } from '../../../ts/multiraft/peers/term-guard.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';

test('a term jump explained by weeks of elections is accepted, but one that could exhaust the term range is rejected', () => {
  const time = new VirtualTime();
  let currentTerm = 7;
  const guard = new TermGuard(new ProcessClock(time), () => currentTerm);
  assert.ok(guard.isPlausible(3));
  const sixWeeksOfTerms = 6 * 7 * 24 * 3_600 * 1_000; // One election per millisecond.
  assert.ok(guard.isPlausible(currentTerm + sixWeeksOfTerms));
  assert.ok(!guard.isPlausible(Number.MAX_SAFE_INTEGER));
  assert.ok(!guard.isPlausible(currentTerm + 2 ** 33));
  // Once the allowance is used up, it refills by one term per millisecond.
  currentTerm += 2 ** 32;
  assert.ok(!guard.isPlausible(currentTerm + 1));
  time.runTo(time.now() + 1_000);
  assert.ok(guard.isPlausible(currentTerm + 1_000));
  assert.ok(!guard.isPlausible(currentTerm + 1_001));
});
