// Tests which HTTP backend serves TLS, and that both keep the same limits and guarantees. `uws` is uWebSockets.js, and
// `ws` is node:http with the ws package.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { get } from 'node:https';
import { connect as connectPlain } from 'node:net';
import { join } from 'node:path';
import { buffer, text } from 'node:stream/consumers';
import { type ConnectionOptions, connect, type TLSSocket } from 'node:tls';
import { WebSocket } from 'ws';
import { systemClock } from '../../../ts/base/clock.js';
import { formatStatus } from '../../../ts/cli/commands/status.js';
import { Client } from '../../../ts/client.js';
import { diagnose } from '../../../ts/doctor/diagnose.js';
import { CERTIFICATE_NOT_REQUESTED } from '../../../ts/kv/auth/access-control.js';
import type { BackendHandlers, BackendSocket, HttpBackend } from '../../../ts/server/backends/backend.js';
import { Server } from '../../../ts/server/server.js';
import { loadTls } from '../../../ts/tls/load.js';
import { parseHostPort } from '../../../ts/transport/address.js';
import {
  ANY_LOCAL_PORT,
  ca,
  fetchServerCert,
  issueClientCert,
  issueNodeCert,
  pollUntil,
  sendAndReadReply,
  writePemFiles,
} from '../../support/certificates.js';
import { BACKEND_OPTIONS, backendRunner, HTTP_BACKENDS, NOOP_CONNECTION_EVENTS } from '../../support/http.js';
import { seededBytes } from '../../support/seeds.js';
import { storeTest } from '../../support/stores.js';

const timeoutMs = 30_000;
const pems = await issueNodeCert(1);
const getRequest = (path: string): string => `GET ${path} HTTP/1.1\r\nHost: localhost\r\n\r\n`;
const loadFromFiles = async (dir: string) => loadTls(await writePemFiles(dir, pems));

async function handshake(address: string, options: ConnectionOptions = {}): Promise<TLSSocket> {
  const socket = connect({ ...parseHostPort(address), ca, ...options }).on('error', () => undefined);
  await once(socket, 'secureConnect');
  return socket;
}

async function openWebSocket(port: number): Promise<WebSocket> {
  const url = `wss://127.0.0.1:${port}${BACKEND_OPTIONS.webSocketPath}`;
  const socket = new WebSocket(url, { ca, generateMask: (mask) => mask.fill(0) }).on('error', () => undefined);
  await once(socket, 'open');
  return socket;
}

storeTest('settings that uWebSockets.js cannot honour select ws, or fail if uws is required', async (_, dir) => {
  const files = await writePemFiles(dir, pems);
  const outdated = await loadFromFiles(join(dir, 'outdated'));
  await writePemFiles(join(dir, 'outdated'), { key: '' });
  for (const [tls, reason] of [
    [await loadTls({ ...files, optional: true }), /plaintext/],
    [await loadTls({ ...files, requireClientCert: true }), /client certificates/],
    [await loadTls(pems), /not a file/],
    [outdated, /changed/],
  ] as const) {
    await assert.rejects(Server.listen({ tls, server: 'uws' }), { code: 'ERAFT_CONFIG', message: reason });
    await using server = await Server.listen({ tls });
    assert.equal(server.httpBackend?.kind, 'ws');
    assert.match(server.httpBackend.reason, reason);
  }
});

storeTest('the first certificate user moves new connections to ws, and keeps the existing ones', async (open, dir) => {
  const rootToken = 'r'.repeat(40);
  const options = { dir: join(dir, 'data'), tls: await writePemFiles(dir, pems), auth: true, rootToken };
  const store = await open(options);
  const { address } = await store.serve({ listen: ANY_LOCAL_PORT });
  await using root = await Client.connect(address, { tls: { ca }, token: rootToken, timeoutMs, silenceMs: timeoutMs });
  const states: string[] = [];
  root.on('state', (state) => states.push(state));
  await root.users.add('bob', { monitor: true });
  assert.match(formatStatus(await root.status()), /uWebSockets.js on node 1/);
  const alice = await issueClientCert('alice');
  assert.match(await sendAndReadReply(address, alice, getRequest('/metrics')), /^HTTP\/1.1 401/);
  const earlier = await handshake(address, alice);

  await root.users.add('alice', { certificate: true, monitor: true });
  earlier.write(getRequest('/metrics'));
  assert.match(await text(earlier), /^HTTP\/1.1 503.*Connection: close/s);
  assert.match(await sendAndReadReply(address, alice, getRequest('/metrics')), /^HTTP\/1.1 200/);
  const check = diagnose(await root.status()).checks.find(({ name }) => name === 'servers');
  assert.match(check?.observed ?? '', /^ws on node 1.*certificate/);
  assert.deepEqual(states, []);

  await root.close();
  await store.close();
  const restarted = await (await open(options)).serve({ listen: ANY_LOCAL_PORT });
  await using client = await Client.connect(restarted.address, { tls: alice, timeoutMs });
  assert.equal((await client.users.whoami()).name, 'alice');
});

storeTest('until the users are loaded, uws reports that it has not requested a certificate', async (_, dir) => {
  const certificates: unknown[] = [];
  const checkUpgrade: BackendHandlers['checkUpgrade'] = ({ certificate }) => void certificates.push(certificate);
  const runClient = async (backend: HttpBackend): Promise<void> => {
    for (const hasUsers of [undefined, false]) {
      backend.setHasCertificateUsers?.(hasUsers);
      await openWebSocket(backend.port);
    }
    assert.deepEqual([backend.kind, ...certificates], ['uws', CERTIFICATE_NOT_REQUESTED, undefined]);
  };
  await backendRunner('uws')({ checkUpgrade }, runClient, { tls: await loadFromFiles(dir) });
});

storeTest('after a fallback, the connections of both backends share one limit', async (_, dir) => {
  const runClient = async (backend: HttpBackend): Promise<void> => {
    const first = await openWebSocket(backend.port);
    backend.setHasCertificateUsers?.(true);
    await openWebSocket(backend.port);
    await assert.rejects(openWebSocket(backend.port));
    first.terminate();
    await pollUntil(() => openWebSocket(backend.port).catch(() => false));
  };
  await backendRunner('uws')({}, runClient, { tls: await loadFromFiles(dir), socketsMax: 2 });
});

storeTest('ws serves a reloaded certificate that uWebSockets.js cannot use', async (_, dir) => {
  let poll = (): unknown => undefined;
  const after = (_ms: number, callback: () => void) => {
    poll = callback;
    return { cancel: () => undefined };
  };
  const tls = await loadTls(await writePemFiles(dir, pems), { clock: { ...systemClock({ keepAlive: false }), after } });
  // This listener runs first, and simulates a chain that the library cannot send.
  tls.watch(() => Object.assign(tls.credentials, { hasIntermediateInCa: true }));
  await using server = await Server.listen({ tls, server: 'uws' });
  const next = await issueNodeCert(1);
  await writePemFiles(dir, next);
  await poll();
  await poll();
  assert.equal(await fetchServerCert(server.address), next.cert);
  assert.equal(server.httpBackend?.kind, 'ws');
});

for (const kind of HTTP_BACKENDS) {
  const withBackend = backendRunner(kind);

  storeTest(`${kind}: TLS 1.2 and 1.3 are accepted, but not TLS 1.1 or renegotiation`, async (_, dir) => {
    await using server = await Server.listen({ tls: await loadFromFiles(dir), server: kind });
    assert.equal((await handshake(server.address)).resume().getProtocol(), 'TLSv1.3');
    const obsolete = { minVersion: 'TLSv1', maxVersion: 'TLSv1.1', ciphers: 'ALL:@SECLEVEL=0' } as const;
    await assert.rejects(handshake(server.address, obsolete));
    const socket = (await handshake(server.address, { maxVersion: 'TLSv1.2' })).resume();
    const hasRenegotiated = await new Promise((resolve) => {
      for (const event of ['error', 'close']) socket.on(event, () => resolve(false));
      socket.renegotiate({}, (error) => resolve(!error));
    });
    socket.destroy();
    assert.equal(hasRenegotiated, false);
  });

  storeTest(`${kind}: connections that never start a handshake do not lock out other clients`, async (_, dir) => {
    const limits = { socketsMax: 16, connectionsMax: 8 };
    await using server = await Server.listen({ tls: await loadFromFiles(dir), server: kind, limits });
    for (let i = 0; i < 2 * limits.socketsMax; i++)
      await new Promise((resolve) =>
        connectPlain(parseHostPort(server.address))
          .on('connect', () => resolve(undefined))
          .on('error', resolve),
      );
    assert.match(await sendAndReadReply(server.address, { ca }, getRequest('/health')), /^HTTP\/1.1 200/);
  });

  storeTest(`${kind}: immediate replies during a bulk upload arrive completely and in order`, async (_, dir) => {
    const onOpen: BackendHandlers['onOpen'] = (socket) => ({
      ...NOOP_CONNECTION_EVENTS,
      onFrame: (bytes) => socket.send([bytes.subarray(0, 1)]),
    });
    const runClient = async ({ port }: HttpBackend): Promise<void> => {
      const socket = await openWebSocket(port);
      const sent = Array.from({ length: 250 }, (_, i) => i);
      const received: unknown[] = [];
      socket.on('message', (data: Buffer) => received.push(data[0]) === sent.length && socket.close());
      for (const i of sent) socket.send(Buffer.alloc(100_000, i));
      await once(socket, 'close');
      assert.deepEqual(received, sent);
    };
    await withBackend({ onOpen }, runClient, { tls: await loadFromFiles(dir), frameBytesMax: 100_000 });
  });

  storeTest(`${kind}: closing other connections does not break a bulk upload`, async (_, dir) => {
    const idleCount = 100;
    const serverSockets: BackendSocket[] = [];
    const onOpen: BackendHandlers['onOpen'] = (socket) => {
      serverSockets.push(socket);
      // Each frame closes the oldest connection. The last frame closes that of the uploader.
      return { ...NOOP_CONNECTION_EVENTS, onFrame: () => serverSockets.shift()?.close(1000, '') };
    };
    const runClient = async ({ port }: HttpBackend): Promise<void> => {
      const idle = await Promise.all(Array.from({ length: idleCount }, () => openWebSocket(port)));
      const uploader = await openWebSocket(port);
      const closed = [...idle, uploader].map(async (socket) => assert.equal((await once(socket, 'close'))[0], 1000));
      for (let i = 0; i <= idleCount; i++) uploader.send(Buffer.alloc(100_000));
      await Promise.all(closed);
    };
    await withBackend({ onOpen }, runClient, { tls: await loadFromFiles(dir), frameBytesMax: 100_000 });
  });

  storeTest(`${kind}: a shutdown right after a request delivers the response and the close frame`, async (_, dir) => {
    let closeBackend: () => unknown;
    const onOpen: BackendHandlers['onOpen'] = (socket) => ({
      ...NOOP_CONNECTION_EVENTS,
      onFrame() {
        socket.send([Buffer.from('last')]);
        socket.close(1001, '');
        queueMicrotask(closeBackend);
      },
    });
    const runClient = async (backend: HttpBackend): Promise<void> => {
      closeBackend = () => backend.close();
      const socket = await openWebSocket(backend.port);
      const messages: string[] = [];
      socket.on('message', (message) => messages.push(String(message))).send(Buffer.from('request'));
      assert.equal((await once(socket, 'close'))[0], 1001);
      assert.deepEqual(messages, ['last']);
    };
    await withBackend({ onOpen }, runClient, { tls: await loadFromFiles(dir) });
  });

  storeTest(`${kind}: responses that fill the socket arrive intact`, async (_, dir) => {
    const chunks = Array<Uint8Array>(400).fill(seededBytes(40_001, 1));
    const body = Buffer.concat(chunks);
    const onRequest: BackendHandlers['onRequest'] = async ({ path }, response) => {
      if (path === '/whole') return response.send(200, {}, body);
      response.start(200, {});
      for (const chunk of chunks) if (!response.write(chunk)) await response.drained();
      response.end();
    };
    const runClient = async ({ port }: HttpBackend): Promise<void> => {
      for (const path of ['/whole', '/stream']) {
        const [response] = (await once(get({ host: '127.0.0.1', port, path, ca }), 'response')) as [IncomingMessage];
        assert.ok(body.equals(await buffer(response)), path);
      }
    };
    await withBackend({ onRequest }, runClient, { tls: await loadFromFiles(dir) });
  });
}
