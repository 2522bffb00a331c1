// Helpers for tests that check how a call fails. The outcome of a failed write is `not-applied` if it certainly had no
// effect, and otherwise `unknown`.
import assert from 'node:assert/strict';
import { EraftError } from '../../../ts/base/errors.js';
import { createFixture, type Fixture, type Tracked } from './fake-transport.js';

/**
 * Creates a client that has already registered its session (which deduplicates retried writes), so that the next frame
 * carries the test's first write.
 */
export async function fixtureWithSession(): Promise<Fixture> {
  const fixture = createFixture();
  void fixture.kv.put('first', '');
  await fixture.clock.runUntilIdle();
  fixture.transport.sent.length = 0;
  fixture.model.applied.length = 0;
  return fixture;
}

/** Returns `[code, outcome, retryable]` of a rejected call. */
export function errorSummary(call: Tracked<unknown>): unknown[] {
  assert.ok(EraftError.is(call.error), `${call.state} ${String(call.error)}`);
  return [call.error.code, call.error.outcome, call.error.retryable];
}
