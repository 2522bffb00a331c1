// Accepts connections for a listener: detects TLS or plaintext, performs the handshake and checks the client
// certificate. A rejection is explained in the listener's own protocol, because users see a TLS alert only as
// "connection reset".
import { constants } from 'node:crypto';
import type { Socket } from 'node:net';
import { createServer, type SecureContextOptions, type Server, type TLSSocket } from 'node:tls';
import type { Timer } from '../base/clock.js';
import { clientAt, nodeAt, whyNotNode } from './identity.js';
import { faultOf } from './reasons.js';
import type { Tls } from './tls.js';

export interface GateOptions {
  readonly callers: 'nodes' | 'clients';
  /**
   * The maximum number of connections that are not yet admitted. Beyond it, the oldest is closed. Default: unlimited,
   * for listeners that enforce their own limit.
   */
  readonly waitingMax?: number;
  /** Receives each admitted connection. */
  readonly pass: (socket: Socket) => void;
  /** Encodes the message that is sent to a rejected connection before it is closed. */
  readonly refusal: (why: string) => string | Uint8Array;
}

interface Waiting {
  readonly socket: Socket;
  readonly timer: Timer;
  /**
   * The listener's setting, restored on admission. Until then it is off, so that a disconnect frees the slot
   * immediately.
   */
  readonly allowHalfOpen: boolean;
}

/** The first byte of a TLS handshake. None of eraft's plaintext protocols starts with it. */
const HANDSHAKE = 0x16;
/** The time limit for a connection to be admitted, or to read its rejection. */
const WAIT_MS_MAX = 10_000;
const LOG_MS = 10_000;

const ONLY_TLS = {
  nodes: 'this port accepts only TLS. Start the node with --tls-ca, --tls-cert and --tls-key (the tls option)',
  clients: 'this port accepts only TLS. Connect with --tls-ca (the tls option), https:// or rediss://',
} as const;

/**
 * The TLS termination of one listener. The listener remains responsible for limiting the total number of connections.
 */
export class Gate {
  readonly #tls: Tls;
  readonly #o: GateOptions;
  readonly #server: Server;
  /** Keyed by `connectionKey`, oldest first. */
  readonly #waiting = new Map<string, Waiting>();
  readonly #certified = new Set<Socket>();
  readonly #stopWatching: () => void;
  #loggedAt = Number.NEGATIVE_INFINITY;

  constructor(tls: Tls, options: GateOptions) {
    this.#tls = tls;
    this.#o = options;
    // Without `ca`, a certificate from any public CA would be accepted as a user's identity.
    const requestCert = tls.options.ca !== undefined;
    this.#server = createServer({ ...this.#context, requestCert, rejectUnauthorized: false });
    this.#server.on('secureConnection', (socket) => this.#onSecure(socket));
    this.#server.on('tlsClientError', (_, socket) => socket.destroy());
    this.#stopWatching = tls.watch((trustsLess) => {
      this.#server.setSecureContext(this.#context);
      if (trustsLess) for (const socket of [...this.#certified, ...this.waiting]) socket.destroy();
    });
  }

  /** The connections that are not yet admitted, oldest first. */
  get waiting(): Socket[] {
    return [...this.#waiting.values()].map(({ socket }) => socket).filter(({ destroyed }) => !destroyed);
  }

  take(socket: Socket): void {
    const ends = endsOf(socket);
    const drop = (): void => void socket.destroy();
    const timer = this.#tls.clock.after(WAIT_MS_MAX, drop);
    // An earlier connection from the same address was reset, but is still open here.
    this.#waiting.get(ends)?.socket.destroy();
    this.#waiting.set(ends, { socket, timer, allowHalfOpen: socket.allowHalfOpen });
    this.#makeRoom();
    socket.allowHalfOpen = false;
    socket.on('error', drop);
    socket.once('close', () => {
      timer.cancel();
      if (this.#waiting.get(ends)?.socket === socket) this.#waiting.delete(ends);
    });
    socket.once('data', (first) => {
      socket.pause().unshift(first);
      if (first[0] === HANDSHAKE) this.#server.emit('connection', socket);
      else if (this.#tls.isOptional) this.#passPlain(socket);
      else this.#refuse(socket, ONLY_TLS[this.#o.callers]);
    });
  }

  /** Closes the pending connections. Admitted connections stay open. */
  close(): void {
    this.#stopWatching();
    for (const socket of this.waiting) socket.destroy();
  }

  #makeRoom(): void {
    const { waitingMax = Number.POSITIVE_INFINITY } = this.#o;
    for (const [ends, { socket }] of this.#waiting) {
      if (this.#waiting.size <= Math.ceil(waitingMax)) return;
      this.#waiting.delete(ends);
      socket.destroy();
    }
  }

  /** Disables session resumption and renegotiation, which would bypass the certificate check. */
  get #context(): SecureContextOptions {
    const secureOptions = constants.SSL_OP_NO_TICKET | constants.SSL_OP_NO_RENEGOTIATION;
    return { ...this.#tls.material.texts, minVersion: 'TLSv1.2', secureOptions };
  }

  #onSecure(socket: TLSSocket): void {
    socket.on('error', () => socket.destroy());
    const why = this.#objectionTo(socket);
    if (why !== '') {
      this.#refuse(socket, why);
      return;
    }
    if (socket.authorized) this.#certified.add(socket.once('close', () => this.#certified.delete(socket)));
    this.#pass(socket);
  }

  #objectionTo(socket: TLSSocket): string {
    const isShown = socket.getPeerCertificate()?.raw !== undefined;
    if (isShown && !socket.authorized) return `the client certificate ${faultOf(String(socket.authorizationError))}`;
    if (this.#o.callers === 'nodes') {
      if (!isShown) return 'this port is for nodes and requires a node certificate, but none was presented';
      return nodeAt(socket) === 0 ? `the client certificate ${whyNotNode(0, 0)}` : '';
    }
    const isMissing = this.#tls.options.requireClientCert === true && clientAt(socket) === undefined;
    return isMissing
      ? 'this port requires a client certificate. Set --tls-cert and --tls-key (tls.cert, tls.key)'
      : '';
  }

  #passPlain(socket: Socket): void {
    this.#tls.plainConnections++;
    socket.once('close', () => this.#tls.plainConnections--);
    this.#pass(socket);
    socket.resume();
  }

  #pass(socket: Socket): void {
    const ends = endsOf(socket);
    const waiting = this.#waiting.get(ends);
    if (waiting === undefined) {
      socket.destroy();
      return;
    }
    this.#waiting.delete(ends);
    waiting.timer.cancel();
    socket.allowHalfOpen = waiting.allowHalfOpen;
    this.#o.pass(socket);
  }

  /**
   * Sends the rejection, and keeps draining input: closing with unread data could reset the connection and discard the
   * message.
   */
  #refuse(socket: Socket, why: string): void {
    socket.resume().end(this.#o.refusal(why));
    const { clock, logger } = this.#tls;
    if (clock.now() - this.#loggedAt < LOG_MS) return;
    this.#loggedAt = clock.now();
    logger.warn('rejected a connection', { code: 'ERAFT_TLS', from: socket.remoteAddress, port: socket.localPort, why });
  }
}

/**
 * Returns a key that is equal for a TCP socket and the TLS socket that wraps it, because Node.js does not link the two.
 */
function endsOf({ remoteAddress, remotePort, localAddress }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress}`;
}
