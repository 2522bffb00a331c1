// The TLS checks of the handshake between nodes. The safety argument is in ts/tls/identity.ts.
import { stampPeerFrameSequence } from '../proto/peer-frames.js';
import { encodePeerRefusal, type PeerHello } from '../proto/peer-hello.js';
import { authenticatedNodeId, checkNodeIdentity, isEncrypted } from '../tls/identity.js';
import type { Refusal } from './peer-error.js';
import type { TcpConnection } from './tcp-connection.js';

/**
 * Returns a refusal unless the certificate names the node that sent the hello. Accepts unencrypted connections, which
 * exist only if TLS is off or optional.
 */
export function validateCertificate({ socket }: TcpConnection, { node }: PeerHello): Refusal | null {
  const mismatch = isEncrypted(socket) ? checkNodeIdentity(authenticatedNodeId(socket), node) : undefined;
  if (mismatch === undefined) return null;
  const reason = `the connecting node's certificate ${mismatch}`;
  return { code: 'ERAFT_TLS', reason, publicReason: reason };
}

/**
 * Encodes the refusal for a connection that fails the TLS checks before its hello. It is the only frame sent on that
 * connection, so its sequence number is 0.
 */
export function encodeTlsRefusal(reason: string): Uint8Array {
  const frame = encodePeerRefusal({ code: 'ERAFT_TLS', reason });
  stampPeerFrameSequence(frame, 0);
  return frame;
}
