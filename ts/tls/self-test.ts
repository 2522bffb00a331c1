// A node performs a TLS handshake with itself before it uses a certificate, because only OpenSSL can fully validate a
// chain. Open connections survive a reload, so a bad certificate would otherwise go unnoticed until the next restart,
// and then fail on all nodes at once.

import { Duplex } from 'node:stream';
import { connect, createServer } from 'node:tls';
import { EraftError } from '../base/errors.js';
import { queueMicrotask } from '../base/timers.js';
import type { TlsCredentials } from './credentials.js';
import { describeCertificateError } from './error-messages.js';

/**
 * Runs a mutual TLS handshake over in-memory streams.
 *
 * @throws {@link EraftError} `ERAFT_TLS` if it fails.
 */
export async function verifyWithSelfHandshake({ pems, context }: TlsCredentials): Promise<void> {
  const clientStream: Duplex = duplexWritingTo(() => serverStream);
  const serverStream: Duplex = duplexWritingTo(() => clientStream);
  const problem = await new Promise<string | undefined>((resolve) => {
    const onError = ({ code = 'UNSPECIFIED', message }: NodeJS.ErrnoException): void =>
      resolve(code === 'UNSPECIFIED' ? message : code);
    createServer({ ...pems, requestCert: true, rejectUnauthorized: false })
      .on('secureConnection', (socket) => {
        socket.on('error', onError);
        resolve(socket.authorizationError ? String(socket.authorizationError) : undefined);
      })
      .on('tlsClientError', onError)
      .emit('connection', serverStream);
    connect({
      socket: clientStream,
      secureContext: context,
      rejectUnauthorized: true,
      checkServerIdentity: () => undefined,
    }).on('error', onError);
  });
  clientStream.destroy();
  serverStream.destroy();
  if (problem !== undefined)
    throw new EraftError(
      'ERAFT_TLS',
      `other nodes would reject the certificate, because it or one of its issuers ${describeCertificateError(problem)}`,
    );
}

function duplexWritingTo(other: () => Duplex): Duplex {
  return new Duplex({
    read: () => undefined,
    write(chunk, _encoding, done) {
      queueMicrotask(() => {
        other().push(chunk);
        done();
      });
    },
  });
}
