import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import { descriptorShares } from '../base/process-limits.js';
import { encodePeerFrame, FrameReader, PEER_FRAME } from '../proto/peer-frames.js';
import { PEER_HELLO_BYTES_MAX } from '../proto/peer-hello.js';
import type { TlsAcceptor } from '../tls/acceptor.js';
import { authenticatedNodeId } from '../tls/identity.js';
import type { TlsContext } from '../tls/tls.js';
import { type HostPort, isLoopback, parseHostPort } from './address.js';
import type { JoinConnection } from './network.js';
import { encodeTlsRefusal } from './peer-tls.js';
import { TcpConnection, type TcpConnectionEvents, UNKNOWN_PEER } from './tcp-connection.js';

export interface PeerListenerOptions {
  /** The `host:port` to listen on. */
  readonly listen: string;
  readonly clock: Clock;
  readonly logger: Logger;
  /** If false, the server and its sockets do not keep the process running. */
  readonly keepAlive: boolean;
  readonly tls?: TlsContext | undefined;
  /** The handlers for every accepted connection. */
  readonly events: TcpConnectionEvents;
  /**
   * Called when the listening status changes. `problem` says why the port is not listening, or is undefined.
   */
  readonly onListenStatus: (problem: string | undefined) => void;
}

const JOIN_REQUESTS_MAX = 16;
const HELLO_TICKS_MAX = 6; // the handshake timeout, in calls to `watchdogTick`
const LISTEN_RETRY_MS = 1_000;
const CLOSE_TIMEOUT_MS = 500; // how long `close` waits for slow peers to read the last bytes

/**
 * Listen errors that may be temporary: the name does not resolve yet, the address is not assigned yet, or file
 * descriptors ran out.
 */
const TRANSIENT_ERRORS: ReadonlySet<string> = new Set(['ENOTFOUND', 'EAI_AGAIN', 'EADDRNOTAVAIL', 'EMFILE', 'ENFILE']);

/**
 * Accepts connections on the port for node-to-node traffic. A connection is unauthenticated until it has sent a valid
 * hello.
 *
 * Anyone can connect, so the number of unauthenticated connections is limited. At the limit, the oldest one from the
 * address with the most connections is closed. A real peer sends its hello at once, so it is unlikely to be evicted.
 */
export class PeerListener {
  readonly #options: PeerListenerOptions;
  readonly #address: HostPort;
  readonly #server: Server;
  /** Maps each connection to its age in watchdog ticks. */
  readonly #unauthenticated = new Map<TcpConnection, number>();
  readonly #unauthenticatedMax = descriptorShares().peerHandshakes;
  readonly #joinRequests = new Set<TcpConnection>(); // connections with a join request in progress
  readonly #sockets = new Set<Socket>(); // all open sockets; the server closes only after they have closed
  #tlsAcceptor: TlsAcceptor | undefined;
  #listenProblem: string | undefined;
  #closed = false;

  /** @throws EraftError `ERAFT_CONFIG` if the listen address is invalid. */
  constructor(options: PeerListenerOptions) {
    this.#options = options;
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
      const inUse = code === 'EADDRINUSE';
      const problem = `cannot listen for peers on ${this.#options.listen}: ${inUse ? 'the address is already in use' : message}`;
      if (!TRANSIENT_ERRORS.has(code))
        throw new EraftError(inUse ? 'ERAFT_PORT_IN_USE' : 'ERAFT_IO', problem, { cause: error });
      this.#retryListen(problem);
    }
    if (this.#closed) return;
    this.#tlsAcceptor = this.#options.tls?.createAcceptor({
      accepts: 'nodes',
      onAccepted: (socket) => this.#startConnection(socket),
      // Builds the message that tells a rejected peer why its TLS connection was refused.
      encodeRejection: encodeTlsRefusal,
    });
  }

  /** The bound port, which is useful if the OS chose it. Zero while not listening. */
  get port(): number {
    const address = this.#server.address();
    return typeof address === 'object' && address !== null ? address.port : 0;
  }

  /** Stops tracking a connection that has completed the handshake or has closed. */
  untrack(connection: TcpConnection): void {
    this.#unauthenticated.delete(connection);
    this.#joinRequests.delete(connection);
  }

  /** Exempts a joining node's connection from the handshake timeout, or closes it if too many nodes are joining. */
  admitJoinRequest(connection: TcpConnection): JoinConnection | undefined {
    if (this.#joinRequests.has(connection) || this.#joinRequests.size >= JOIN_REQUESTS_MAX) {
      connection.close('too many concurrent join requests');
      return undefined;
    }
    this.#unauthenticated.delete(connection);
    this.#joinRequests.add(connection);
    return {
      // The node id in the sender's TLS certificate, or zero if there is none.
      node: authenticatedNodeId(connection.socket),
      get isOpen() {
        return connection.isOpen;
      },
      respond: (frame) => {
        connection.send(encodePeerFrame(PEER_FRAME.joinReply, frame), /* no bulk data */ []);
        connection.end('answered');
      },
    };
  }

  /** Called periodically by `TcpNetwork`. Closes connections whose hello is overdue, even if bytes keep arriving. */
  watchdogTick(): void {
    for (const [connection, ticks] of this.#unauthenticated) {
      if (ticks < HELLO_TICKS_MAX) this.#unauthenticated.set(connection, ticks + 1);
      else connection.close('timed out waiting for a hello');
    }
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#tlsAcceptor?.close();
    for (const connection of [...this.#unauthenticated.keys(), ...this.#joinRequests]) connection.close('closing');
    if (!this.#server.listening) return;
    const forceClose = this.#options.clock.after(CLOSE_TIMEOUT_MS, () => {
      for (const socket of this.#sockets) socket.destroy();
    });
    await new Promise<void>((done) => this.#server.close(() => done()));
    forceClose.cancel();
  }

  #listen(): Promise<void> {
    const server = this.#server;
    return new Promise((resolve, reject) => {
      const onListening = (): void => {
        server.off('error', onError);
        server.on('error', (error) => this.#options.logger.warn('cannot accept a peer connection', { error }));
        this.#warnIfNameIsLoopback();
        if (this.#closed) server.close();
        resolve();
      };
      const onError = (error: Error): void => {
        server.off('listening', onListening); // a retry registers a new listener
        reject(error);
      };
      server.once('error', onError);
      server.once('listening', onListening);
      // In a node:cluster worker, as under PM2, the primary process would otherwise hold the port.
      server.listen({ ...this.#address, exclusive: true });
    });
  }

  /** Warns if the host name resolves to a loopback address, as a machine's own name does on Debian (127.0.1.1). */
  #warnIfNameIsLoopback(): void {
    const { host } = this.#address;
    const { address } = this.#server.address() as AddressInfo;
    if (isLoopback(address) && !isLoopback(host))
      this.#options.logger.warn(
        `${host} resolves to ${address} here, which other machines cannot reach. Correct /etc/hosts, or set --peer-listen`,
      );
  }

  #retryListen(problem: string): void {
    if (this.#closed) return;
    this.#reportListenStatus(problem);
    this.#options.clock.after(LISTEN_RETRY_MS, () => {
      if (this.#closed) return;
      this.#listen().then(
        () => this.#reportListenStatus(undefined),
        (error: Error) => this.#retryListen(`cannot listen for peers on ${this.#options.listen}: ${error.message}`),
      );
    });
  }

  #reportListenStatus(problem: string | undefined): void {
    if (problem === this.#listenProblem) return;
    this.#listenProblem = problem;
    this.#options.onListenStatus(problem);
  }

  #accept(socket: Socket): void {
    if (this.#closed) {
      socket.destroy();
      return;
    }
    this.#evictIfFull();
    if (!this.#options.keepAlive) socket.unref();
    this.#sockets.add(socket);
    socket.on('close', () => this.#sockets.delete(socket));
    if (this.#options.tls === undefined) this.#startConnection(socket);
    else if (this.#tlsAcceptor === undefined) socket.destroy();
    else this.#tlsAcceptor.accept(socket);
  }

  #startConnection(socket: Socket): void {
    const connection = new TcpConnection(
      socket,
      new FrameReader(PEER_HELLO_BYTES_MAX),
      UNKNOWN_PEER,
      this.#options.events,
    );
    socket.on('data', (chunk: Buffer) => {
      // A joining node first tries each join address as a client port, so an HTTP request is no reason for a warning.
      if (connection.receivedBytes === 0 && chunk.toString('latin1', 0, 4) === 'GET ') {
        this.#options.logger.debug('closed an HTTP connection to the peer port', { from: connection.remoteAddress });
        connection.close('received an HTTP request');
      } else connection.push(chunk);
    });
    this.#unauthenticated.set(connection, 0);
  }

  #evictIfFull(): void {
    // Unauthenticated sockets are either still in the TLS handshake, or waiting for the hello.
    const awaitingHello = [...this.#unauthenticated.keys()]
      .map(({ socket }) => socket)
      .filter(({ destroyed }) => !destroyed);
    const unauthenticated = [...(this.#tlsAcceptor?.pendingSockets ?? []), ...awaitingHello];
    if (unauthenticated.length < this.#unauthenticatedMax) return;
    const byAddress = new Map<string | undefined, Socket[]>();
    for (const socket of unauthenticated) {
      const sockets = byAddress.get(socket.remoteAddress);
      if (sockets === undefined) byAddress.set(socket.remoteAddress, [socket]);
      else sockets.push(socket);
    }
    let largest: Socket[] = [];
    for (const sockets of byAddress.values()) if (sockets.length > largest.length) largest = sockets;
    largest[0]?.destroy();
  }
}
