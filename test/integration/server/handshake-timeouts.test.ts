// Tests that both HTTP backends close a connection that never completes its TLS handshake or the headers of a request.
// The deadlines of uWebSockets.js are fixed, so all cases wait for them concurrently.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { describe, test } from 'node:test';
import { connect as connectTls } from 'node:tls';
import type { HttpBackend } from '../../../ts/server/backends/backend.js';
import { loadTls } from '../../../ts/tls/load.js';
import { ca, issueNodeCert, pollUntil, sendAndReadReply, writePemFiles } from '../../support/certificates.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';
import { backendRunner, HTTP_BACKENDS } from '../../support/http.js';

interface SlowClient {
  readonly name: string;
  /** `stalled` is a plain socket to a TLS port. */
  readonly transports: readonly ('plain' | 'tls' | 'stalled')[];
  /** If set, the client first completes a request. */
  readonly isKeptAlive?: boolean;
  readonly prefix: string;
  /** Repeated for as long as the connection is open. */
  readonly trickle: string;
}

const host = '127.0.0.1';
const TRICKLE_INTERVAL_MS = 500;
const REQUEST = 'GET / HTTP/1.1\r\nHost: a\r\n\r\n';
const INCOMPLETE_HEADERS = 'GET / HTTP/1.1\r\nHost: a\r\nCookie: ';
/** The headers of a TLS record and of the ClientHello of 4,092 bytes that it contains. */
const INCOMPLETE_HELLO = '\x16\x03\x01\x10\x00\x01\x00\x0f\xfc';
const transports = ['plain', 'tls'] as const;

const SLOW_CLIENTS: readonly SlowClient[] = [
  { name: 'sends nothing', transports: [...transports, 'stalled'], prefix: '', trickle: '' },
  { name: 'stops in its TLS handshake', transports: ['stalled'], prefix: INCOMPLETE_HELLO, trickle: '' },
  { name: 'trickles its TLS handshake', transports: ['stalled'], prefix: INCOMPLETE_HELLO, trickle: 'a' },
  { name: 'trickles blank lines', transports, prefix: '', trickle: '\r\n' },
  { name: 'trickles its request line', transports, prefix: 'GET /', trickle: 'a' },
  { name: 'trickles its headers', transports, prefix: INCOMPLETE_HEADERS, trickle: 'a' },
  { name: 'trickles its second request', transports, isKeptAlive: true, prefix: INCOMPLETE_HEADERS, trickle: 'a' },
];

const pems = await issueNodeCert(1);

/** Resolves when the server has closed the connection. */
async function runSlowClient(socket: Socket, { isKeptAlive, prefix, trickle }: SlowClient): Promise<void> {
  const closed = new Promise((resolve) => socket.on('error', () => undefined).once('close', resolve));
  if (isKeptAlive) {
    socket.write(REQUEST);
    await once(socket, 'data');
  }
  socket.resume().write(prefix, 'latin1');
  const timer = setInterval(() => socket.write(trickle), TRICKLE_INTERVAL_MS);
  await closed;
  clearInterval(timer);
}

describe('handshake timeouts', { concurrency: true, timeout: TEST_TIMEOUT_MS }, () => {
  for (const kind of HTTP_BACKENDS)
    for (const client of SLOW_CLIENTS)
      for (const transport of client.transports)
        test(`${kind}, ${transport}: a client that ${client.name} is disconnected, which frees its place`, () =>
          withTempDir(async (dir) => {
            const tls = transport === 'plain' ? undefined : await loadTls(await writePemFiles(dir, pems));
            const runClient = async ({ port }: HttpBackend): Promise<void> => {
              const socket = transport === 'tls' ? connectTls({ host, port, ca }) : connect({ host, port });
              await once(socket, transport === 'tls' ? 'secureConnect' : 'connect');
              await runSlowClient(socket, client);
              let response = '';
              await pollUntil(async () => {
                response = await sendAndReadReply(`${host}:${port}`, tls && { ca }, REQUEST);
                return response !== '';
              });
              assert.match(response, /^HTTP\/1.1 404/);
            };
            await backendRunner(kind)({}, runClient, { tls, socketsMax: 1 });
          }));
});
