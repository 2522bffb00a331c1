// Helpers for transport tests: networks on real sockets, each with a handler that records its callbacks.
import { EventEmitter, once } from 'node:events';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { systemClock } from '../../ts/base/clock.js';
import type { Logger } from '../../ts/base/logger.js';
import { stampPeerFrameSequence } from '../../ts/proto/peer-frames.js';
import type { PeerHello } from '../../ts/proto/peer-hello.js';
import { validateHello } from '../../ts/transport/handshake.js';
import type { NetworkHandler } from '../../ts/transport/network.js';
import { TcpNetwork } from '../../ts/transport/tcp-network.js';
import type { Refusal, PeerError } from '../../ts/transport/trouble.js';

const GIVE_UP_MS = 20_000;

export const CLUSTER = 'c'.repeat(32);
export const bootOf = (id: number): string => `b00000000000000${id}`;
export const FOUNDERS = 'f'.repeat(32);
export const uidOf = (id: number): string => `00000000000000a${id}`;

export interface Note {
  readonly what: 'hello' | 'connected' | 'peerError' | 'listening' | 'frame';
  readonly id: number;
  readonly value: unknown;
}

/** A handler that validates hellos as a real node does, and records every callback. */
export class NotingHost implements NetworkHandler {
  readonly notes: Note[] = [];
  readonly members = new Map<number, string | null>();
  readonly #news = new EventEmitter();
  readonly own: PeerHello;

  constructor(id: number, more: Partial<PeerHello> = {}) {
    this.own = {
      version: '1.2.3',
      levelMax: 1,
      bootstrapId: FOUNDERS,
      cluster: CLUSTER,
      node: id,
      uid: uidOf(id),
      to: 0,
      clientAddress: `client-${id}`,
      peerAddress: '',
      isUninitialized: false,
      knownUid: null,
      incarnation: bootOf(id),
      knownIncarnations: [],
      confirmedIncarnation: null,
      members: [],
      nextId: 0,
      term: 0,
      isLogDamaged: false,
      frameBytesMax: 1000,
      labels: {},
      ...more,
    };
    for (const member of [1, 2, 3]) this.members.set(member, null);
  }

  onJoinRequest(): void {
    // The transport tests send no join requests.
  }

  hello(to: number): PeerHello {
    return { ...this.own, to };
  }

  validateHello(theirs: PeerHello, dialled: number | null): Refusal | null {
    const { bootstrapId, cluster: clusterId, node, uid } = this.own;
    return validateHello(
      {
        ...{ bootstrapId, clusterId, nodeId: node, uid, highestNodeId: 0xffff_ffff, level: { number: 1, since: '1.0.0' } },
        memberUid: (id) => this.members.get(id),
      },
      theirs,
      dialled,
    );
  }

  onHello(theirs: PeerHello): void {
    this.#note({ what: 'hello', id: theirs.node, value: theirs });
  }

  onConnected(id: number, connected: boolean): void {
    this.#note({ what: 'connected', id, value: connected });
  }

  onPeerError(id: number, trouble: PeerError | null): void {
    this.#note({ what: 'peerError', id, value: trouble });
  }

  onListenStatus(problem: string): void {
    this.#note({ what: 'listening', id: this.own.node, value: problem });
  }

  onFrame(from: number, kind: number, head: Uint8Array, tail: Uint8Array): void {
    this.#note({ what: 'frame', id: from, value: { kind, head: head.slice(), tail: Buffer.from(tail).toString() } });
  }

  /** Resolves with the first past or future event that satisfies `predicate`. Rejects after `WAIT_TIMEOUT_MS`. */
  async until(is: (note: Note) => boolean): Promise<Note> {
    const signal = AbortSignal.timeout(GIVE_UP_MS);
    for (;;) {
      const found = this.notes.find(is);
      if (found !== undefined) return found;
      await once(this.#news, 'recorded', { signal });
    }
  }

  connected(id: number): Promise<Note> {
    return this.until((n) => n.what === 'connected' && n.id === id && n.value === true);
  }

  async trouble(code: string): Promise<PeerError> {
    const fits = (t: PeerError | null): boolean => t?.code === code;
    const note = await this.until((n) => n.what === 'peerError' && fits(n.value as PeerError | null));
    return note.value as PeerError;
  }

  #note(note: Note): void {
    this.notes.push(note);
    this.#news.emit('recorded');
  }
}

export class NotingLogger implements Logger {
  readonly lines: string[] = [];
  /** The `event` fields of warnings. */
  readonly events: unknown[] = [];
  /** The logged delays before each new attempt to dial a peer. */
  readonly retries: number[] = [];
  debug(_: string, { retryMs }: Record<string, unknown> = {}): void {
    if (typeof retryMs === 'number') this.retries.push(retryMs);
  }
  info(): void {}
  warn(message: string, { event }: Record<string, unknown> = {}): void {
    if (event !== undefined) this.events.push(event);
    this.lines.push(message);
  }
  error(message: string): void {
    this.lines.push(message);
  }
}

export interface Place {
  readonly network: TcpNetwork;
  readonly host: NotingHost;
  readonly logger: NotingLogger;
}

/** Creates a network for node `id`, without starting it. By default it listens on an ephemeral port. */
export function place(id: number, host = new NotingHost(id), queueBytesMax = 1 << 20, listen = '127.0.0.1:0'): Place {
  const logger = new NotingLogger();
  // Connections to these placeholders are refused. Tests set the real addresses later.
  const nobody = new Map([1, 2, 3].map((peer) => [peer, '127.0.0.1:1'] as const));
  const clock = systemClock({ keepAlive: true });
  const options = { id, listen, peers: nobody, clock, random: () => 0.5, logger, queueBytesMax };
  return { network: new TcpNetwork({ ...options, keepAlive: true, pingMs: 50 }), host, logger };
}

/** Starts all nodes, and gives each one the addresses of the others. */
export async function meet(...places: readonly Place[]): Promise<void> {
  for (const { network, host } of places) await network.start(host);
  for (const a of places) {
    for (const b of places) if (a !== b) a.network.setAddress(b.host.own.node, `127.0.0.1:${b.network.port}`);
  }
}

export async function closeAll(...places: readonly Place[]): Promise<void> {
  await Promise.all(places.map(({ network }) => network.close()));
}

/** Opens a raw TCP connection to the peer port of a network. */
export async function dial(to: TcpNetwork): Promise<Socket> {
  const socket = connect(to.port, '127.0.0.1');
  socket.on('error', () => undefined);
  await once(socket, 'connect');
  return socket;
}

/** Starts a TCP server that stands in for a peer, and passes each connection to `onSocket`. */
export async function impostor(onSocket: (socket: Socket) => void): Promise<{ server: Server; address: string }> {
  const server = createServer((socket) => {
    socket.unref();
    socket.on('error', () => undefined);
    onSocket(socket);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const address = server.address();
  if (address === null || typeof address === 'string') throw new Error('the server has no TCP address');
  return { server, address: `127.0.0.1:${address.port}` };
}

/**
 * Returns the bytes of a new connection that carries `frames`, numbered from zero. Each frame must already include its
 * tail.
 */
export function wire(...frames: readonly Uint8Array[]): Buffer {
  for (const [i, frame] of frames.entries()) stampPeerFrameSequence(frame, i);
  return Buffer.concat(frames);
}
