// Which connection a new one replaces when the HTTP port is full.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import type { Socket } from 'node:net';
import { test } from 'node:test';
import { Client } from '../../../ts/client.js';
import { connectRaw, HTTP_BACKENDS } from '../../support/http.js';
import { withServedNode } from '../../support/served-node.js';

const LIMITS = { connectionsMax: 4, socketsMax: 8, listenerThreads: 0 };
/** If its subprotocol were echoed, uWebSockets.js would close the socket during the upgrade. */
const CLOSING_UPGRADE = [
  'GET /v1/ws HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13',
  `Sec-WebSocket-Key: ${'A'.repeat(22)}==\r\nSec-WebSocket-Protocol: ${'p'.repeat(20_000)}\r\n\r\n`,
].join('\r\n');

async function statusOf(socket: Socket, path: string): Promise<number> {
  socket.write(`HEAD ${path} HTTP/1.1\r\nHost: localhost\r\n\r\n`);
  const [response] = await Promise.race([once(socket, 'data'), once(socket, 'close')]);
  return Number(String(response).split(' ')[1]);
}

for (const backend of HTTP_BACKENDS)
  test(`${backend}: leaked connections make room for new ones, and those of users stay`, () =>
    withServedNode(
      backend,
      async ({ server }) => {
        await using client = await Client.connect(server.address, { silenceMs: 60_000 });
        client.on('state', (state) => assert.equal(state, 'closed'));
        const user = await connectRaw(server.port);
        assert.equal(await statusOf(user, '/v1/kv/key'), 404);
        const upgrading = await connectRaw(server.port);
        await once(upgrading.end(CLOSING_UPGRADE).resume(), 'close');
        const leaked: Socket[] = [];
        for (let i = 0; i < 5 * LIMITS.socketsMax; i++) {
          const [silent, probe] = [await connectRaw(server.port), await connectRaw(server.port)];
          assert.equal(await statusOf(probe, '/health'), 200);
          // Some probes close, so that uWebSockets.js reuses their memory addresses, which serve as socket ids.
          leaked.push(silent.resume(), i % 3 === 0 ? probe.destroy() : probe);
        }
        await client.put('key', 'value');
        assert.equal(await statusOf(user, '/v1/kv/key'), 200);
        assert.ok(leaked.slice(0, LIMITS.socketsMax).every(({ writable }) => !writable));
        for (const socket of [user, ...leaked]) socket.destroy();
      },
      LIMITS,
    ));
