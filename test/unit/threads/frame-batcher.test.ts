import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KiB } from '../../../ts/base/limits.js';
import { FrameBatcher, type FrameMessage, forEachFrame } from '../../../ts/threads/frame-batcher.js';

function createBatcher() {
  const messages: FrameMessage[] = [];
  const deferred: (() => void)[] = [];
  const batcher = new FrameBatcher(
    (message) => messages.push(structuredClone(message)),
    (flush) => deferred.push(flush),
  );
  return { batcher, messages, deferred };
}

test('frames of any size and content arrive unchanged, and stay valid after later messages', () => {
  const { batcher, messages } = createBatcher();
  const sent = [0, 1, 256, 4 * KiB - 8, 4 * KiB - 7, 64 * KiB].map((length, id) => ({
    id,
    frame: Uint8Array.from({ length }, (_, i) => i + id),
  }));
  for (const { id, frame } of sent) {
    batcher.send(id, frame);
    batcher.flush();
  }
  const received: unknown[] = [];
  for (const message of messages) forEachFrame(message, (id, frame) => received.push({ id, frame }));
  assert.deepEqual(received, sent);
});

test('corked frames share one message, which is posted without being deferred', () => {
  const { batcher, messages, deferred } = createBatcher();
  batcher.cork(() => {
    for (const id of [1, 2]) batcher.send(id, Uint8Array.of(id));
  });
  assert.deepEqual([messages.length, deferred.length], [1, 0]);
  batcher.send(/* connectionId */ 3, Uint8Array.of(3));
  assert.deepEqual([messages.length, deferred.length], [1, 1]);
});
