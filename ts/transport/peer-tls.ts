// The TLS checks of the peer handshake. The safety argument is in ts/tls/identity.ts.
import { stampPeerFrameSequence } from '../proto/peer-frames.js';
import { encodePeerRefusal, type PeerHello } from '../proto/peer-hello.js';
import { isEncrypted, nodeAt, whyNotNode } from '../tls/identity.js';
import type { TcpLink } from './tcp-link.js';
import type { Refusal } from './trouble.js';

/**
 * Returns a refusal unless the certificate names the node that sent the hello. Accepts unencrypted connections, which
 * exist only if TLS is off or optional.
 */
export function judgeCertificate({ socket }: TcpLink, { node }: PeerHello): Refusal | null {
  const fault = isEncrypted(socket) ? whyNotNode(nodeAt(socket), node) : '';
  const why = `the connecting node's certificate ${fault}`;
  return fault === '' ? null : { code: 'ERAFT_TLS', subjectNode: 0, reason: why, told: why };
}

/** Encodes the only frame that is sent on a connection which fails the TLS checks before its hello. */
export function refusalAtGate(why: string): Uint8Array {
  const frame = encodePeerRefusal({ code: 'ERAFT_TLS', subjectNode: 0, reason: why });
  stampPeerFrameSequence(frame, 0);
  return frame;
}
