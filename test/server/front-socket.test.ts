// Tests that both HTTP backends implement the same WebSocket contract.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { SILENT_LOGGER } from '../../ts/base/logger.js';
import type { ConnectionEvents, HttpBackend, BackendSocket } from '../../ts/server/fronts/front.js';
import { openBackend } from '../../ts/server/fronts/fronts.js';
import { TEST_MS } from '../support/directories.js';
import { FRONT_OPTIONS, FRONTS, fronted, Messages, NO_EVENTS, signal } from '../support/http.js';

for (const kind of FRONTS) {
  const withFront = fronted(kind);

  describe(`backend ${kind}: WebSocket`, { timeout: TEST_MS }, () => {
    test('frames that are sent in batches arrive in order', async () => {
      const onOpen = (connection: BackendSocket): ConnectionEvents => ({
        ...NO_EVENTS,
        onFrame: (bytes, binary) => {
          assert.equal(binary, true);
          const copies = [0, 1, 2].map((i) => Buffer.concat([Buffer.from([i]), bytes]));
          assert.equal(connection.send(copies), true);
        },
      });
      await withFront({ onOpen }, async (front) => {
        const client = await Messages.open(front.port);
        for (let n = 0; n < 100; n += 1) client.send(Buffer.from([n]));
        for (let n = 0; n < 100; n += 1) {
          for (let i = 0; i < 3; i += 1) assert.deepEqual([...(await client.next())], [i, n]);
        }
        client.ws.close();
        await client.closed();
      });
    });

    test('a paused connection delivers no frames, and delivers all of them after resume', async () => {
      const paused = signal<BackendSocket>();
      const all = signal();
      const seen: number[] = [];
      let isPaused = false;
      const onOpen = (connection: BackendSocket): ConnectionEvents => ({
        ...NO_EVENTS,
        onFrame: (bytes) => {
          assert.equal(isPaused, false);
          seen.push(bytes[0] ?? -1);
          if (seen.length === 1 || seen.length === 5) {
            isPaused = true;
            connection.pause();
            paused.fire(connection);
            if (seen.length === 5) setImmediate(resume, connection);
          }
          if (seen.length === 10) all.fire();
        },
      });
      const resume = (connection: BackendSocket): void => {
        isPaused = false;
        connection.resume();
      };
      await withFront({ onOpen }, async (front) => {
        const client = await Messages.open(front.port);
        for (let n = 0; n < 10; n += 1) client.send(Buffer.from([n]));
        const connection = await paused.promise;
        for (let turn = 0; turn < 10; turn += 1) await new Promise(setImmediate);
        assert.deepEqual(seen, [0]);
        resume(connection);
        await all.promise;
        assert.deepEqual(seen, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
      });
    });

    test('an oversized frame closes the connection', async () => {
      const closed = signal<number>();
      const onOpen = (): ConnectionEvents => ({
        onFrame: () => assert.fail('an oversized frame arrived'),
        onDrain: () => undefined,
        onClose: closed.fire,
      });
      const body = async (front: HttpBackend): Promise<void> => {
        const client = await Messages.open(front.port);
        client.send(Buffer.alloc(10_001));
        const { code } = await client.closed();
        assert.equal(code, kind === 'ws' ? 1009 : 1006);
        await closed.promise;
      };
      await withFront({ onOpen }, body, { frameBytesMax: 10_000 });
    });

    test('when the client does not read, send returns false and the connection is closed', async () => {
      const closed = signal<number>();
      const refused = signal();
      let taken = 0;
      const onOpen = (connection: BackendSocket): ConnectionEvents => ({
        onFrame: () => {
          const frame = Buffer.alloc(1024 * 1024);
          while (connection.send([frame])) taken += 1;
          refused.fire();
        },
        onDrain: () => undefined,
        onClose: closed.fire,
      });
      const body = async (front: HttpBackend): Promise<void> => {
        const client = await Messages.open(front.port);
        client.ws.pause();
        client.send('go');
        await refused.promise;
        await closed.promise;
        client.ws.resume();
        await client.closed();
        assert.ok(client.kept <= taken);
      };
      await withFront({ onOpen }, body, { bufferedBytesMax: 4 * 1024 * 1024 });
    });

    test('bufferedBytes grows while the client does not read, and a drain is reported once it does', async () => {
      const buffered = signal<BackendSocket>();
      const drained = signal();
      const onOpen = (connection: BackendSocket): ConnectionEvents => ({
        onFrame: () => {
          while (connection.bufferedBytes === 0) connection.send([Buffer.alloc(1024 * 1024)]);
          buffered.fire(connection);
        },
        onDrain: () => {
          if (connection.bufferedBytes === 0) drained.fire();
        },
        onClose: () => undefined,
      });
      await withFront({ onOpen }, async (front) => {
        const client = await Messages.open(front.port);
        client.ws.pause();
        client.send('go');
        assert.ok((await buffered.promise).bufferedBytes > 0);
        client.ws.resume();
        await drained.promise;
        client.ws.terminate();
      });
    });

    test('a rejected upgrade gets the status from the handler, and an upgrade at another path gets 404', async () => {
      await withFront({ checkUpgrade: () => ({ status: 503, body: 'full\n' }) }, async (front) => {
        assert.equal(await Messages.refused(front.port), 503);
        assert.equal(await Messages.refused(front.port, '/other'), 404);
      });
    });

    test('close sends its code and reason, and later calls are no-ops', async () => {
      const closed = signal<BackendSocket>();
      const onOpen = (connection: BackendSocket): ConnectionEvents => ({
        onFrame: (_, binary) => {
          assert.equal(binary, false);
          connection.send([Buffer.from('last words')]);
          connection.close(1008, 'because');
        },
        onDrain: () => undefined,
        onClose: () => closed.fire(connection),
      });
      await withFront({ onOpen }, async (front) => {
        const client = await Messages.open(front.port);
        client.send('text');
        assert.equal((await client.next()).toString(), 'last words');
        assert.deepEqual(await client.closed(), { code: 1008, reason: 'because' });
        const connection = await closed.promise;
        assert.equal(connection.send([Buffer.alloc(1)]), true, 'a send on a closed connection must not report a slow reader');
        assert.equal(connection.bufferedBytes, 0);
        connection.pause();
        connection.resume();
        connection.close(1000, '');
        connection.terminate();
      });
    });

    test('closing the backend ends every connection, is idempotent and frees the port', async () => {
      const handlers = { onRequest: () => undefined, checkUpgrade: () => undefined, onOpen: () => NO_EVENTS };
      const front = await openBackend(kind, FRONT_OPTIONS, handlers, SILENT_LOGGER);
      const client = await Messages.open(front.port);
      const { port } = front;
      front.stopListening();
      await front.close();
      await front.close();
      await client.closed();
      const again = await openBackend(kind, { ...FRONT_OPTIONS, port }, handlers, SILENT_LOGGER);
      await again.close();
    });
  });
}
