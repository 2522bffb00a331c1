// Packing frames into bundles, and splitting them again.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BUNDLE_BYTES_MAX, bundleFrames, encodeBundle, splitBundle } from '../../../ts/proto/bundle.js';
import { encodeFrame, FRAME, readRequestId } from '../../../ts/proto/frame.js';

const frameOf = (bodyBytes: number, id = 1): Uint8Array =>
  encodeFrame(FRAME.write, /* group */ id, id, /* deadlineMs */ 0, new Uint8Array(bodyBytes).fill(id));

test('consecutive small frames share a message, and a large or lone frame keeps its own', () => {
  const messages = bundleFrames([0, 7, 5_000, 1, 5_000, 2, 3].map(frameOf));
  const ids = messages.map((message) => splitBundle(message)?.map(readRequestId) ?? readRequestId(message));
  assert.deepEqual(ids, [[0, 1], 2, 3, 4, [5, 6]]);
});

test('frames that exceed one bundle arrive unchanged and in order', () => {
  const frames = Array.from({ length: 600 }, (_, i) => frameOf(i, i));
  const messages = bundleFrames(frames);
  assert.equal(messages.length, 3);
  assert.deepEqual(messages.flatMap(splitBundle), frames);
});

test('a malformed bundle yields none of its frames', () => {
  const valid = encodeBundle([frameOf(1), frameOf(2)]);
  const malformed = {
    empty: encodeBundle([]),
    truncated: valid.subarray(0, -1),
    trailingByte: Buffer.concat([valid, Buffer.of(0)]),
    shortFrame: encodeBundle([frameOf(1), new Uint8Array(15)]),
    nested: encodeBundle([frameOf(1), valid]),
    oversized: encodeBundle([frameOf(BUNDLE_BYTES_MAX)]),
  };
  for (const [name, bundle] of Object.entries(malformed)) assert.equal(splitBundle(bundle), undefined, name);
});
