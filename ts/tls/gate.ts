// Between a port and its protocol: tells TLS from plain bytes, shakes hands, and judges the caller's certificate.
// Whoever is refused is told why in the protocol of that port, since an alert of TLS reaches people as "connection reset".
import { constants } from 'node:crypto';
import type { Socket } from 'node:net';
import { createServer, type SecureContextOptions, type Server, type TLSSocket } from 'node:tls';
import type { Timer } from '../base/clock.js';
import { clientAt, nodeAt, whyNotNode } from './identity.js';
import { faultOf } from './reasons.js';
import type { Tls } from './tls.js';

export interface GateOptions {
  readonly callers: 'nodes' | 'clients';
  /** Of those that have not come in: beyond it the oldest gives way. Default: the port sees to that. */
  readonly waitingMax?: number;
  /** Gets those who may come in. */
  readonly pass: (socket: Socket) => void;
  /** The last bytes for those who may not. */
  readonly refusal: (why: string) => string | Uint8Array;
}

interface Waiting {
  readonly socket: Socket;
  readonly timer: Timer;
  /** As its port wants it, once it has come in. Who hangs up before that frees its place at once. */
  readonly allowHalfOpen: boolean;
}

/** The first byte of TLS, and of none of our protocols. */
const HANDSHAKE = 0x16;
/** Until a caller has come in, or has read why not. */
const WAIT_MS_MAX = 10_000;
const LOG_MS = 10_000;

const ONLY_TLS = {
  nodes: 'this port takes only TLS. Give the node --tls-ca, --tls-cert and --tls-key (tls)',
  clients: 'this port takes only TLS. Connect with --tls-ca (tls), https:// or rediss://',
} as const;

/** The port bounds how many connections there are. */
export class Gate {
  readonly #tls: Tls;
  readonly #o: GateOptions;
  readonly #server: Server;
  /** By `endsOf`, the oldest first. */
  readonly #waiting = new Map<string, Waiting>();
  readonly #certified = new Set<Socket>();
  readonly #stopWatching: () => void;
  #loggedAt = Number.NEGATIVE_INFINITY;

  constructor(tls: Tls, options: GateOptions) {
    this.#tls = tls;
    this.#o = options;
    const requestCert = tls.options.ca !== undefined; // else any public authority could name a user
    this.#server = createServer({ ...this.#context, requestCert, rejectUnauthorized: false });
    this.#server.on('secureConnection', (socket) => this.#onSecure(socket));
    this.#server.on('tlsClientError', (_, socket) => socket.destroy());
    this.#stopWatching = tls.watch((trustsLess) => {
      this.#server.setSecureContext(this.#context);
      if (trustsLess) for (const socket of [...this.#certified, ...this.waiting]) socket.destroy();
    });
  }

  /** Those that have not come in, the oldest first. */
  get waiting(): Socket[] {
    return [...this.#waiting.values()].map(({ socket }) => socket).filter(({ destroyed }) => !destroyed);
  }

  take(socket: Socket): void {
    const ends = endsOf(socket);
    const drop = (): void => void socket.destroy();
    const timer = this.#tls.clock.after(WAIT_MS_MAX, drop);
    this.#waiting.get(ends)?.socket.destroy(); // it was reset, and does not know yet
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

  /** Those that have come in stay. */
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

  /** A session that is resumed or negotiated again would escape the check of its certificate. */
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
    if (isShown && !socket.authorized) return `the caller's certificate ${faultOf(String(socket.authorizationError))}`;
    if (this.#o.callers === 'nodes') {
      if (!isShown) return 'this port is for nodes, and the caller has shown no certificate';
      return nodeAt(socket) === 0 ? `the caller's certificate ${whyNotNode(0, 0)}` : '';
    }
    const isMissing = this.#tls.options.requireClientCert === true && clientAt(socket) === undefined;
    return isMissing
      ? 'this port needs the certificate of a client. Give --tls-cert and --tls-key (tls.cert, tls.key)'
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

  /** What it still sends is read: closing at once could take the answer away from it. */
  #refuse(socket: Socket, why: string): void {
    socket.resume().end(this.#o.refusal(why));
    const { clock, logger } = this.#tls;
    if (clock.now() - this.#loggedAt < LOG_MS) return;
    this.#loggedAt = clock.now();
    logger.warn('a caller was refused', { code: 'ERAFT_TLS', from: socket.remoteAddress, port: socket.localPort, why });
  }
}

/** The same for a socket and the TLS upon it, between which Node shows no link. */
function endsOf({ remoteAddress, remotePort, localAddress }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress}`;
}
