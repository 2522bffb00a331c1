// Tests that both HTTP backends implement the same HTTP contract.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { request as httpRequest } from 'node:http';
import { describe, test } from 'node:test';
import { EraftError } from '../../ts/base/errors.js';
import { SILENT_LOGGER } from '../../ts/base/logger.js';
import type { BackendRequest, BackendResponse } from '../../ts/server/fronts/front.js';
import { openBackend } from '../../ts/server/fronts/fronts.js';
import { TEST_MS } from '../support/directories.js';
import { FRONT_OPTIONS, FRONTS, fronted, http, NO_EVENTS, raw, signal } from '../support/http.js';

test('auto selects uWebSockets.js when it can be loaded', async () => {
  const handlers = { onRequest: () => undefined, checkUpgrade: () => undefined, onOpen: () => NO_EVENTS };
  const front = await openBackend('auto', FRONT_OPTIONS, handlers, SILENT_LOGGER);
  assert.equal(front.kind, 'uws');
  await front.close();
});

for (const kind of FRONTS) {
  const withFront = fronted(kind);

  describe(`backend ${kind}: HTTP`, { timeout: TEST_MS }, () => {
    test('the handler receives the method, path, query and headers unchanged', async () => {
      const onRequest = (r: BackendRequest, response: BackendResponse): void => {
        const seen = [r.method, r.path, r.query, r.header('if-match'), r.header('if-none-match')];
        response.send(201, { 'X-Test': 'a' }, JSON.stringify(seen));
      };
      await withFront({ onRequest }, async (front) => {
        const answer = await http(front.port, '/v1/kv/a%2Fb//c%20%00?x=1&y', {
          method: 'DELETE',
          headers: { 'If-Match': '"7"' },
        });
        assert.equal(answer.status, 201);
        assert.equal(answer.headers['x-test'], 'a');
        assert.deepEqual(JSON.parse(answer.body.toString()), ['DELETE', '/v1/kv/a%2Fb//c%20%00', 'x=1&y', '"7"', '']);
        const bare = await http(front.port, '/v1/scan');
        assert.deepEqual(JSON.parse(bare.body.toString()), ['GET', '/v1/scan', '', '', '']);
      });
    });

    test('a path with the longest valid key, percent-encoded, is accepted', async () => {
      await withFront({ onRequest: (r, response) => response.send(200, {}, String(r.path.length)) }, async (front) => {
        const path = `/${'%41'.repeat(4_096)}`;
        assert.equal((await http(front.port, path)).body.toString(), String(path.length));
      });
    });

    test('a handler can read the whole body and respond asynchronously', async () => {
      const onRequest = (r: BackendRequest, response: BackendResponse): void => {
        void r.body(1_000_000).then((body) => response.send(200, {}, body));
      };
      await withFront({ onRequest }, async (front) => {
        const body = Buffer.alloc(700_000, 'eraft');
        const answer = await http(front.port, '/', { method: 'PUT', body });
        assert.equal(Buffer.compare(answer.body, body), 0);
        const empty = await http(front.port, '/', { method: 'POST' });
        assert.equal(empty.body.length, 0);
      });
    });

    test('a body over the limit is rejected, with or without Content-Length', async () => {
      const errors: unknown[] = [];
      const onRequest = (r: BackendRequest, response: BackendResponse): void => {
        r.body(1_000).catch((error: unknown) => {
          errors.push(error);
          response.send(413, {}, '');
        });
      };
      await withFront({ onRequest }, async (front) => {
        const announced = await http(front.port, '/', { method: 'PUT', body: Buffer.alloc(1_001) });
        assert.equal(announced.status, 413);
        const large = await http(front.port, '/', { method: 'PUT', body: Buffer.alloc(20_000_000) });
        assert.equal(large.status, 413);
        const chunked = httpRequest({ host: '127.0.0.1', port: front.port, method: 'PUT', agent: false });
        chunked.on('error', () => undefined);
        chunked.write(Buffer.alloc(800));
        chunked.write(Buffer.alloc(800));
        const [response] = await once(chunked, 'response');
        assert.equal(response.statusCode, 413);
        chunked.destroy();
        assert.deepEqual(
          errors.map((error) => EraftError.is(error) && [error.code, error.bytesMax]),
          [
            ['ERAFT_FRAME_TOO_LARGE', 1_000],
            ['ERAFT_FRAME_TOO_LARGE', 1_000],
            ['ERAFT_FRAME_TOO_LARGE', 1_000],
          ],
        );
      });
    });

    test('an aborted stream delivers its final chunk, but no chunked terminator', async () => {
      const onRequest = async (_: BackendRequest, response: BackendResponse): Promise<void> => {
        response.start(200, {});
        response.write('a'.repeat(100_000));
        await response.drained();
        response.abortStream('last words');
      };
      await withFront({ onRequest }, async (front) => {
        const socket = await raw(front.port);
        socket.write('GET / HTTP/1.1\r\nHost: a\r\n\r\n');
        let text = '';
        socket.on('data', (chunk) => {
          text += chunk;
        });
        await once(socket, 'close');
        assert.match(text, /last words\s*$/);
      });
    });

    test('a client that disconnects in the middle of its body makes the read fail with ERAFT_ABORTED', async () => {
      const started = signal();
      const failed = signal<unknown>();
      const onRequest = (r: BackendRequest, response: BackendResponse): void => {
        r.body(1_000).catch((error: unknown) => {
          response.send(200, {}, 'nobody hears this');
          failed.fire(error);
        });
        started.fire();
      };
      await withFront({ onRequest }, async (front) => {
        const socket = await raw(front.port);
        socket.write('PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 500\r\n\r\nhalf');
        await started.promise;
        socket.destroy();
        const error = await failed.promise;
        assert.ok(EraftError.is(error) && error.code === 'ERAFT_ABORTED');
      });
    });

    test('a disconnect before the response is reported to the handler, and a late response is ignored', async () => {
      const arrived = signal<BackendResponse>();
      const aborted = signal();
      const onRequest = (_: BackendRequest, response: BackendResponse): void => {
        response.onAborted = () => aborted.fire();
        arrived.fire(response);
      };
      await withFront({ onRequest }, async (front) => {
        const socket = await raw(front.port);
        socket.write('GET / HTTP/1.1\r\nHost: a\r\n\r\n');
        const response = await arrived.promise;
        assert.equal(response.aborted, false);
        socket.destroy();
        await aborted.promise;
        assert.equal(response.aborted, true);
        response.send(200, {}, 'x');
        response.start(200, {});
        assert.equal(response.write('x'), true);
        await response.drained();
        response.end();
        response.destroy();
      });
    });

    test('a streamed response waits for a slow reader and arrives complete', async () => {
      const blocked = signal();
      const chunk = Buffer.alloc(256 * 1024, 'abcdefgh');
      let chunks = 0;
      const request = async (_: BackendRequest, response: BackendResponse): Promise<void> => {
        response.start(200, { 'Content-Type': 'text/plain' });
        let wasBlocked = false;
        while (chunks < 64 || !wasBlocked) {
          chunks += 1;
          if (response.write(chunk)) continue;
          wasBlocked = true;
          blocked.fire();
          await response.drained();
        }
        response.end();
      };
      await withFront({ onRequest: (r, response) => void request(r, response) }, async (front) => {
        const call = httpRequest({ host: '127.0.0.1', port: front.port, agent: false }).end();
        const [response] = await once(call, 'response');
        await blocked.promise; // Start reading only after the writer has seen backpressure.
        let bytes = 0;
        for await (const part of response) bytes += part.length;
        assert.equal(bytes, chunks * chunk.length);
      });
    });

    test('a response that is destroyed midway causes an error at the client', async () => {
      const onRequest = (_: BackendRequest, response: BackendResponse): void => {
        response.start(200, {});
        response.write('part');
        response.destroy();
      };
      await withFront({ onRequest }, async (front) => {
        await assert.rejects(http(front.port, '/'));
      });
    });

    test('bytes that are not HTTP close only their own connection', async () => {
      await withFront({ onRequest: (_, response) => response.send(200, {}, 'ok') }, async (front) => {
        const socket = await raw(front.port);
        socket.resume();
        socket.write('\x00\x01\x02\xff garbage\r\n\r\n');
        await once(socket, 'close');
        assert.equal((await http(front.port, '/')).body.toString(), 'ok');
      });
    });

    test('a port in use fails with ERAFT_PORT_IN_USE, a cause and a next step', async () => {
      await withFront({}, async (front) => {
        for (const other of FRONTS) {
          const handlers = { onRequest: () => undefined, checkUpgrade: () => undefined, onOpen: () => NO_EVENTS };
          await assert.rejects(openBackend(other, { ...FRONT_OPTIONS, port: front.port }, handlers, SILENT_LOGGER), (error) => {
            assert.ok(EraftError.is(error));
            assert.equal(error.code, 'ERAFT_PORT_IN_USE');
            assert.match(error.message, /why:.*\n.*do:/);
            return true;
          });
        }
      });
    });

    test('listening on an address of another machine fails with ERAFT_IO', async () => {
      const handlers = { onRequest: () => undefined, checkUpgrade: () => undefined, onOpen: () => NO_EVENTS };
      const options = { ...FRONT_OPTIONS, host: '192.0.2.1' };
      await assert.rejects(openBackend(kind, options, handlers, SILENT_LOGGER), { code: 'ERAFT_IO' });
    });
  });
}
