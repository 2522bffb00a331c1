import { createServer, type Server, type Socket } from 'node:net';
import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import { encodeJoinFrame, PEER_FRAME } from '../proto/peer-frames.js';
import { PEER_HELLO_BYTES_MAX } from '../proto/peer-hello.js';
import type { Gate } from '../tls/gate.js';
import { nodeAt } from '../tls/identity.js';
import type { Tls } from '../tls/tls.js';
import { type HostPort, parseHostPort } from './address.js';
import { FrameReader } from './frame-reader.js';
import type { NetworkHost } from './network.js';
import { refusalAtGate } from './peer-tls.js';
import { type LinkEvents, TcpLink } from './tcp-link.js';

export interface PeerPortOptions {
  /** The `host:port` to listen on. */
  readonly listen: string;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly keepAlive: boolean;
  readonly tls?: Tls | undefined;
  /** The handlers for every accepted connection. */
  readonly events: LinkEvents;
  /** Called once per change, with the reason why the port is not listening, or with an empty string once it is. */
  readonly onListening: (problem: string) => void;
}

const STRANGERS_MAX = 64; // connections that have not completed the handshake
const GUESTS_MAX = 16;
const SILENT_LOOKS_MAX = 6; // in watchdog ticks
const LISTEN_RETRY_MS = 1_000;
const CLOSE_MS = 500; // how long `close` waits for slow peers to read the last bytes

/**
 * Listen errors that may pass: the name does not resolve yet, the address is not assigned yet, or file descriptors ran
 * out.
 */
const PASSING: ReadonlySet<string> = new Set(['ENOTFOUND', 'EAI_AGAIN', 'EADDRNOTAVAIL', 'EMFILE', 'ENFILE']);

/**
 * Accepts connections on the peer port. Anyone can connect, so the number of unauthenticated connections is limited. At
 * the limit, the oldest one from the address with the most connections is closed. A real peer sends its hello at once,
 * so it is unlikely to be evicted.
 */
export class PeerPort {
  readonly #o: PeerPortOptions;
  readonly #address: HostPort;
  readonly #server: Server;
  readonly #strangers = new Set<TcpLink>();
  readonly #guests = new Set<TcpLink>(); // connections with a join request in progress
  readonly #sockets = new Set<Socket>(); // the server closes only after all of these have
  #gate: Gate | undefined;
  #problem = '';
  #closed = false;

  /** @throws EraftError `ERAFT_CONFIG` if the listen address is invalid. */
  constructor(options: PeerPortOptions) {
    this.#o = options;
    this.#address = parseHostPort(options.listen);
    this.#server = createServer({ noDelay: true }, (socket) => this.#accept(socket));
    if (!options.keepAlive) this.#server.unref();
  }

  /**
   * Resolves once the port is listening, or once a retry is scheduled after a transient error.
   * @throws EraftError `ERAFT_PORT_IN_USE` or `ERAFT_IO`.
   */
  async open(): Promise<void> {
    try {
      await this.#listen();
    } catch (error) {
      const { code = '', message } = error as NodeJS.ErrnoException;
      const taken = code === 'EADDRINUSE';
      const what = `cannot listen for peers on ${this.#o.listen}: ${taken ? 'the address is already in use' : message}`;
      if (!PASSING.has(code)) throw new EraftError(taken ? 'ERAFT_PORT_IN_USE' : 'ERAFT_IO', what, { cause: error });
      this.#tryLater(what);
    }
    this.#gate = this.#o.tls?.gate({ callers: 'nodes', pass: (socket) => this.#meet(socket), refusal: refusalAtGate });
  }

  /** The bound port, which is useful if the OS chose it. Zero while not listening. */
  get port(): number {
    const address = this.#server.address();
    return typeof address === 'object' && address !== null ? address.port : 0;
  }

  /** Stops tracking a connection that has completed the handshake or has closed. */
  forget(link: TcpLink): void {
    this.#strangers.delete(link);
    this.#guests.delete(link);
  }

  /** Passes a join request to the handler, and exempts its connection from the handshake timeout. */
  receive(link: TcpLink, question: Uint8Array, host: Pick<NetworkHost, 'onGuest'>): void {
    if (this.#guests.has(link) || this.#guests.size >= GUESTS_MAX) {
      link.close('too many concurrent join requests');
      return;
    }
    this.#strangers.delete(link);
    this.#guests.add(link);
    host.onGuest(question, {
      node: nodeAt(link.socket),
      get alive() {
        return link.open;
      },
      answer: (frame) => {
        link.send(encodeJoinFrame(PEER_FRAME.joinReply, frame), []);
        link.end('answered');
      },
    });
  }

  /** Closes unauthenticated connections that have been silent for too long. */
  look(): void {
    for (const link of [...this.#strangers]) if (++link.quietIn > SILENT_LOOKS_MAX) link.close('timed out waiting for a hello');
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#gate?.close();
    for (const link of [...this.#strangers, ...this.#guests]) link.close('closing');
    if (!this.#server.listening) return;
    const force = this.#o.clock.after(CLOSE_MS, () => {
      for (const socket of this.#sockets) socket.destroy();
    });
    await new Promise<void>((done) => this.#server.close(() => done()));
    force.cancel();
  }

  #listen(): Promise<void> {
    const server = this.#server;
    return new Promise((resolve, reject) => {
      const onListening = (): void => {
        server.off('error', onError);
        server.on('error', (error) => this.#o.logger.warn('cannot accept a peer connection', { error }));
        if (this.#closed) server.close();
        resolve();
      };
      const onError = (error: Error): void => {
        server.off('listening', onListening); // a retry registers a new listener
        reject(error);
      };
      server.once('error', onError);
      server.once('listening', onListening);
      server.listen(this.#address);
    });
  }

  #tryLater(problem: string): void {
    if (this.#closed) return;
    this.#say(problem);
    this.#o.clock.after(LISTEN_RETRY_MS, () => {
      if (this.#closed) return;
      this.#listen().then(
        () => this.#say(''),
        (error: Error) => this.#tryLater(`cannot listen for peers on ${this.#o.listen}: ${error.message}`),
      );
    });
  }

  #say(problem: string): void {
    if (problem === this.#problem) return;
    this.#problem = problem;
    this.#o.onListening(problem);
  }

  #accept(socket: Socket): void {
    if (this.#closed) {
      socket.destroy();
      return;
    }
    this.#makeRoom();
    if (!this.#o.keepAlive) socket.unref();
    this.#sockets.add(socket);
    socket.on('close', () => this.#sockets.delete(socket));
    if (this.#o.tls === undefined) this.#meet(socket);
    else if (this.#gate === undefined) socket.destroy();
    else this.#gate.take(socket);
  }

  #meet(socket: Socket): void {
    const link = new TcpLink(socket, new FrameReader(PEER_HELLO_BYTES_MAX), 0, this.#o.events);
    socket.on('data', (chunk) => link.push(chunk));
    this.#strangers.add(link);
  }

  #makeRoom(): void {
    const met = [...this.#strangers].map(({ socket }) => socket).filter(({ destroyed }) => !destroyed);
    const strangers = [...(this.#gate?.waiting ?? []), ...met];
    if (strangers.length < STRANGERS_MAX) return;
    const from = new Map<string | undefined, Socket[]>();
    for (const socket of strangers) {
      const sockets = from.get(socket.remoteAddress);
      if (sockets === undefined) from.set(socket.remoteAddress, [socket]);
      else sockets.push(socket);
    }
    let most: Socket[] = [];
    for (const sockets of from.values()) if (sockets.length > most.length) most = sockets;
    most[0]?.destroy();
  }
}
