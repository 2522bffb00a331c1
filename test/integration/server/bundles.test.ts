// Tests that permissions and flow control apply to each frame of a bundle, and that a real client and node use bundles.
import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { MiB } from '../../../ts/base/limits.js';
import { WebSocketClient } from '../../../ts/client/transport/web-socket.js';
import { encodeBundle, splitBundle } from '../../../ts/proto/bundle.js';
import { readRequestId } from '../../../ts/proto/frame.js';
import { FrameInbox } from '../../../ts/server/frame-inbox.js';
import { RequestPool } from '../../../ts/server/pools.js';
import { authNodeTest, createUserWithToken } from '../../support/access-control.js';
import { writeFrame } from './fake-node.js';

const BUNDLE = encodeBundle([1, 2, 3].map((id) => writeFrame(id)));

/** Creates an inbox that is paused by every frame that it delivers. */
function pausingInbox(bytesMax: number, afterPause?: () => void) {
  const memory = new RequestPool(MiB);
  const delivered: number[] = [];
  const inbox = new FrameInbox(bytesMax, memory, (frame) => {
    delivered.push(readRequestId(frame));
    inbox.pause();
    afterPause?.();
  });
  return { inbox, memory, delivered };
}

test('a pause takes effect in the middle of a bundle, whose other frames follow in order', () => {
  const { inbox, memory, delivered } = pausingInbox(MiB);
  const message = Buffer.from(BUNDLE);
  assert.ok(inbox.receive(message, /* isBinary */ true));
  message.fill(0);
  assert.deepEqual(delivered, [1]);
  while (!inbox.resume());
  assert.deepEqual([delivered, memory.used], [[1, 2, 3], 0]);
});

test('each queued frame of a bundle counts against the limit of a paused connection', () => {
  // Two frames are queued. Each counts with `ITEM_OVERHEAD_BYTES`, so only one fits into 500 bytes.
  assert.equal(pausingInbox(500).inbox.receive(BUNDLE, /* isBinary */ true), false);
});

test('a full pool takes a limited number of headers from a paused connection, and then counts its eviction', () => {
  const { inbox, memory } = pausingInbox(MiB);
  memory.adjust(MiB);
  // Frames that do not fit are truncated to their headers, which may exceed the pool's capacity by a quarter.
  while (inbox.receive(BUNDLE, /* isBinary */ true)) assert.ok(memory.used + memory.usedByTruncated < 1.26 * MiB);
  assert.deepEqual([memory.used, memory.evictions], [MiB, 1]);
});

test('the headers of truncated frames take no room from other requests', () => {
  const { inbox, memory } = pausingInbox(8 * MiB);
  inbox.pause();
  assert.ok(inbox.receive(writeFrame(1, MiB), /* isBinary */ true));
  assert.equal(memory.used, 0);
  assert.ok(inbox.receive(writeFrame(2), /* isBinary */ true));
  assert.ok(memory.used > 0, 'discarded bytes do not count against the next frame');
  inbox.close();
  assert.deepEqual([memory.used, memory.usedByTruncated], [0, 0]);
});

test('a connection that closes in the middle of a bundle holds no memory', () => {
  const { inbox, memory, delivered } = pausingInbox(MiB, () => inbox.close());
  inbox.receive(BUNDLE, /* isBinary */ true);
  assert.deepEqual([delivered, memory.used], [[1], 0]);
});

authNodeTest("a client's requests of one turn share a message, and are authorized separately", async (node) => {
  const kv = await node.client(await createUserWithToken(node.store, 'ada', { write: ['a/'] }));
  await kv.put('a/1', 'opens the session');
  const sends = mock.method(WebSocketClient.prototype, 'sendNow');
  using _ = { [Symbol.dispose]: () => sends.mock.restore() };
  await Promise.all([kv.put('a/1', 'x'), assert.rejects(kv.get('b'), { code: 'ERAFT_FORBIDDEN' })]);
  assert.equal(splitBundle(sends.mock.calls[0]?.arguments[0][0] ?? Buffer.of())?.length, 2);
});
