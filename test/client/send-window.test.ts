// Tests how the send window limits the bytes in flight to fast and slow clusters.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LIMITS, MiB } from '../../ts/base/limits.js';
import { INFLIGHT_BYTES_MAX, SendWindow } from '../../ts/client/writes/send-window.js';
import { bench, TEST_LIMITS, watch } from './fake-link.js';

const WRITES = 30;

/**
 * Writes large values to a cluster that responds in order and takes `msPerWrite` for each. Returns the largest number
 * of batches in flight.
 */
async function putMany(eachMs: number): Promise<number> {
  const { kv, link, clock } = bench({ timeoutMs: 600_000, queueBytesMax: 2 * WRITES * MiB });
  link.up({ ...TEST_LIMITS, inflightBatchesMax: LIMITS.sessionWindow });
  const first = watch(kv.put('session', ''));
  await clock.settle();
  assert.equal(first.state, 'fulfilled');
  link.sent.length = 0;
  link.fate = () => 'hold';
  const puts = Array.from({ length: WRITES }, (_, i) => watch(kv.put(`k${i}`, new Uint8Array(MiB - 1))));
  await clock.settle();
  let most = 0;
  for (let answered = 0; answered < WRITES; answered++) {
    most = Math.max(most, link.sent.length - answered);
    await clock.pass(eachMs);
    link.answerSoon(link.sent[answered] as Buffer);
    await clock.settle();
  }
  assert.ok(puts.every(({ state }) => state === 'fulfilled'));
  assert.equal(link.sent.length, WRITES, 'no batch may be sent twice');
  return most;
}

test('when the cluster is slow, large writes queue in the client instead of on the server', async () => {
  const quick = await putMany(1);
  assert.ok(quick >= 8, `only ${quick} batches were in flight to a fast cluster`);
  const slow = await putMany(200);
  assert.ok(slow <= 5, `${slow} batches were in flight to a cluster that takes 200 ms per write`);
  const stalled = await putMany(2_000);
  assert.ok(stalled <= 3, `${stalled} batches were in flight to a cluster that takes 2 s per write`);
});

test('the send window never exceeds 16 MiB, even for a fast cluster', () => {
  const window = new SendWindow();
  assert.ok(window.canSend(0) && !window.canSend(INFLIGHT_BYTES_MAX));
  for (let now = 0; now < 1_000; now++) window.onResponse(MiB, now, now + 1);
  assert.ok(window.canSend(INFLIGHT_BYTES_MAX - 1) && !window.canSend(INFLIGHT_BYTES_MAX));
});

test('simultaneous rejections shrink the window only once, and one batch is always allowed', () => {
  const window = new SendWindow();
  for (let n = 0; n < 100; n++) window.onCongestion(0, 10);
  assert.ok(window.canSend(MiB - 1) && !window.canSend(MiB));
  for (let now = 10; now < 100; now++) window.onCongestion(now + 1, now + 1);
  assert.ok(window.canSend(0));
});
