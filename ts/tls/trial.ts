// A node shakes hands with itself before it takes a certificate. Only OpenSSL knows all that can be wrong with a chain, and open
// connections stay: else a bad one would show at the next restart, on all nodes at once.
import { Duplex } from 'node:stream';
import { connect, createServer } from 'node:tls';
import { EraftError } from '../base/errors.js';
import type { Material } from './material.js';
import { faultOf } from './reasons.js';

/** In memory. @throws EraftError (rejects) ERAFT_TLS */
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
      `other nodes would refuse the certificate: it, or one above it, ${faultOf(fault)}`,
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
