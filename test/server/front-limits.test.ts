// Tests that both HTTP backends treat slow, idle, excess and malformed connections in the same way.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { describe, test } from 'node:test';
import { SILENT_LOGGER } from '../../ts/base/logger.js';
import type { HttpBackend, BackendOptions, BackendRequest, BackendResponse } from '../../ts/server/fronts/front.js';
import { openBackend } from '../../ts/server/fronts/fronts.js';
import { HttpProblem } from '../../ts/server/http/problem.js';
import { TEST_MS } from '../support/directories.js';
import { FRONT_OPTIONS, FRONTS, http, Messages, raw, signal } from '../support/http.js';

type Answer = (request: BackendRequest, response: BackendResponse) => void;

const OK: Answer = (_, response) => response.send(200, {}, 'ok');

/** Reads from `socket` until the received text matches `end`, and returns the text. */
async function readUntil(socket: Socket, end: RegExp): Promise<string> {
  let text = '';
  while (!end.test(text)) {
    const [chunk] = await once(socket, 'data');
    text += (chunk as Buffer).toString('latin1');
  }
  return text;
}

for (const kind of FRONTS) {
  const withFront = async (
    onRequest: Answer,
    body: (front: HttpBackend) => Promise<void>,
    options: Partial<BackendOptions> = {},
  ): Promise<void> => {
    const onOpen = () => ({ onFrame: () => undefined, onDrain: () => undefined, onClose: () => undefined });
    const handlers = { onRequest, checkUpgrade: () => undefined, onOpen };
    const front = await openBackend(kind, { ...FRONT_OPTIONS, ...options }, handlers, SILENT_LOGGER);
    try {
      await body(front);
    } finally {
      await front.close();
    }
  };

  describe(`backend ${kind}: limits`, { timeout: TEST_MS }, () => {
    test('HEAD returns the headers of GET without a body, and the connection stays usable', () => {
      const answer: Answer = ({ path }, response) => {
        if (path === '/whole') response.send(200, { ETag: '"7"' }, 'x'.repeat(100_000));
        else if (path === '/stream') {
          response.start(200, { ETag: '"8"' });
          response.end();
        } else response.send(200, {}, 'last');
      };
      return withFront(answer, async (front) => {
        const socket = await raw(front.port);
        const head = (method: string, path: string): void =>
          void socket.write(`${method} ${path} HTTP/1.1\r\nHost: a\r\n\r\n`);
        head('HEAD', '/whole');
        assert.match(await readUntil(socket, /\r\n\r\n/), /content-length: 100000\r\n(.*\r\n)*\r\n$/i);
        head('HEAD', '/stream');
        assert.match(await readUntil(socket, /\r\n\r\n/), /etag: "8"\r\n(.*\r\n)*\r\n$/i);
        head('GET', '/');
        assert.match(await readUntil(socket, /last/), /^HTTP\/1.1 200/);
        socket.destroy();
      });
    });

    test('a request that offers an HTTP/2 upgrade is served as HTTP/1.1, including its body', () => {
      const echo: Answer = (request, response) => {
        void request.body(100).then((body) => response.send(200, {}, `${request.path} ${Buffer.from(body)}.`));
      };
      return withFront(echo, async (front) => {
        const socket = await raw(front.port);
        const offer = 'Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABkAAQCAAAAAAIAAAAA';
        socket.write(`PUT /a HTTP/1.1\r\nHost: a\r\n${offer}\r\nContent-Length: 6\r\n\r\nfir`);
        socket.write('st1');
        assert.match(await readUntil(socket, /\.$/), /^HTTP\/1.1 200 [\s\S]*\/a first1\.$/);
        socket.write('PUT /b HTTP/1.1\r\nHost: a\r\nContent-Length: 6\r\n\r\nsecond');
        assert.match(await readUntil(socket, /\.$/), /^HTTP\/1.1 200 [\s\S]*\/b second\.$/);
        socket.destroy();
      });
    });

    test(
      'an upgrade offer that is pipelined after an unanswered request does not crash the server',
      { skip: kind !== 'ws' && 'applies to ws only' },
      () =>
        withFront(
          ({ path }, response) => void setImmediate(() => response.send(200, {}, path)),
          async (front) => {
            const socket = await raw(front.port);
            const get = (path: string, more = ''): string => `GET ${path} HTTP/1.1\r\nHost: a\r\n${more}\r\n`;
            socket.write(get('/a') + get('/b', 'Connection: Upgrade\r\nUpgrade: h2c\r\n'));
            await readUntil(socket, /\/b$/);
            socket.write(get('/c'));
            await readUntil(socket, /\/c$/);
            socket.destroy();
          },
        ),
    );

    test('a rejected WebSocket upgrade frees its connection slot', { skip: kind !== 'ws' && 'applies to ws only' }, () =>
      withFront(
        OK,
        async ({ port }) => {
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
      withFront(
        () => assert.fail('the request must not reach the handler'),
        async (front) => {
          const socket = await raw(front.port);
          socket.write('PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab');
          assert.match(await readUntil(socket, /\r\n\r\n/), /^HTTP\/1.1 400 /);
          socket.destroy();
        },
      ));

    test('when the client disconnects, every pipelined response finishes', async () => {
      const left: string[] = [];
      const arrived = signal();
      const all = signal();
      const answer: Answer = ({ path }, response) => {
        if (path === '/second') response.start(200, {});
        void response.finished().then(() => {
          left.push(path);
          if (left.length === expected) all.fire();
        });
        if (path === last) arrived.fire();
      };
      // uWebSockets.js dispatches the second request only after the response to the first.
      const [last, expected] = kind === 'ws' ? ['/second', 2] : ['/first', 1];
      await withFront(answer, async (front) => {
        const socket = await raw(front.port);
        socket.write(
          'POST /first HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\nGET /second HTTP/1.1\r\nHost: a\r\n\r\n',
        );
        await arrived.promise;
        socket.destroy();
        await all.promise;
      });
    });

    test('a request body that does not arrive in time fails with 408 and releases its memory', async () => {
      const failed = signal<unknown>();
      const answer: Answer = (request, response) => {
        request.body(100).catch((error: unknown) => {
          failed.fire(error);
          response.send(408, { Connection: 'close' }, 'late');
        });
      };
      const body = async (front: HttpBackend): Promise<void> => {
        const socket = await raw(front.port);
        socket.write('PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nslow');
        const error = await failed.promise;
        assert.ok(error instanceof HttpProblem && error.status === 408);
        assert.match(await readUntil(socket, /late/), /^HTTP\/1.1 408 /);
        await once(socket, 'close');
        assert.equal(FRONT_OPTIONS.requestMemory.usedBytes, 0);
      };
      await withFront(answer, body, { httpRequestMs: 50 });
    });

    test('HTTP, WebSocket and idle connections count towards the same limit', () =>
      withFront(
        OK,
        async (front) => {
          const silent = await raw(front.port);
          const client = await Messages.open(front.port);
          const one = await raw(front.port);
          const tooMuch = await raw(front.port);
          await once(tooMuch.resume(), 'close');
          for (const socket of [silent, one]) socket.destroy();
          client.ws.terminate();
          for (;;) {
            // Retry until the server has noticed the closed connections.
            const answer = await http(front.port, '/').catch(() => undefined);
            if (answer?.status === 200) break;
          }
          const again = await Promise.all([raw(front.port), raw(front.port)]);
          for (const socket of again) socket.destroy();
        },
        { socketsMax: 3 },
      ));

    test('the idle timeout does not close a connection that is waiting for its response', () => {
      const slow: Answer = (_, response) => void setTimeout(() => response.send(200, {}, 'at last'), 150);
      const body = async (front: HttpBackend): Promise<void> => {
        assert.equal((await http(front.port, '/')).body.toString(), 'at last');
      };
      return withFront(slow, body, { httpIdleMs: 50 });
    });

    for (const way of ['whole', 'streamed'] as const) {
      test(`a ${way} response that the client does not read is aborted after the idle timeout`, async () => {
        const over = signal<boolean>();
        const answer: Answer = (_, response) => {
          const part = Buffer.alloc(32 * 1024 * 1024);
          if (way === 'whole') response.send(200, {}, part);
          else {
            response.start(200, {});
            response.write(part);
          }
          void response.finished().then(() => over.fire(response.aborted));
        };
        const body = async (front: HttpBackend): Promise<void> => {
          const socket = await raw(front.port);
          socket.pause();
          socket.write('GET / HTTP/1.1\r\nHost: a\r\n\r\n');
          assert.equal(await over.promise, true);
          socket.destroy();
        };
        await withFront(answer, body, { httpIdleMs: 100 });
      });
    }
  });
}
