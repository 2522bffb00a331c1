// Accepts connections for a listener: detects TLS or plaintext, performs the handshake and checks the client
// certificate. A rejection is explained in the listener's own protocol, because users see a TLS alert only as
// "connection reset".
import { constants } from 'node:crypto';
import type { Socket } from 'node:net';
import { createServer, type SecureContextOptions, type Server, type TLSSocket } from 'node:tls';
import type { Clock, Timer } from '../base/clock.js';
import { type Logger, throttledWarn } from '../base/logger.js';
import type { SharedNumber } from '../base/shared-numbers.js';
import type { TlsCredentials } from './credentials.js';
import { describeCertificateError } from './error-messages.js';
import { authenticatedClientName, authenticatedNodeId, NOT_A_NODE, NOT_A_NODE_MESSAGE } from './identity.js';
import type { ClientCerts } from './options.js';
import { TLS_REQUIRED_MESSAGE } from './probe.js';
import { limitTlsRecords } from './record-limits.js';

/** @param caRemoved - True if a CA is no longer trusted, so that existing connections must authenticate again. */
export type ReloadListener = (caRemoved: boolean) => void;

/** The certificates and the admission policy that all acceptors of a node share. */
export interface TlsCredentialSource {
  readonly credentials: TlsCredentials;
  readonly hasCa: boolean;
  readonly clientCerts: ClientCerts;
  readonly isOptional: boolean;
  readonly plainConnections: SharedNumber;
  watch(onReload: ReloadListener): () => void;
}

export interface TlsAcceptorOptions {
  readonly accepts: 'nodes' | 'clients';
  /**
   * The maximum number of connections that are not yet admitted. Beyond it, the oldest is closed. Default: unlimited,
   * for listeners that enforce their own limit.
   */
  readonly pendingMax?: number;
  /** Receives each admitted connection. */
  readonly onAccepted: (socket: Socket) => void;
  /** Encodes the message that is sent to a rejected connection before it is closed. */
  readonly encodeRejection: (reason: string) => string | Uint8Array;
}

interface PendingConnection {
  readonly socket: Socket;
  readonly timer: Timer;
  /**
   * The socket's original setting, which is restored once the connection is admitted. Until then it is off, so that a
   * client's disconnect closes the socket immediately.
   */
  readonly allowHalfOpen: boolean;
}

/** The first byte of a TLS handshake. None of eraft's plaintext protocols starts with it. */
const TLS_HANDSHAKE_BYTE = 0x16;
/** The time limit for a connection to be admitted, or to read its rejection. */
const PENDING_TIMEOUT_MS = 10_000;

const TLS_REQUIRED_MESSAGES = {
  nodes: 'this port accepts only TLS. Start the node with --tls-ca, --tls-cert and --tls-key (the tls option)',
  clients: TLS_REQUIRED_MESSAGE,
} as const;

/**
 * The TLS termination of one listener. The listener remains responsible for limiting the total number of connections.
 */
export class TlsAcceptor {
  readonly #tls: TlsCredentialSource;
  readonly #clock: Clock;
  readonly #warn: Logger['warn'];
  readonly #options: TlsAcceptorOptions;
  readonly #server: Server;
  /** Keyed by `connectionKey`, oldest first. */
  readonly #pending = new Map<string, PendingConnection>();
  readonly #authenticatedSockets = new Set<Socket>();
  readonly #stopWatching: () => void;

  constructor(tls: TlsCredentialSource, clock: Clock, logger: Logger, options: TlsAcceptorOptions) {
    this.#tls = tls;
    this.#clock = clock;
    this.#warn = throttledWarn(logger, clock);
    this.#options = options;
    // Without `ca`, a certificate from any public CA would be accepted as a user's identity.
    const requestCert = tls.hasCa && (options.accepts === 'nodes' || tls.clientCerts !== 'off');
    // `#checkCertificate` rejects unauthorized clients instead of node:tls, so that they are told the reason.
    this.#server = createServer({ ...this.#contextOptions, requestCert, rejectUnauthorized: false });
    this.#server.on('secureConnection', (socket) => this.#onSecure(socket));
    this.#server.on('tlsClientError', (_, socket) => socket.destroy());
    this.#stopWatching = tls.watch((caRemoved) => {
      this.#server.setSecureContext(this.#contextOptions);
      if (caRemoved) for (const socket of [...this.#authenticatedSockets, ...this.pendingSockets]) socket.destroy();
    });
  }

  /** The connections that are not yet admitted, oldest first. */
  get pendingSockets(): Socket[] {
    return [...this.#pending.values()].map(({ socket }) => socket).filter(({ destroyed }) => !destroyed);
  }

  accept(socket: Socket): void {
    const key = connectionKey(socket);
    const drop = (): void => void socket.destroy();
    const timer = this.#clock.after(PENDING_TIMEOUT_MS, drop);
    // An earlier connection from the same address was reset, but is still open here.
    this.#pending.get(key)?.socket.destroy();
    this.#pending.set(key, { socket, timer, allowHalfOpen: socket.allowHalfOpen });
    this.#evictOldestPending();
    socket.allowHalfOpen = false;
    socket.on('error', drop);
    socket.once('close', () => {
      timer.cancel();
      if (this.#pending.get(key)?.socket === socket) this.#pending.delete(key);
    });
    socket.once('data', (firstChunk) => {
      socket.pause().unshift(firstChunk);
      if (firstChunk[0] === TLS_HANDSHAKE_BYTE) this.#server.emit('connection', socket);
      else if (this.#tls.isOptional) this.#admitPlaintext(socket);
      else this.#reject(socket, TLS_REQUIRED_MESSAGES[this.#options.accepts]);
    });
  }

  /** Closes the pending connections. Admitted connections stay open. */
  close(): void {
    this.#stopWatching();
    for (const socket of this.pendingSockets) socket.destroy();
  }

  #evictOldestPending(): void {
    const { pendingMax = Number.POSITIVE_INFINITY } = this.#options;
    for (const [key, { socket }] of this.#pending) {
      if (this.#pending.size <= Math.ceil(pendingMax)) return;
      this.#pending.delete(key);
      socket.destroy();
    }
  }

  /** Disables session resumption and renegotiation, which would bypass the certificate check. */
  get #contextOptions(): SecureContextOptions {
    const secureOptions = constants.SSL_OP_NO_TICKET | constants.SSL_OP_NO_RENEGOTIATION;
    return { ...this.#tls.credentials.pems, minVersion: 'TLSv1.2', secureOptions };
  }

  #onSecure(socket: TLSSocket): void {
    socket.on('error', () => socket.destroy());
    const reason = this.#checkCertificate(socket);
    if (reason !== undefined) {
      this.#reject(socket, reason);
      return;
    }
    if (socket.authorized) {
      this.#authenticatedSockets.add(socket);
      socket.once('close', () => this.#authenticatedSockets.delete(socket));
    }
    this.#admit(socket);
  }

  /** Returns the reason to reject the client's certificate, or undefined if it is acceptable. */
  #checkCertificate(socket: TLSSocket): string | undefined {
    const hasCertificate = socket.getPeerCertificate()?.raw !== undefined;
    if (hasCertificate && !socket.authorized)
      return `the client certificate ${describeCertificateError(String(socket.authorizationError))}`;
    if (this.#options.accepts === 'nodes') {
      if (!hasCertificate) return 'this port is for nodes and requires a node certificate, but none was presented';
      return authenticatedNodeId(socket) === NOT_A_NODE ? `the client certificate ${NOT_A_NODE_MESSAGE}` : undefined;
    }
    const isMissing = this.#tls.clientCerts === 'required' && authenticatedClientName(socket) === undefined;
    return isMissing
      ? 'this port requires a client certificate. Set --tls-cert and --tls-key (tls.cert, tls.key)'
      : undefined;
  }

  #admitPlaintext(socket: Socket): void {
    this.#tls.plainConnections.add(1);
    socket.once('close', () => this.#tls.plainConnections.add(-1));
    this.#admit(socket);
    socket.resume();
  }

  #admit(socket: Socket): void {
    const key = connectionKey(socket);
    const pending = this.#pending.get(key);
    if (pending === undefined) {
      socket.destroy();
      return;
    }
    this.#pending.delete(key);
    pending.timer.cancel();
    socket.allowHalfOpen = pending.allowHalfOpen;
    this.#options.onAccepted(socket);
  }

  /**
   * Sends the rejection, and keeps draining input: closing with unread data could reset the connection and discard the
   * message. One read per event-loop turn is enough for that, and keeps a fast sender from delaying other connections.
   */
  #reject(socket: Socket, reason: string): void {
    limitTlsRecords(socket, this.#clock, /* isAuthenticated */ () => false);
    socket.on('data', () => {
      socket.pause();
      this.#clock.endOfTurn(() => socket.resume());
    });
    socket.resume().end(this.#options.encodeRejection(reason));
    this.#warn('rejected a connection', {
      code: 'ERAFT_TLS',
      from: socket.remoteAddress,
      port: socket.localPort,
      reason,
    });
  }
}

/**
 * Returns a key that is equal for a TCP socket and the TLS socket that wraps it, because Node.js does not link the two.
 */
function connectionKey({ remoteAddress, remotePort, localAddress }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress}`;
}
