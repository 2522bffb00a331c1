import type { PeerHello, PeerRefusal } from '../proto/peer-hello.js';
import { describeTlsError } from '../tls/error-messages.js';
import { isEncrypted } from '../tls/identity.js';
import { formatHostPort, type HostPort } from './address.js';
import type { TcpConnection } from './tcp-connection.js';

/** The reason why this node refuses a peer, in a private and a public version. */
export interface Refusal extends PeerRefusal {
  /**
   * The reason that is sent to the other side, which may be an attacker. The inherited `reason` is more detailed, and
   * only for the local operator.
   */
  readonly publicReason: string;
}

/**
 * The reason why a peer is disconnected. A connected peer can have an error too, for example when a second process
 * tries to connect under its node id.
 */
export interface PeerError extends PeerRefusal {
  /** Whether this node refused the peer, the peer refused this node, or the peer is unreachable. */
  readonly source: 'local' | 'peer' | 'network';
  /**
   * True if this node itself found the error while checking a known peer, or if the peer reported it after completing
   * the handshake. An unauthenticated error could be forged, so it may be displayed but must have no other effect.
   */
  readonly isAuthenticated: boolean;
}

export function refusedLocally({ code, subjectNode, reason }: PeerRefusal, isAuthenticated: boolean): PeerError {
  return { source: 'local', code, subjectNode, reason, isAuthenticated };
}

export function refusedByPeer({ code, subjectNode, reason }: PeerRefusal, isAuthenticated: boolean): PeerError {
  return { source: 'peer', code, subjectNode, reason, isAuthenticated };
}

/** Describes a TLS or network failure of a dial. `closeReason` is reported if the socket error explains nothing. */
export function dialError({ host, port }: HostPort, connection: TcpConnection, closeReason: string): PeerError {
  const address = formatHostPort(host, port);
  const tlsError = describeTlsError(connection.error);
  if (tlsError !== undefined)
    return refusedLocally({ code: 'ERAFT_TLS', reason: `${address}: ${tlsError}` }, /* isAuthenticated */ false);
  const cause = closedDuringTlsHandshake(connection)
    ? TLS_HANGUP_MESSAGE
    : (NETWORK_ERRORS[connection.error?.code ?? ''] ?? (closeReason || 'the peer closed the connection'));
  const reason = `${address} is unreachable: ${cause}`;
  return { source: 'network', code: 'ERAFT_UNAVAILABLE', reason, isAuthenticated: false };
}

const TLS_HANGUP_MESSAGE =
  'the peer closed the connection during the TLS handshake. If it has no certificate yet, start this node with --tls-optional (tls.optional)';

const NETWORK_ERRORS: Readonly<Record<string, string>> = {
  ENOTFOUND: 'the host name does not resolve (ENOTFOUND); it is looked up again on each attempt',
  EAI_AGAIN: 'the DNS lookup failed temporarily (EAI_AGAIN); it is repeated on each attempt',
  ECONNREFUSED: 'connection refused (ECONNREFUSED)',
};

/**
 * Returns the refusal for a second process that runs with a copy of a connected peer's data directory. The message
 * identifies both processes by address and incarnation.
 */
export function duplicateNodeRefusal(
  firstHello: PeerHello,
  firstConnection: TcpConnection,
  secondHello: PeerHello,
  secondConnection: TcpConnection,
): PeerRefusal {
  const first = describeProcess(firstHello, firstConnection);
  const second = describeProcess(secondHello, secondConnection);
  const reason =
    `two processes run as node ${firstHello.node} with the same data: one at ${first}, which is connected, and ` +
    `one at ${second}, which is refused. Stop the copy before you restart anything: once a copy of a data directory ` +
    'has taken part in the cluster, the original must be replaced';
  return { code: 'ERAFT_DUPLICATE_NODE', reason };
}

function describeProcess({ clientAddress, incarnation }: PeerHello, { socket }: TcpConnection): string {
  const clients = clientAddress === undefined ? '' : `clients at ${clientAddress}, `;
  return `${socket.remoteAddress} (${clients}incarnation ${incarnation})`;
}

/** Returns whether the peer closed the connection during the TLS handshake, as a node without TLS does. */
export function closedDuringTlsHandshake({ socket, error }: TcpConnection): boolean {
  return isEncrypted(socket) && !socket.authorized && (socket.readableEnded || error?.code === 'ECONNRESET');
}
