// The `Network` over TCP. Each pair of nodes has two connections, one per direction: the receiver dials, and the sender
// accepts. Only a dialling socket lets node:net read into a caller-supplied buffer, so this way receiving allocates
// nothing, whichever node leads.
//
// Invalid input can close its connection, but never fails the node.
//
// This file dials, runs the handshake and detects dead connections. `PeerListener` accepts connections, `TcpConnection`
// is one connection, `Peer` holds the two of a pair, and `PeerErrorLog` reports errors.
import { connect } from 'node:net';
import type { Clock, Random, Timer } from '../base/clock.js';
import { LIMITS } from '../base/limits.js';
import type { Logger } from '../base/logger.js';
import { PEER_FRAME } from '../proto/peer-frames.js';
import { PEER_HELLO_BYTES_MAX, type PeerHello } from '../proto/peer-hello.js';
import type { ReplicaId } from '../raft/messages.js';
import type { Tls } from '../tls/tls.js';
import { hostPortOf } from './address.js';
import { Backoff } from './backoff.js';
import { Complaints } from './complaints.js';
import { FrameReader } from './frame-reader.js';
import type { Network, NetworkHost, PeerCounters, Places } from './network.js';
import { PeerPort } from './peer-port.js';
import { judgeCertificate } from './peer-tls.js';
import { type LinkEvents, TcpLink } from './tcp-link.js';
import { Peer, type SecondCaller } from './tcp-peer.js';
import { byUs, hungUpOnTls, runsTwice, unreachable } from './trouble.js';

export interface TcpNetworkOptions {
  readonly id: ReplicaId;
  /** The `host:port` to listen on. */
  readonly listen: string;
  /** The `host:port` of each peer. Used until `setPeers` is called. */
  readonly peers: ReadonlyMap<ReplicaId, string>;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /** The size limit of each peer's send queue. Frames beyond it are dropped. */
  readonly queueBytesMax: number;
  /** If false, connections do not keep the process running. */
  readonly keepAlive: boolean;
  readonly tls?: Tls | undefined;
  /** The interval of the watchdog, which also sends keep-alives on idle connections. */
  readonly pingMs?: number;
}

const PING_MS = 500;
// The next two constants count watchdog ticks, which are `PING_MS` apart.
// A dialled connection that receives nothing for this long is redialled. Also limits connecting and the handshake.
const QUIET_LOOKS_MAX = 6;
const STEADY_LOOKS = 10; // after being connected for this long, a peer's backoff is reset
const CALL_BACK_MS = 1_000; // the minimum time between two immediate dial-backs to a peer

const TAKEN = 'a new process of the peer has connected';

export class TcpNetwork implements Network {
  readonly #options: TcpNetworkOptions;
  readonly #peers = new Map<ReplicaId, Peer>();
  readonly #dirty = new Set<TcpLink>();
  readonly #port: PeerPort;
  readonly #complaints: Complaints;
  #host: NetworkHost | null = null;
  #watchdog: Timer | null = null;
  #stopWatching: (() => void) | undefined;
  #closed = false;

  constructor(options: TcpNetworkOptions) {
    this.#options = options;
    this.#complaints = new Complaints({ ...options, onTrouble: (id, trouble) => this.#host?.onTrouble(id, trouble) });
    this.setPeers(new Map([...options.peers].map(([id, address]) => [id, [address]])));
    const onListening = (problem: string): void => this.#host?.onListening(problem);
    this.#port = new PeerPort({ ...options, events: this.#accepted, onListening });
  }

  async start(host: NetworkHost): Promise<void> {
    this.#host = host;
    await this.#port.open();
    for (const peer of this.#peers.values()) this.#dial(peer);
    this.#watch();
    this.#stopWatching = this.#options.tls?.watch((trustsLess) => {
      if (trustsLess) for (const id of this.#peers.keys()) this.disconnect(id);
    });
  }

  /** The bound port, which is useful if the OS chose it. */
  get port(): number {
    return this.#port.port;
  }

  setPeers(peers: Places): void {
    for (const [id, peer] of this.#peers) if (!peers.has(id)) this.#part(peer);
    for (const [id, addresses] of peers) {
      if (id !== this.#options.id) this.setAddress(id, ...addresses);
    }
  }

  /**
   * Adds a peer, or updates its addresses. Invalid addresses are ignored, and if none is valid, the old ones are kept.
   */
  setAddress(id: ReplicaId, ...addresses: readonly string[]): Peer {
    const peer = this.#peers.get(id) ?? new Peer(id, new Backoff(this.#options.random));
    this.#peers.set(id, peer);
    const isFirst = peer.place === null;
    const places = addresses.map(hostPortOf).filter((place) => place !== null);
    if (places.length > 0) peer.setPlaces(places);
    if (isFirst) this.#dial(peer);
    return peer;
  }

  #part(peer: Peer): void {
    this.#peers.delete(peer.id);
    peer.timer?.cancel();
    peer.inbound?.close('the peer is no longer a member');
    peer.outbound?.end('the peer is no longer a member');
    if (peer.connected) this.#host?.onConnected(peer.id, false);
  }

  send(to: ReplicaId, sealed: Uint8Array, tail: readonly Uint8Array[], gone?: () => void): boolean {
    const peer = this.#peers.get(to);
    const link = peer?.outbound;
    if (peer === undefined || link === undefined || !link.open || link.queuedBytes > this.#options.queueBytesMax) {
      if (peer !== undefined) peer.dropped++;
      return false;
    }
    link.send(sealed, tail, gone);
    this.#dirty.add(link);
    return true;
  }

  flush(): void {
    for (const link of this.#dirty) link.flush();
    this.#dirty.clear();
  }

  announce(): void {
    const host = this.#host;
    if (host === null) return;
    for (const peer of this.#peers.values()) peer.outbound?.sendHello(host.hello(peer.id));
  }

  disconnect(id: ReplicaId): void {
    const peer = this.#peers.get(id);
    peer?.outbound?.close('disconnected');
    peer?.inbound?.close('disconnected');
  }

  connected(id: ReplicaId): boolean {
    return this.#peers.get(id)?.connected ?? false;
  }

  queuedBytes(id: ReplicaId): number {
    return this.#peers.get(id)?.outbound?.queuedBytes ?? 0;
  }

  counters(): readonly PeerCounters[] {
    return [...this.#peers.values()].map((peer) => peer.counters());
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    this.#watchdog?.cancel();
    this.#stopWatching?.();
    for (const peer of this.#peers.values()) {
      peer.timer?.cancel();
      peer.outbound?.end('closing');
      peer.outbound = undefined;
      peer.inbound?.close('closing');
    }
    await this.#port.close();
  }

  // ---- Dialled connections, on which this node receives

  #dial(peer: Peer, tls = this.#options.tls ?? null): void {
    const host = this.#host;
    const { place } = peer;
    if (this.#closed || host === null || place === null) return;
    const reader = new FrameReader(LIMITS.peerFrameBytesMax);
    reader.frameBytesMax = PEER_HELLO_BYTES_MAX; // until the handshake completes
    const onread = {
      buffer: () => reader.room(),
      callback: (bytes: number) => {
        link.received(bytes);
        return true;
      },
    };
    const target = { ...place, noDelay: true, onread };
    const socket = tls === null ? connect(target) : tls.connect(target, peer.id);
    if (!this.#options.keepAlive) socket.unref();
    const link = new TcpLink(socket, reader, peer.id, this.#dialled);
    peer.inbound = link;
    socket.once(tls === null ? 'connect' : 'secureConnect', () => link.sendHello(host.hello(peer.id)));
  }

  /** Dials a peer at once, skipping the backoff, because its incoming connection shows that it is up. */
  #callBack(peer: Peer): void {
    const now = this.#options.clock.now();
    const { inbound } = peer;
    const stuck = inbound?.socket.connecting === true && inbound.quietIn > 0;
    if ((inbound !== undefined && !stuck) || now - peer.calledBackAt < CALL_BACK_MS) return;
    peer.calledBackAt = now;
    inbound?.close('redialling because the peer has connected');
    peer.timer?.cancel();
    this.#dial(peer);
  }

  /** On a dialled connection, this node sends the first hello. The peer replies with its own, and then sends frames. */
  readonly #dialled: LinkEvents = {
    hello: (link, hello) => {
      const host = this.#host;
      const peer = this.#peers.get(link.peer);
      if (host === null || peer === undefined) return;
      const refusal = host.judge(hello, peer.id);
      if (refusal !== null) {
        this.#complaints.refuse(peer, link, refusal);
        return;
      }
      if (link.admitted) {
        if (link.boot !== hello.incarnation) throw new Error('the peer incarnation changed within one connection');
        host.onHello(hello);
        return;
      }
      link.admit(peer.id, hello.incarnation, LIMITS.peerFrameBytesMax);
      if (peer.outbound !== undefined && peer.outbound.boot !== hello.incarnation) {
        peer.outbound.close(TAKEN);
      }
      host.onHello(hello);
      this.#settle(peer);
    },
    refusal: (link, refusal) => this.#complaints.refused(this.#peers.get(link.peer), link, refusal),
    frame: (link, kind, head, tail) => this.#host?.onFrame(link.peer, kind, head, tail),
    guest: () => {
      throw new Error('received a join frame on a dialled connection');
    },
    garbage: (link, error) => this.#complaints.garbage(this.#peers.get(link.peer), link, error),
    closed: (link, why) => {
      const peer = this.#peers.get(link.peer);
      if (peer === undefined || peer.inbound !== link) return;
      peer.retire(link);
      peer.inbound = undefined;
      this.#settle(peer);
      if (this.#closed || peer.inbound !== undefined) return; // a dial-back has already replaced the connection
      if (this.#options.tls?.isOptional === true && hungUpOnTls(link)) {
        this.#dial(peer, null);
        return;
      }
      if (!link.admitted) {
        if (!link.refused && peer.place !== null) this.#complaints.tell(peer, unreachable(peer.place, link, why));
        peer.missed();
      }
      const ms = peer.backoff.next();
      this.#options.logger.debug('a peer is not connected', { peer: peer.id, why, retryMs: Math.round(ms) });
      peer.timer?.cancel();
      peer.timer = this.#options.clock.after(ms, () => this.#dial(peer));
    },
  };

  // ---- Accepted connections, on which this node sends

  /**
   * On an accepted connection, the peer sends the first hello. This node replies with its own, and then sends frames.
   */
  readonly #accepted: LinkEvents = {
    hello: (link, hello) => {
      const host = this.#host;
      if (host === null) return;
      if (link.admitted) throw new Error('received a second hello on an accepted connection');
      const refusal = judgeCertificate(link, hello) ?? host.judge(hello, null);
      if (refusal !== null) {
        this.#complaints.refuseCaller(this.#peers.get(hello.node), link, hello, refusal);
        return;
      }
      const peer = this.#peers.get(hello.node) ?? this.setAddress(hello.node, hello.peerAddress);
      if (peer.connected && peer.inbound !== undefined && peer.inbound.boot !== hello.incarnation) {
        peer.second?.link.close('superseded by a newer connection for the same node');
        peer.second = { link, hello, receivedBytes: peer.inbound.receivedBytes, looks: 0 };
        return;
      }
      this.#take(host, peer, link, hello);
    },
    refusal: (link, refusal) => {
      if (!link.admitted) throw new Error('received a refusal before the hello');
      this.#complaints.refused(this.#peers.get(link.peer), link, refusal);
    },
    frame: () => {
      throw new Error('received a frame on a send-only connection');
    },
    guest: (link, kind, frame) => {
      if (kind !== PEER_FRAME.joinRequest || this.#host === null) throw new Error('received an unexpected join frame');
      this.#port.receive(link, frame, this.#host);
    },
    garbage: (link, error) => this.#complaints.garbage(this.#peers.get(link.peer), link, error),
    closed: (link) => {
      this.#port.forget(link);
      this.#dirty.delete(link);
      const peer = this.#peers.get(link.peer);
      if (peer === undefined) return;
      peer.retire(link);
      if (peer.outbound === link) peer.outbound = undefined;
      this.#settle(peer);
    },
  };

  /** Makes an accepted connection the one on which this node sends to `peer`. */
  #take(host: NetworkHost, peer: Peer, link: TcpLink, hello: PeerHello): void {
    this.#port.forget(link);
    // Close the old connections first, so that the handler learns that frames in flight may be lost.
    peer.outbound?.close('replaced by a newer connection');
    if (peer.inbound?.admitted === true && peer.inbound.boot !== hello.incarnation) peer.inbound.close(TAKEN);
    link.admit(peer.id, hello.incarnation, PEER_HELLO_BYTES_MAX);
    link.sendHello(host.hello(peer.id));
    peer.outbound = link;
    peer.hello = hello;
    host.onHello(hello);
    this.#settle(peer);
    this.#callBack(peer);
  }

  /**
   * Handles two processes that claim the same node id. After a restart, the old connection soon ends, and the new
   * process takes over. If the first process is still sending, the data directory was copied, and the second process is
   * refused. It receives this node's hello first, so that it treats the refusal as authenticated.
   */
  #judgeSecond(host: NetworkHost, peer: Peer, second: SecondCaller): void {
    const { inbound, outbound, hello } = peer;
    if (++second.looks < 2 || inbound === undefined || inbound.receivedBytes === second.receivedBytes) return;
    peer.second = undefined;
    if (!second.link.open || outbound === undefined || hello === undefined) return;
    const refusal = runsTwice(hello, outbound, second.hello, second.link);
    peer.refused++;
    second.link.sendHello(host.hello(peer.id));
    second.link.refuse(refusal);
    this.#complaints.tell(peer, byUs(refusal, true));
  }

  // ---- Connection state

  /**
   * Notifies the handler if a peer has become connected in both directions, or no longer is. Call it after any change
   * to the peer's connections.
   */
  #settle(peer: Peer): void {
    const connected = peer.isWhole;
    if (connected === peer.connected) return;
    peer.connected = connected;
    peer.steadyLooks = 0;
    if (connected) this.#complaints.tell(peer, null);
    const host = this.#host;
    host?.onConnected(peer.id, connected);
    const { second } = peer;
    peer.second = undefined;
    if (!connected && host !== null && second?.link.open === true) this.#take(host, peer, second.link, second.hello);
  }

  // ---- Watchdog

  /** One timer for all connections. It sends keep-alives on idle ones, and closes dead ones. */
  #watch(): void {
    this.#watchdog = this.#options.clock.after(this.#options.pingMs ?? PING_MS, () => {
      this.#port.look();
      for (const peer of this.#peers.values()) this.#look(peer);
      if (!this.#closed) this.#watch();
    });
  }

  #look(peer: Peer): void {
    const { inbound, outbound } = peer;
    if (inbound !== undefined && ++inbound.quietIn > QUIET_LOOKS_MAX) {
      inbound.close(inbound.admitted ? 'the peer has stopped sending' : 'timed out waiting for a response');
    } else if (inbound?.waitsInVain() === true) inbound.close('timed out waiting for the rest of a frame');
    outbound?.lookAtQueue();
    if (peer.second !== undefined && this.#host !== null) this.#judgeSecond(this.#host, peer, peer.second);
    if (!peer.connected) return;
    if (++peer.steadyLooks === STEADY_LOOKS) peer.backoff.reset();
    this.#complaints.forgetOld(peer);
  }
}
