// Tests the send window, the client's congestion control for writes. It limits the bytes in flight, and shrinks when
// the cluster is slow or rejects requests.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LIMITS, MiB } from '../../../ts/base/limits.js';
import { INFLIGHT_BYTES_MAX, SendWindow } from '../../../ts/client/flow-control.js';
import { createFixture, TEST_LIMITS, track } from './fake-transport.js';

const WRITES = 30;

/**
 * Writes large values to a cluster that responds in order and takes `msPerWrite` for each. Returns the largest number
 * of batches (write requests) in flight. The values are so large that each batch holds about 1 MiB.
 */
async function peakBatchesInFlight(msPerWrite: number): Promise<number> {
  const { kv, transport, clock } = createFixture({ timeoutMs: 600_000, queueBytesMax: 2 * WRITES * MiB });
  // Connect, with a limit on the number of batches that is too high to matter.
  transport.up({ ...TEST_LIMITS, inflightBatchesMax: LIMITS.sessionWindow });
  // The first write registers the client's session. `track` exposes a promise's state.
  const sessionPut = track(kv.put('session', ''));
  await clock.runUntilIdle();
  assert.equal(sessionPut.state, 'fulfilled');
  transport.sent.length = 0;
  // From now on, a request gets no response until `respondAsync`.
  transport.actionFor = () => 'hold';
  const puts = Array.from({ length: WRITES }, (_, i) => track(kv.put(`k${i}`, new Uint8Array(MiB - 1))));
  await clock.runUntilIdle();
  let peak = 0;
  for (let completed = 0; completed < WRITES; completed++) {
    peak = Math.max(peak, transport.sent.length - completed);
    await clock.advance(msPerWrite);
    transport.respondAsync(transport.sent[completed] as Buffer);
    await clock.runUntilIdle();
  }
  assert.ok(puts.every(({ state }) => state === 'fulfilled'));
  assert.equal(transport.sent.length, WRITES, 'no batch may be sent twice');
  return peak;
}

test('when the cluster is slow, large writes queue in the client instead of on the server', async () => {
  const fast = await peakBatchesInFlight(1);
  assert.ok(fast >= 8, `only ${fast} batches were in flight to a fast cluster`);
  const slow = await peakBatchesInFlight(200);
  assert.ok(slow <= 5, `${slow} batches were in flight to a cluster that takes 200 ms per write`);
  const stalled = await peakBatchesInFlight(2_000);
  assert.ok(stalled <= 3, `${stalled} batches were in flight to a cluster that takes 2 s per write`);
});

test('the send window never exceeds 16 MiB, even for a fast cluster', () => {
  const window = new SendWindow();
  // `canSend` takes the bytes already in flight.
  assert.ok(window.canSend(0) && !window.canSend(INFLIGHT_BYTES_MAX));
  // Fast responses grow the window. The arguments are the request's size, its send time and the response time.
  for (let now = 0; now < 1_000; now++) window.onResponse(MiB, now, now + 1);
  assert.ok(window.canSend(INFLIGHT_BYTES_MAX - 1) && !window.canSend(INFLIGHT_BYTES_MAX));
});

test('simultaneous rejections shrink the window only once, and one batch is always allowed', () => {
  const window = new SendWindow();
  // 100 requests, all sent at time 0, are rejected at time 10. That halves the initial window of 2 MiB once.
  for (let n = 0; n < 100; n++) window.onCongestion(0, 10);
  assert.ok(window.canSend(MiB - 1) && !window.canSend(MiB));
  // Each of these requests was sent after the previous rejection, so the window shrinks to its minimum.
  for (let now = 10; now < 100; now++) window.onCongestion(now + 1, now + 1);
  assert.ok(window.canSend(0));
});
