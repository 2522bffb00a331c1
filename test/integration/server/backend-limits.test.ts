// Tests that both HTTP backends (`uws` is uWebSockets.js, `ws` is node:http with the ws package) treat slow, idle,
// excess and malformed connections in the same way.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, Server, type Socket } from 'node:net';
import { describe, test } from 'node:test';
import { SILENT_LOGGER } from '../../../ts/base/logger.js';
import type { BackendRequest, BackendResponse, HttpBackend } from '../../../ts/server/backends/backend.js';
import { openBackend } from '../../../ts/server/backends/open-backend.js';
import { HttpProblem } from '../../../ts/server/http/problem.js';
import { TEST_TIMEOUT_MS } from '../../support/directories.js';
import {
  type BackendOverrides,
  backendOptions,
  backendRunner,
  connectRaw,
  deferred,
  HTTP_BACKENDS,
  http,
  TestWebSocket,
} from '../../support/http.js';

type RequestHandler = (request: BackendRequest, response: BackendResponse) => void;

const RESPOND_OK: RequestHandler = (_, response) => response.send(200, {}, 'ok');

/** Reads from `socket` until the received text matches `end`, and returns the text. */
async function readUntil(socket: Socket, end: RegExp): Promise<string> {
  let text = '';
  while (!end.test(text)) {
    const [chunk] = await once(socket, 'data');
    text += (chunk as Buffer).toString('latin1');
  }
  return text;
}

for (const backendKind of HTTP_BACKENDS) {
  // Runs `body` against a server that passes each HTTP request to `onRequest` and ignores WebSocket messages.
  const withBackend = async (
    onRequest: RequestHandler,
    body: (backend: HttpBackend) => Promise<void>,
    options: BackendOverrides = {},
  ): Promise<void> => {
    const onOpen = () => ({ onFrame: () => undefined, onDrain: () => undefined, onClose: () => undefined });
    const handlers = { onRequest, checkUpgrade: () => undefined, onOpen };
    const backend = await openBackend(backendKind, backendOptions(options), handlers, SILENT_LOGGER);
    try {
      await body(backend);
    } finally {
      await backend.close();
    }
  };

  describe(`backend ${backendKind}: limits`, { timeout: TEST_TIMEOUT_MS }, () => {
    test('HEAD returns the headers of GET without a body, and the connection stays usable', () => {
      const handler: RequestHandler = ({ path }, response) => {
        if (path === '/whole') response.send(200, { ETag: '"7"' }, 'x'.repeat(100_000));
        else if (path === '/stream') {
          response.start(200, { ETag: '"8"' });
          response.end();
        } else response.send(200, {}, 'last');
      };
      return withBackend(handler, async (backend) => {
        const socket = await connectRaw(backend.port);
        const sendRequest = (method: string, path: string): void =>
          void socket.write(`${method} ${path} HTTP/1.1\r\nHost: a\r\n\r\n`);
        sendRequest('HEAD', '/whole');
        assert.match(await readUntil(socket, /\r\n\r\n/), /content-length: 100000\r\n(.*\r\n)*\r\n$/i);
        sendRequest('HEAD', '/stream');
        assert.match(await readUntil(socket, /\r\n\r\n/), /etag: "8"\r\n(.*\r\n)*\r\n$/i);
        sendRequest('GET', '/');
        assert.match(await readUntil(socket, /last/), /^HTTP\/1.1 200/);
        socket.destroy();
      });
    });

    test('a request that offers an HTTP/2 upgrade is served as HTTP/1.1, including its body', () => {
      const echo: RequestHandler = (request, response) => {
        // The argument of `body` is a size limit in bytes. The final period marks the end of the response.
        void request.body(100).then((body) => response.send(200, {}, `${request.path} ${Buffer.from(body)}.`));
      };
      return withBackend(echo, async (backend) => {
        const socket = await connectRaw(backend.port);
        const upgradeHeaders =
          'Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABkAAQCAAAAAAIAAAAA';
        socket.write(`PUT /a HTTP/1.1\r\nHost: a\r\n${upgradeHeaders}\r\nContent-Length: 6\r\n\r\nfir`);
        socket.write('st1');
        assert.match(await readUntil(socket, /\.$/), /^HTTP\/1.1 200 [\s\S]*\/a first1\.$/);
        socket.write('PUT /b HTTP/1.1\r\nHost: a\r\nContent-Length: 6\r\n\r\nsecond');
        assert.match(await readUntil(socket, /\.$/), /^HTTP\/1.1 200 [\s\S]*\/b second\.$/);
        socket.destroy();
      });
    });

    test(
      'an upgrade offer that is pipelined after an unanswered request does not crash the server',
      { skip: backendKind !== 'ws' && 'applies to ws only' },
      () =>
        withBackend(
          ({ path }, response) => void setImmediate(() => response.send(200, {}, path)),
          async (backend) => {
            const socket = await connectRaw(backend.port);
            const get = (path: string, extraHeaders = ''): string =>
              `GET ${path} HTTP/1.1\r\nHost: a\r\n${extraHeaders}\r\n`;
            socket.write(get('/a') + get('/b', 'Connection: Upgrade\r\nUpgrade: h2c\r\n'));
            await readUntil(socket, /\/b$/);
            socket.write(get('/c'));
            await readUntil(socket, /\/c$/);
            socket.destroy();
          },
        ),
    );

    test(
      'a rejected WebSocket upgrade frees its connection slot',
      { skip: backendKind !== 'ws' && 'applies to ws only' },
      () =>
        withBackend(
          RESPOND_OK,
          async ({ port }) => {
            // More connections than `socketsMax`, so a leaked slot would make a later one fail.
            for (let i = 0; i < 20; i++) {
              const socket = connect({ port, host: '127.0.0.1', allowHalfOpen: true }).on('error', () => undefined);
              socket.write('GET /other HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n');
              await readUntil(socket, /404/);
              socket.end('x').resume();
            }
          },
          { socketsMax: 8 },
        ),
    );

    test('a request with two different Content-Length headers gets 400', () =>
      withBackend(
        () => assert.fail('the request must not reach the handler'),
        async (backend) => {
          const socket = await connectRaw(backend.port);
          socket.write('PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab');
          assert.match(await readUntil(socket, /\r\n\r\n/), /^HTTP\/1.1 400 /);
          socket.destroy();
        },
      ));

    test('when the client disconnects, every pipelined response finishes', async () => {
      const finishedPaths: string[] = [];
      // A `deferred` is a promise with a function `fire` that resolves it.
      const lastRequestArrived = deferred();
      const allFinished = deferred();
      const handler: RequestHandler = ({ path }, response) => {
        if (path === '/second') response.start(200, {});
        // `finished()` must resolve on a disconnect too, although the response was never completed.
        void response.finished().then(() => {
          finishedPaths.push(path);
          if (finishedPaths.length === expectedCount) allFinished.fire();
        });
        if (path === lastPath) lastRequestArrived.fire();
      };
      // uWebSockets.js dispatches the second request only after the response to the first.
      const [lastPath, expectedCount] = backendKind === 'ws' ? ['/second', 2] : ['/first', 1];
      await withBackend(handler, async (backend) => {
        const socket = await connectRaw(backend.port);
        socket.write(
          'POST /first HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\nGET /second HTTP/1.1\r\nHost: a\r\n\r\n',
        );
        await lastRequestArrived.promise;
        socket.destroy();
        await allFinished.promise;
      });
    });

    test('a request body that does not arrive in time fails with 408 and releases its memory', async () => {
      const failed = deferred<unknown>();
      const handler: RequestHandler = (request, response) => {
        request.body(100).catch((error: unknown) => {
          failed.fire(error);
          response.send(408, { Connection: 'close' }, 'late');
        });
      };
      const runClient = async (backend: HttpBackend): Promise<void> => {
        const socket = await connectRaw(backend.port);
        socket.write('PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nslow');
        const error = await failed.promise;
        assert.ok(error instanceof HttpProblem && error.status === 408);
        assert.match(await readUntil(socket, /late/), /^HTTP\/1.1 408 /);
        await once(socket, 'close');
        assert.equal(backendOptions().requestMemory.used, 0);
      };
      await withBackend(handler, runClient, { httpRequestMs: 50 });
    });

    test('authenticated HTTP and WebSocket connections count towards the same limit, and are not replaced', () =>
      withBackend(
        (request, response) => {
          request.isAuthenticated = true;
          RESPOND_OK(request, response);
        },
        async (backend) => {
          const connectAndAuthenticate = async (): Promise<Socket> => {
            const socket = await connectRaw(backend.port);
            socket.write('GET / HTTP/1.1\r\nHost: a\r\n\r\n');
            await readUntil(socket, /ok$/);
            return socket;
          };
          const idleSocket = await connectAndAuthenticate();
          const client = await TestWebSocket.open(backend.port);
          const otherIdleSocket = await connectAndAuthenticate();
          const overLimit = await connectRaw(backend.port);
          await once(overLimit.resume(), 'close');
          for (const socket of [idleSocket, otherIdleSocket]) socket.destroy();
          client.ws.terminate();
          for (;;) {
            // Retry until the server has noticed the closed connections.
            const response = await http(backend.port, '/').catch(() => undefined);
            if (response?.status === 200) break;
          }
          // Further connections succeed too, now that the slots are free.
          const newSockets = await Promise.all([connectRaw(backend.port), connectRaw(backend.port)]);
          for (const socket of newSockets) socket.destroy();
        },
        { socketsMax: 3 },
      ));

    test('the idle timeout does not close a connection that is waiting for its response', () => {
      const slow: RequestHandler = (_, response) => void setTimeout(() => response.send(200, {}, 'at last'), 150);
      const runClient = async (backend: HttpBackend): Promise<void> => {
        assert.equal((await http(backend.port, '/')).body.toString(), 'at last');
      };
      return withBackend(slow, runClient, { httpIdleMs: 50 });
    });

    // A 'whole' response is sent with one `send` call, and a 'streamed' one with `start` and `write`.
    for (const mode of ['whole', 'streamed'] as const) {
      test(`a ${mode} response that the client does not read is aborted after the idle timeout`, async () => {
        const finished = deferred<boolean>();
        const handler: RequestHandler = (_, response) => {
          const payload = Buffer.alloc(32 * 1024 * 1024);
          if (mode === 'whole') response.send(200, {}, payload);
          else {
            response.start(200, {});
            response.write(payload);
          }
          void response.finished().then(() => finished.fire(response.aborted));
        };
        const runClient = async (backend: HttpBackend): Promise<void> => {
          const socket = await connectRaw(backend.port);
          socket.pause();
          socket.write('GET / HTTP/1.1\r\nHost: a\r\n\r\n');
          assert.equal(await finished.promise, true);
          socket.destroy();
        };
        await withBackend(handler, runClient, { httpIdleMs: 100 });
      });
    }
  });
}

test('ws: the server keeps serving after an accept error', (context) => {
  const listen = context.mock.method(Server.prototype, 'listen');
  return backendRunner('ws')({ onRequest: RESPOND_OK }, async ({ port }) => {
    const listener = listen.mock.calls[0]?.this;
    assert.ok(listener instanceof Server);
    listener.emit('error', new Error('accept ENOBUFS'));
    assert.equal((await http(port, '/')).status, 200);
  });
});
