// A shutdown delivers the responses that are queued for clients which read them late.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { MiB } from '../../../ts/base/limits.js';
import { stampRequest } from '../../../ts/proto/command-batch.js';
import { encodeHello } from '../../../ts/proto/connection-frames.js';
import { FRAME, META_GROUP } from '../../../ts/proto/frame.js';
import { eventually } from '../../support/eventually.js';
import { connectRaw, HTTP_BACKENDS, http, TestWebSocket } from '../../support/http.js';
import { withServedNode } from '../../support/served-node.js';
import { readFrame } from '../../support/simulated/frames.js';
import { HELLO } from './fake-node.js';

/** Their responses exceed what the kernel buffers. */
const KEYS = ['a', 'b', 'c'];
const LONG_DRAIN = { drainMs: 60_000 };
/** Long enough for a server that does not wait to have closed its sockets. */
const READ_DELAY_MS = 300;

async function putLargeValues(port: number): Promise<void> {
  for (const key of KEYS) await http(port, `/v1/kv/${key}`, { method: 'PUT', body: Buffer.alloc(MiB, 1) });
}

const hasMetric = (port: number, pattern: RegExp) =>
  eventually(async () => assert.match(String((await http(port, '/metrics')).body), pattern));

for (const backend of HTTP_BACKENDS) {
  test(`a WebSocket client receives all responses, and then the close frame: ${backend}`, () =>
    withServedNode(
      backend,
      async ({ server }) => {
        await putLargeValues(server.port);
        const client = await TestWebSocket.open(server.port);
        client.send(encodeHello({ ...HELLO, cluster: undefined }));
        assert.equal((await client.next())[0], FRAME.welcome);
        client.ws.pause();
        for (const requestId of [1, 2, 3]) {
          const frame = readFrame(KEYS);
          stampRequest(frame, FRAME.read, requestId, /* deadlineMs */ 60_000, META_GROUP);
          client.send(frame);
        }
        await hasMetric(server.port, /^eraft_client_frames_total.* 4$/m);
        const closing = server.close();
        await delay(READ_DELAY_MS);
        client.ws.resume();
        assert.equal((await client.closed()).code, 1001);
        const frames = await Promise.all(Array.from({ length: client.queuedCount }, () => client.next()));
        assert.equal(frames.filter((frame) => frame[0] === FRAME.readReply && frame.length > 3 * MiB).length, 3);
        await closing;
      },
      LONG_DRAIN,
    ));

  test(`an HTTP client receives the whole body: ${backend}`, () =>
    withServedNode(
      backend,
      async ({ server }) => {
        await putLargeValues(server.port);
        const socket = await connectRaw(server.port);
        const body = JSON.stringify({ keys: KEYS });
        socket.write(`POST /v1/get HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${body.length}\r\n\r\n${body}`);
        await once(socket, 'readable');
        const closing = server.close();
        await delay(READ_DELAY_MS);
        const [head = '', json = ''] = String(await buffer(socket)).split('\r\n\r\n');
        assert.equal(json.length, Number(/content-length: (\d+)/i.exec(head)?.[1]));
        assert.ok(json.length > 3 * MiB);
        await closing;
      },
      LONG_DRAIN,
    ));
}
