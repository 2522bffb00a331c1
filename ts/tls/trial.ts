// A node performs a TLS handshake with itself before it uses a certificate, because only OpenSSL can fully validate a
// chain. Open connections survive a reload, so a bad certificate would otherwise go unnoticed until the next restart,
// and then fail on all nodes at once.
import { Duplex } from 'node:stream';
import { connect, createServer } from 'node:tls';
import { EraftError } from '../base/errors.js';
import type { Material } from './material.js';
import { faultOf } from './reasons.js';

/**
 * Runs a mutual TLS handshake over in-memory streams.
 *
 * @throws {@link EraftError} `ERAFT_TLS` if it fails.
 */
export async function tryAsPeer({ texts, context }: Material): Promise<void> {
  const near: Duplex = endTo(() => far);
  const far: Duplex = endTo(() => near);
  const fault = await new Promise<string>((resolve) => {
    const failed = ({ code = 'UNSPECIFIED', message }: NodeJS.ErrnoException): void =>
      resolve(code === 'UNSPECIFIED' ? message : code);
    createServer({ ...texts, requestCert: true, rejectUnauthorized: false })
      .on('secureConnection', (socket) => resolve(String(socket.on('error', failed).authorizationError ?? '')))
      .on('tlsClientError', failed)
      .emit('connection', far);
    connect({
      socket: near,
      secureContext: context,
      rejectUnauthorized: true,
      checkServerIdentity: () => undefined,
    }).on('error', failed);
  });
  near.destroy();
  far.destroy();
  if (fault !== '')
    throw new EraftError(
      'ERAFT_TLS',
      `other nodes would reject the certificate, because it or one of its issuers ${faultOf(fault)}`,
    );
}

function endTo(other: () => Duplex): Duplex {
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
