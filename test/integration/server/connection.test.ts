// Tests the life cycle of a client's WebSocket connection: handshake, limits, backpressure and shutdown. The server
// runs on both HTTP backends, `uws` and `ws`, in front of a `FakeNode`. In the handshake, the client sends a hello
// frame, and the server responds with a welcome frame and a leader frame.
//
// The tests use these WebSocket close codes (RFC 6455): 1001 going away, 1002 protocol error, 1003 unsupported data,
// 1006 closed without a close frame, 1008 policy violation, 1009 message too big.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { KiB, LIMITS, MiB } from '../../../ts/base/limits.js';
import { encodeBundle, splitBundle } from '../../../ts/proto/bundle.js';
import { decodeError, decodeLeader, decodeWelcome, encodeHello, FEATURE } from '../../../ts/proto/connection-frames.js';
import { encodeFrame, FRAME, frameBody, readFrameHeader } from '../../../ts/proto/frame.js';
import { ITEM_OVERHEAD_BYTES } from '../../../ts/server/frame-inbox.js';
import type { ServerLimits } from '../../../ts/server/limits.js';
import { Server } from '../../../ts/server/server.js';
import { TEST_TIMEOUT_MS } from '../../support/directories.js';
import { goldenFile } from '../../support/golden.js';
import { connectRaw, HTTP_BACKENDS, http, TestWebSocket } from '../../support/http.js';
import { CLUSTER_ID, FakeNode, HELLO, writeFrame } from './fake-node.js';

const assertGolden = goldenFile(import.meta.url);

/**
 * Reads an error frame, and returns its code and request id. The id is 0 if the error concerns the whole connection.
 */
async function nextError(client: TestWebSocket): Promise<[string, number]> {
  const frame = await client.next();
  const header = readFrameHeader(frame);
  assert.equal(header.kind, FRAME.error);
  return [decodeError(frameBody(frame)).code, header.request];
}

/** Reads the response to a write, and returns its request id. */
async function nextResponseId(client: TestWebSocket): Promise<number> {
  const header = readFrameHeader(await client.next());
  assert.equal(header.kind, FRAME.writeReply);
  return header.request;
}

for (const backend of HTTP_BACKENDS) {
  describe(`client connection on ${backend}`, { timeout: TEST_TIMEOUT_MS }, () => {
    const withServer = async (
      limits: Partial<ServerLimits>,
      body: (server: Server, node: FakeNode) => Promise<void>,
    ): Promise<void> => {
      const node = new FakeNode();
      const server = await Server.listen({ server: backend, listenerThreads: 0, limits: { drainMs: 50, ...limits } });
      try {
        server.serve(node);
        await body(server, node);
      } finally {
        await server.close();
      }
    };

    const connectWithHandshake = async (server: Server): Promise<TestWebSocket> => {
      const client = await TestWebSocket.open(server.port);
      client.send(encodeHello(HELLO));
      assert.equal(readFrameHeader(await client.next()).kind, FRAME.welcome);
      assert.equal(readFrameHeader(await client.next()).kind, FRAME.leader);
      return client;
    };

    test('each frame of a bundle counts against the limit on frames in flight', async () => {
      await withServer({ framesInFlightMax: 2 }, async (server, node) => {
        const client = await connectWithHandshake(server);
        client.send(encodeBundle([1, 2, 3].map((id) => writeFrame(id))));
        assert.deepEqual(await nextError(client), ['ERAFT_OVERLOADED', 3]);
        assert.equal(node.pending.length, 2);
      });
    });

    test('a malformed bundle closes the connection before any of its frames is served', async () => {
      await withServer({}, async (server, node) => {
        const client = await connectWithHandshake(server);
        client.send(encodeBundle([writeFrame(1), writeFrame(2)]).subarray(0, -1));
        assert.deepEqual(await nextError(client), ['ERAFT_BAD_REQUEST', 0]);
        assert.deepEqual([(await client.closed()).code, node.pending.length], [1002, 0]);
      });
    });

    test('a client that asks for bundles receives the responses of one turn as one message', async () => {
      await withServer({}, async (server, node) => {
        const client = await TestWebSocket.open(server.port);
        client.send(encodeHello({ ...HELLO, features: FEATURE.bundles }));
        assert.deepEqual([(await client.next())[0], (await client.next())[0]], [FRAME.welcome, FRAME.leader]);
        for (const id of [1, 2, 3]) client.send(writeFrame(id));
        await node.waitForPending(3);
        for (const { respond } of node.pending) respond();
        assert.deepEqual(
          splitBundle(await client.next())?.map((frame) => readFrameHeader(frame).request),
          [1, 2, 3],
        );
      });
    });

    test('a hello is answered with a welcome and the leader, and each leader change is pushed to the client', async () => {
      await withServer({}, async (server, node) => {
        const client = await TestWebSocket.open(server.port);
        client.send(encodeHello({ ...HELLO, cluster: undefined }));
        assert.equal(decodeWelcome(frameBody(await client.next())).cluster, CLUSTER_ID);
        assert.deepEqual(decodeLeader(frameBody(await client.next())), {
          target: node.leader,
          removed: false,
          endpoints: node.endpoints,
        });
        node.setLeader({ id: 2, address: 'other:1' });
        const frame = await client.next();
        assert.deepEqual([readFrameHeader(frame).kind, readFrameHeader(frame).request], [FRAME.leader, 0]);
        assert.deepEqual(decodeLeader(frameBody(frame)), {
          target: { id: 2, address: 'other:1' },
          endpoints: node.endpoints,
          removed: false,
        });
        client.ws.close();
        await client.closed();
      });
    });

    test('a burst of small frames is processed over several turns', async () => {
      await withServer({ framesInFlightMax: 100 }, async (server, node) => {
        const client = await connectWithHandshake(server);
        let framesThisTurn = 0;
        let maxFramesPerTurn = 0;
        node.autoRespond = () => {
          if (framesThisTurn === 0) setImmediate(() => (framesThisTurn = 0));
          framesThisTurn += 1;
          maxFramesPerTurn = Math.max(maxFramesPerTurn, framesThisTurn);
          return 0;
        };
        for (let request = 1; request <= 2_000; request += 1) client.send(writeFrame(request));
        for (let request = 1; request <= 2_000; request += 1) assert.equal(await nextResponseId(client), request);
        // `framesInFlightMax` also limits the frames per turn. Allow twice as many, because the turns that this test
        // counts are not aligned with the server's.
        assert.ok(maxFramesPerTurn <= 200, `${maxFramesPerTurn} frames were processed in one turn`);
        client.ws.close();
        await client.closed();
      });
    });

    test('a hello with an unsupported version or another cluster id gets an error, and the connection is closed', async () => {
      await withServer({}, async (server) => {
        for (const [hello, code] of [
          [{ ...HELLO, versionMin: 3, versionMax: 9 }, 'ERAFT_VERSION'],
          [{ ...HELLO, cluster: 'f'.repeat(32) }, 'ERAFT_WRONG_CLUSTER'],
        ] as const) {
          const client = await TestWebSocket.open(server.port);
          client.send(encodeHello(hello));
          assert.deepEqual(await nextError(client), [code, 0]);
          assert.equal((await client.closed()).code, 1008);
        }
      });
    });

    test('a request before hello, a second hello, or a text or malformed frame closes the connection', async () => {
      await withServer({}, async (server, node) => {
        const early = await TestWebSocket.open(server.port);
        early.send(writeFrame(1));
        assert.deepEqual(await nextError(early), ['ERAFT_BAD_REQUEST', 0]);
        assert.equal((await early.closed()).code, 1002);
        const invalidFrames: readonly (readonly [Uint8Array | string, number])[] = [
          [encodeHello(HELLO), 1002],
          // One byte shorter than a frame header.
          [new Uint8Array(15), 1002],
          // Request id 0 is reserved.
          [writeFrame(0), 1002],
          ['text', 1003],
        ];
        for (const [frame, code] of invalidFrames) {
          const client = await connectWithHandshake(server);
          client.send(frame);
          if (typeof frame !== 'string') assert.deepEqual(await nextError(client), ['ERAFT_BAD_REQUEST', 0]);
          assert.equal((await client.closed()).code, code);
        }
        assert.equal(node.pending.length, 0);
      });
    });

    test('an unknown frame kind gets an error, and the connection stays usable', async () => {
      await withServer({}, async (server, node) => {
        node.autoRespond = () => 0;
        const client = await connectWithHandshake(server);
        // Kind 77 does not exist. The group id is 1 and the request id is 5.
        client.send(encodeFrame(77, 1, 5, 0, new Uint8Array(3)));
        assert.deepEqual(await nextError(client), ['ERAFT_BAD_REQUEST', 5]);
        client.send(writeFrame(6));
        assert.equal(await nextResponseId(client), 6);
        client.ws.terminate();
      });
    });

    test('a connection that sends no hello is closed after the handshake timeout', async () => {
      await withServer({ handshakeMs: 20 }, async (server) => {
        const client = await TestWebSocket.open(server.port);
        assert.deepEqual(await nextError(client), ['ERAFT_BAD_REQUEST', 0]);
        assert.equal((await client.closed()).code, 1008);
      });
    });

    test('requests that complete out of order get one response each, in completion order', async () => {
      await withServer({}, async (server, node) => {
        const client = await connectWithHandshake(server);
        for (let n = 1; n <= 50; n += 1) client.send(writeFrame(n));
        await node.waitForPending(50);
        for (const frame of [...node.pending].reverse()) frame.respond();
        for (let n = 50; n >= 1; n -= 1) assert.equal(await nextResponseId(client), n);
        await waitForMetric(server, 'eraft_client_frames_in_flight', 0);
        client.ws.terminate();
      });
    });

    test('reusing the id of a request in flight closes the connection', async () => {
      await withServer({}, async (server, node) => {
        const client = await connectWithHandshake(server);
        client.send(writeFrame(9));
        client.send(writeFrame(9));
        assert.deepEqual(await nextError(client), ['ERAFT_BAD_REQUEST', 0]);
        await client.closed();
        assert.equal(node.pending[0]?.requester.alive, false);
        node.pending[0]?.respond(); // A response on a closed connection must be harmless.
      });
    });

    test('a request over the in-flight frame or byte limit is rejected with ERAFT_OVERLOADED', async () => {
      await withServer({ framesInFlightMax: 2 }, async (server, node) => {
        const client = await connectWithHandshake(server);
        for (const n of [1, 2, 3]) client.send(writeFrame(n));
        assert.deepEqual(await nextError(client), ['ERAFT_OVERLOADED', 3]);
        node.pending[0]?.respond();
        assert.equal(await nextResponseId(client), 1);
        client.send(writeFrame(3));
        await node.waitForPending(3);
        client.ws.terminate();
      });
      const limits = {
        bytesInFlightTotalMax: LIMITS.redisFrameBytesMax + ITEM_OVERHEAD_BYTES + 100,
      };
      await withServer(limits, async (server, node) => {
        const first = await connectWithHandshake(server);
        const other = await connectWithHandshake(server);
        // The largest possible frame: its header takes 16 bytes. With the fixed overhead that the server counts per
        // request, it leaves 100 bytes of the limit that all connections share.
        first.send(writeFrame(1, LIMITS.redisFrameBytesMax - 16));
        await node.waitForPending(1);
        other.send(writeFrame(1, 200));
        assert.deepEqual(await nextError(other), ['ERAFT_OVERLOADED', 1]);
        first.ws.terminate();
        await first.closed();
        await waitForMetric(server, 'eraft_client_frames_in_flight', 0);
        other.send(writeFrame(2, 200));
        await node.waitForPending(2);
        other.ws.terminate();
      });
    });

    test('a connection gets 503 before the server has a node, and when the connection limit is reached', async () => {
      const server = await Server.listen({ server: backend, listenerThreads: 0, limits: { connectionsMax: 1 } });
      assert.equal(await TestWebSocket.rejectedUpgradeStatus(server.port), 503);
      assert.equal((await http(server.port, '/health')).status, 200);
      assert.equal((await http(server.port, '/ready')).status, 503);
      server.serve(new FakeNode());
      await connectWithHandshake(server);
      assert.equal(await TestWebSocket.rejectedUpgradeStatus(server.port), 503);
      await server.close();
      await server.close();
    });

    test('a request with a foreign Origin or Host header gets 403', async () => {
      await withServer({}, async (server) => {
        assert.equal(
          await TestWebSocket.rejectedUpgradeStatus(server.port, '/v1/ws', { Origin: 'http://evil.example' }),
          403,
        );
        assert.equal(
          await TestWebSocket.rejectedUpgradeStatus(server.port, '/v1/ws', { Host: 'rebound.example' }),
          403,
        );
        assert.equal((await http(server.port, '/v1/kv/a', { headers: { Origin: 'null' } })).status, 403);
      });
    });

    test('an oversized frame closes only its own connection', async () => {
      await withServer({}, async (server, node) => {
        node.autoRespond = () => 0;
        const oversized = await connectWithHandshake(server);
        const other = await connectWithHandshake(server);
        oversized.send(new Uint8Array(LIMITS.redisFrameBytesMax + 1));
        assert.equal((await oversized.closed()).code, backend === 'ws' ? 1009 : 1006);
        other.send(writeFrame(1));
        assert.equal(await nextResponseId(other), 1);
        other.ws.terminate();
      });
    });

    test('a slow reader is paused, and receives every response once it resumes', async () => {
      const limits = { pauseBytes: 256 * KiB, pausedBytesMax: LIMITS.redisFrameBytesMax };
      await withServer(limits, async (server, node) => {
        // Unread responses over `pauseBytes` pause the connection. The 48 MiB of responses stay below
        // `bufferedBytesMax` (64 MiB), which would close it. `pausedBytesMax` limits only the queued requests.
        node.autoRespond = () => MiB;
        const client = await connectWithHandshake(server);
        client.ws.pause();
        for (let n = 1; n <= 48; n += 1) client.send(writeFrame(n));
        await waitUntilPaused(server);
        client.ws.resume();
        for (let n = 1; n <= 48; n += 1) assert.equal(await nextResponseId(client), n);
        client.ws.terminate();
      });
    });

    test('a client that never reads is paused, then disconnected', async () => {
      const limits = { pauseBytes: 256 * KiB, slowReaderMs: 20 };
      await withServer(limits, async (server, node) => {
        node.autoRespond = () => MiB;
        const client = await connectWithHandshake(server);
        client.ws.pause();
        for (let n = 1; n <= 64; n += 1) client.send(writeFrame(n));
        await waitForMetric(server, 'eraft_connections_closed_slow_total', 1);
        await waitForMetric(server, 'eraft_connections', 0);
        client.ws.terminate();
      });
    });

    // Only uWebSockets.js needs this limit. The ws backend stops reading from the socket, so TCP flow control blocks
    // the sender.
    if (backend === 'uws') {
      test('a paused client that keeps sending is disconnected when its queue exceeds pausedBytesMax', async () => {
        const limits = { pauseBytes: 64 * KiB, pausedBytesMax: LIMITS.redisFrameBytesMax, slowReaderMs: 60_000 };
        await withServer(limits, async (server, node) => {
          node.autoRespond = () => 4 * MiB - 16;
          const client = await connectWithHandshake(server);
          client.ws.pause();
          for (let n = 1; n <= 64; n += 1) client.send(writeFrame(n, MiB));
          await waitForMetric(server, 'eraft_connections', 0);
          client.ws.terminate();
        });
      });
    }

    test('shutdown completes requests in flight, rejects new ones and closes with code 1001', async () => {
      await withServer({ drainMs: 60_000 }, async (server, node) => {
        const client = await connectWithHandshake(server);
        client.send(writeFrame(1));
        await node.waitForPending(1);
        const closing = server.close();
        client.send(writeFrame(2));
        assert.deepEqual(await nextError(client), ['ERAFT_UNAVAILABLE', 2]);
        node.pending[0]?.respond();
        assert.equal(await nextResponseId(client), 1);
        const { code, reason } = await client.closed();
        assert.equal(code, 1001);
        assertGolden('close reason at shutdown', reason);
        await closing;
      });
    });

    test('shutdown closes each connection as soon as it has no requests in flight', async () => {
      await withServer({ drainMs: 60_000 }, async (server, node) => {
        const [slow, idle, busy] = [
          await connectWithHandshake(server),
          await connectWithHandshake(server),
          await connectWithHandshake(server),
        ];
        slow.send(writeFrame(1));
        await node.waitForPending(1);
        busy.send(writeFrame(1));
        await node.waitForPending(2);
        const closing = server.close();
        assert.equal((await idle.closed()).code, 1001);
        node.pending[1]?.respond();
        assert.equal(await nextResponseId(busy), 1);
        assert.equal((await busy.closed()).code, 1001);
        node.pending[0]?.respond();
        assert.equal(await nextResponseId(slow), 1);
        await closing;
      });
    });

    test('an abruptly closed connection releases its in-flight frames', async () => {
      await withServer({}, async (server, node) => {
        const client = await connectWithHandshake(server);
        client.send(writeFrame(1));
        await node.waitForPending(1);
        client.ws.terminate();
        await waitForMetric(server, 'eraft_client_frames_in_flight', 0);
        await waitForMetric(server, 'eraft_connections', 0);
        node.pending[0]?.respond();
      });
    });

    test('an incomplete handshake and garbage on the port do not affect other clients', async () => {
      await withServer({}, async (server) => {
        const socket = await connectRaw(server.port);
        socket.write('GET /v1/ws HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n');
        const noise = await connectRaw(server.port);
        noise.end(Buffer.alloc(1_000, 0xee));
        const client = await connectWithHandshake(server);
        client.ws.terminate();
        socket.destroy();
      });
    });
  });
}

/** Polls /metrics until the metric `name` equals `value` (or exceeds it, if `orMore` is set). */
async function waitForMetric(server: Server, name: string, value: number, orMore = false): Promise<void> {
  const line = new RegExp(`^${name}\\{[^}]*\\} (\\S+)$`, 'm');
  for (;;) {
    const { status, body } = await http(server.port, '/metrics');
    assert.equal(status, 200);
    const current = Number(line.exec(body.toString())?.[1]);
    if (current === value || (orMore && current > value)) return;
  }
}

/** Waits until the server has stopped processing a connection's requests because too many responses are unread. */
async function waitUntilPaused(server: Server): Promise<void> {
  // A connection can be paused several times before the kernel's socket buffers are full.
  return waitForMetric(server, 'eraft_connections_paused_total', 1, /* orMore */ true);
}
