import type { ErrorCode } from '../base/errors.js';
import type { PeerHello, PeerRefusal } from '../proto/peer-hello.js';
import { isEncrypted } from '../tls/identity.js';
import { tlsReason } from '../tls/reasons.js';
import type { HostPort } from './address.js';
import type { TcpLink } from './tcp-link.js';

/** The reason why this node refuses a peer. */
export interface Refusal extends PeerRefusal {
  /**
   * The reason that is sent to the other side, which may be an attacker. The inherited reason is for the local
   * operator.
   */
  readonly told: string;
}

/** The reason why a peer is disconnected, or a problem that exists despite a connection. */
export interface Trouble extends PeerRefusal {
  /** Whether this node refused the peer, the peer refused this node, or the peer is unreachable. */
  readonly by: 'us' | 'them' | 'network';
  /**
   * True if the peer has completed the handshake. An unauthenticated error may be displayed, but must have no other
   * effect.
   */
  readonly proven: boolean;
}

export function byUs({ code, subjectNode, reason }: PeerRefusal, proven: boolean): Trouble {
  return { by: 'us', code, subjectNode, reason, proven };
}

export function byThem({ code, subjectNode, reason }: PeerRefusal, proven: boolean): Trouble {
  return { by: 'them', code, subjectNode, reason, proven };
}

/** Describes a failed dial. The last argument is the cause to report if the socket error has no better explanation. */
export function unreachable({ host, port }: HostPort, link: TcpLink, why: string): Trouble {
  const fault = tlsReason(link.error);
  if (fault !== undefined) return byUs({ code: 'ERAFT_TLS', subjectNode: 0, reason: `${host}:${port}: ${fault}` }, false);
  const what = hungUpOnTls(link)
    ? HUNG_UP
    : (NETWORK_ERRORS[link.error?.code ?? ''] ?? (why || 'the peer closed the connection'));
  const code: ErrorCode = 'ERAFT_UNAVAILABLE';
  return { by: 'network', code, subjectNode: 0, reason: `${host}:${port} is unreachable: ${what}`, proven: false };
}

const HUNG_UP = 'the peer closed the connection during the TLS handshake. If it has no certificate yet, start this node with --tls-optional (tls.optional)';

const NETWORK_ERRORS: Readonly<Record<string, string>> = {
  ENOTFOUND: 'the host name does not resolve (ENOTFOUND); it is looked up again on each attempt',
  EAI_AGAIN: 'the DNS lookup failed temporarily (EAI_AGAIN); it is repeated on each attempt',
  ECONNREFUSED: 'connection refused (ECONNREFUSED)',
};

/**
 * Returns the refusal for a second process that runs with a copy of a connected peer's data directory. It names both.
 */
export function runsTwice(one: PeerHello, at: TcpLink, other: PeerHello, otherAt: TcpLink): PeerRefusal {
  const [first, second] = [placeOf(one, at), placeOf(other, otherAt)];
  const reason =
    `two processes run as node ${one.node} with the same data: one at ${first}, which is connected, and ` +
    `one at ${second}, which is refused. Stop one of them: a copied data directory must never run alongside its original`;
  return { code: 'ERAFT_REPLICA_TWICE', subjectNode: 0, reason };
}

function placeOf({ clientAddress, incarnation }: PeerHello, { socket }: TcpLink): string {
  const clients = clientAddress === '' ? '' : `clients at ${clientAddress}, `;
  return `${socket.remoteAddress} (${clients}incarnation ${incarnation})`;
}

/** Returns whether the peer closed the connection during the TLS handshake, as a node without TLS does. */
export function hungUpOnTls({ socket, error }: TcpLink): boolean {
  return isEncrypted(socket) && !socket.authorized && (socket.readableEnded || error?.code === 'ECONNRESET');
}
