import { createServer, type Server, type Socket } from 'node:net';
import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import { encodeGuestFrame, PEER_FRAME } from '../proto/peer-frames.js';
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
  /** `host:port` to listen on. */
  readonly listen: string;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly keepAlive: boolean;
  readonly tls?: Tls | undefined;
  /** Of every connection that comes in. */
  readonly events: LinkEvents;
  /** Why nobody can call; '' when they can. Once per change. */
  readonly onListening: (problem: string) => void;
}

const STRANGERS_MAX = 64; // connections that have not shown who they are
const GUESTS_MAX = 16;
const SILENT_LOOKS_MAX = 6; // of the watchdog
const LISTEN_RETRY_MS = 1_000;
const CLOSE_MS = 500; // for the last bytes of a peer that is slow to take them

/** What may be there later: a name that does not resolve yet, an address that this machine does not have yet, files. */
const PASSING: ReadonlySet<string> = new Set(['ENOTFOUND', 'EAI_AGAIN', 'EADDRNOTAVAIL', 'EMFILE', 'ENFILE']);

/**
 * Where other replicas call. Anybody can, so those that have not shown who they are cannot take much: when there are too many,
 * the oldest one goes, of the address that has the most. A replica says hello at once, and is never the oldest for long.
 */
export class PeerPort {
  readonly #o: PeerPortOptions;
  readonly #address: HostPort;
  readonly #server: Server;
  readonly #strangers = new Set<TcpLink>();
  readonly #guests = new Set<TcpLink>(); // strangers whose questions are being answered
  readonly #sockets = new Set<Socket>(); // the server closes when they have
  #gate: Gate | undefined;
  #problem = '';
  #closed = false;

  /** @throws EraftError ERAFT_CONFIG */
  constructor(options: PeerPortOptions) {
    this.#o = options;
    this.#address = parseHostPort(options.listen);
    this.#server = createServer({ noDelay: true }, (socket) => this.#accept(socket));
    if (!options.keepAlive) this.#server.unref();
  }

  /** Resolves when it listens, or is to try again in the background. @throws EraftError ERAFT_PORT_IN_USE, ERAFT_IO */
  async open(): Promise<void> {
    try {
      await this.#listen();
    } catch (error) {
      const { code = '', message } = error as NodeJS.ErrnoException;
      const taken = code === 'EADDRINUSE';
      const what = `cannot listen for peers on ${this.#o.listen}: ${taken ? 'another process listens there' : message}`;
      if (!PASSING.has(code)) throw new EraftError(taken ? 'ERAFT_PORT_IN_USE' : 'ERAFT_IO', what, { cause: error });
      this.#tryLater(what);
    }
    this.#gate = this.#o.tls?.gate({ callers: 'nodes', pass: (socket) => this.#meet(socket), refusal: refusalAtGate });
  }

  /** Of use when the system chose it; 0: it does not listen yet. */
  get port(): number {
    const address = this.#server.address();
    return typeof address === 'object' && address !== null ? address.port : 0;
  }

  /** It has shown who it is, or is gone. */
  forget(link: TcpLink): void {
    this.#strangers.delete(link);
    this.#guests.delete(link);
  }

  /** Has a question answered that takes longer than strangers are given. A few at a time. */
  receive(link: TcpLink, question: Uint8Array, host: Pick<NetworkHost, 'onGuest'>): void {
    if (this.#guests.has(link) || this.#guests.size >= GUESTS_MAX) {
      link.close('too many questions of strangers');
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
        link.send(encodeGuestFrame(PEER_FRAME.answer, frame), []);
        link.end('answered');
      },
    });
  }

  /** The watchdog's: ends those that say nothing. */
  look(): void {
    for (const link of [...this.#strangers]) if (++link.quietIn > SILENT_LOOKS_MAX) link.close('it says nothing');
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
        server.on('error', (error) => this.#o.logger.warn('a peer connection could not be accepted', { error }));
        if (this.#closed) server.close();
        resolve();
      };
      const onError = (error: Error): void => {
        server.off('listening', onListening); // it is tried again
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
