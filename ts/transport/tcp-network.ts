// The `Network` over TCP. Each pair of nodes has two connections, one per direction. A node receives on the connection
// that it dialled, and sends on the one that it accepted. The reason is that node:net can read into a caller-supplied
// buffer only on a dialled socket, so this way receiving allocates nothing.
//
// Invalid input can close its connection, but never fails the node.
//
// `PeerListener` accepts connections, and this file passes each to the `TcpPeer` that its hello names. A `TcpPeer` owns
// both `TcpConnection`s to one node.
import type { Clock, Random, Timer } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { type Logger, throttledWarn } from '../base/logger.js';
import { PEER_FRAME } from '../proto/peer-frames.js';
import type { PeerHello } from '../proto/peer-hello.js';
import type { TlsContext } from '../tls/tls.js';
import { type HostPort, type NodeId, tryParseHostPort } from './address.js';
import type { Network, NetworkHandler, PeerAddresses, PeerCounters } from './network.js';
import { PeerListener } from './peer-listener.js';
import { validateCertificate } from './peer-tls.js';
import type { TcpConnection, TcpConnectionEvents } from './tcp-connection.js';
import { TcpPeer } from './tcp-peer.js';

export interface TcpNetworkOptions {
  readonly id: NodeId;
  /** The `host:port` to listen on. */
  readonly listen: string;
  /** The `host:port` of each peer. Used until `setPeers` is called. */
  readonly peers: ReadonlyMap<NodeId, string>;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /** The size limit of each peer's send queue. Frames beyond it are dropped. */
  readonly queueBytesMax: number;
  /** If false, connections do not keep the process running. This is unrelated to TCP keep-alive. */
  readonly keepAlive: boolean;
  readonly tls?: TlsContext | undefined;
  /** The interval of the watchdog timer, which closes dead connections and sends pings on idle ones. */
  readonly watchdogIntervalMs?: number;
}

const WATCHDOG_INTERVAL_MS = 500;

/** Until the network runs, it only collects the addresses of its peers. */
type State =
  | { readonly name: 'starting'; readonly addresses: Map<NodeId, readonly HostPort[]> }
  | { readonly name: 'running'; readonly handler: NetworkHandler }
  | { readonly name: 'closed' };

export class TcpNetwork implements Network {
  readonly #options: TcpNetworkOptions;
  readonly #peers = new Map<NodeId, TcpPeer>();
  /** May include connections that have since been flushed or closed. */
  #unflushed: TcpConnection[] = [];
  #state: State = { name: 'starting', addresses: new Map() };
  #listener: PeerListener | undefined;
  #watchdog: Timer | undefined;
  #stopWatchingTls: (() => void) | undefined;
  readonly #warn: Logger['warn'];

  constructor(options: TcpNetworkOptions) {
    this.#options = options;
    this.#warn = throttledWarn(options.logger, options.clock);
    for (const [id, address] of options.peers) this.setAddress(id, address);
  }

  async start(handler: NetworkHandler): Promise<void> {
    const state = this.#state;
    if (state.name !== 'starting') return;
    const events = this.#acceptedEvents(handler);
    const onListenStatus = (problem: string | undefined): void => handler.onListenStatus(problem);
    this.#listener = new PeerListener({ ...this.#options, events, onListenStatus });
    await this.#listener.open();
    if (this.#state.name === 'closed') return;
    this.#state = { name: 'running', handler };
    for (const [id, addresses] of state.addresses) this.#ensurePeer(id, handler).setAddresses(addresses);
    this.#scheduleWatchdog();
    // When a certificate authority is no longer trusted, all peers must repeat the TLS handshake.
    this.#stopWatchingTls = this.#options.tls?.watch((caRemoved) => {
      if (caRemoved) for (const id of this.#peers.keys()) this.disconnect(id);
    });
  }

  /** The bound port, which is useful if the OS chose it. */
  get port(): number {
    return this.#listener?.port ?? 0;
  }

  setPeers(peers: PeerAddresses): void {
    const known = this.#state.name === 'starting' ? this.#state.addresses : this.#peers;
    for (const id of known.keys()) {
      if (peers.has(id)) continue;
      const peer = this.#peers.get(id);
      known.delete(id);
      peer?.close('the peer is no longer a member');
    }
    for (const [id, addresses] of peers) this.setAddress(id, ...addresses);
  }

  /** Adds a peer, or updates its addresses. Invalid ones are ignored, and if none is valid, the old ones are kept. */
  setAddress(id: NodeId, ...addresses: readonly string[]): void {
    const state = this.#state;
    if (id === this.#options.id || state.name === 'closed') return;
    const parsed = addresses.map(tryParseHostPort).filter((address) => address !== null);
    if (state.name === 'running') this.#ensurePeer(id, state.handler).setAddresses(parsed);
    else if (parsed.length > 0 || !state.addresses.has(id)) state.addresses.set(id, parsed);
  }

  #ensurePeer(id: NodeId, handler: NetworkHandler): TcpPeer {
    const onAdopted = (connection: TcpConnection): void => this.#listener?.untrack(connection);
    const deps = { ...this.#options, onInvalidFrame: this.#onInvalidFrame, onAdopted };
    const peer = this.#peers.get(id) ?? new TcpPeer(id, handler, deps);
    this.#peers.set(id, peer);
    return peer;
  }

  send(to: NodeId, prefixAndHead: Uint8Array, tail: readonly Uint8Array[], onWritten?: () => void): boolean {
    const connection = this.#peers.get(to)?.admitFrame(this.#options.queueBytesMax);
    if (connection === undefined) return false;
    if (!connection.needsFlush) this.#unflushed.push(connection);
    connection.send(prefixAndHead, tail, onWritten);
    return true;
  }

  flush(): void {
    for (const connection of this.#unflushed) connection.flush();
    this.#unflushed = [];
  }

  announce(): void {
    for (const peer of this.#peers.values()) peer.announce();
  }

  disconnect(id: NodeId): void {
    this.#peers.get(id)?.disconnect();
  }

  connected(id: NodeId): boolean {
    return this.#peers.get(id)?.connected ?? false;
  }

  queuedBytes(id: NodeId): number {
    return this.#peers.get(id)?.queuedBytes ?? 0;
  }

  counters(): readonly PeerCounters[] {
    return [...this.#peers.values()].map((peer) => peer.counters());
  }

  async close(): Promise<void> {
    if (this.#state.name === 'closed') return;
    this.#state = { name: 'closed' };
    this.#watchdog?.cancel();
    this.#stopWatchingTls?.();
    for (const peer of this.#peers.values()) peer.close('closing');
    await this.#listener?.close();
  }

  /** On an accepted connection, the peer sends the first hello. This node replies with its own, then sends frames. */
  #acceptedEvents(handler: NetworkHandler): TcpConnectionEvents {
    return {
      onHello: (connection, hello) => this.#onAcceptedHello(handler, connection, hello),
      onRefusal: (connection, refusal) => {
        if (!connection.isEstablished) throw new Error('received a refusal before the hello');
        this.#peers.get(connection.peerId)?.onRefusedByPeer(refusal, /* isAuthenticated */ true);
      },
      onFrame: () => {
        throw new Error('received a frame on a send-only connection');
      },
      onJoinFrame: (connection, kind, frame) => {
        if (kind !== PEER_FRAME.joinRequest) throw new Error('received an unexpected join frame');
        const request = this.#listener?.admitJoinRequest(connection);
        if (request !== undefined) handler.onJoinRequest(frame, request);
      },
      onInvalidFrame: this.#onInvalidFrame,
      onClosed: (connection) => {
        this.#listener?.untrack(connection);
        this.#peers.get(connection.peerId)?.onAcceptedClosed(connection);
      },
    };
  }

  #onAcceptedHello(handler: NetworkHandler, connection: TcpConnection, hello: PeerHello): void {
    if (connection.isEstablished) throw new Error('received a second hello on an accepted connection');
    const refusal = validateCertificate(connection, hello) ?? handler.validateHello(hello, /* dialledId */ null);
    if (refusal === null) {
      if (!this.#peers.has(hello.node))
        this.setAddress(hello.node, ...(hello.peerAddress === undefined ? [] : [hello.peerAddress]));
      this.#peers.get(hello.node)?.onAccepted(connection, hello);
      return;
    }
    connection.refuse({ ...refusal, reason: refusal.publicReason });
    // The sender may be the peer whose id it claims, misconfigured, or it may be an impostor. If the real peer is
    // connected, the refusal is therefore only logged.
    const peer = this.#peers.get(hello.node);
    if (peer !== undefined && !peer.connected && hello.to === this.#options.id) peer.onRefusedLocally(refusal);
    else {
      const fields = { node: hello.node, from: connection.remoteAddress, reason: refusal.reason };
      this.#warn('refused a node that does not belong to this cluster', fields);
    }
  }

  readonly #onInvalidFrame = (connection: TcpConnection, error: unknown): void => {
    const { peerId, remoteAddress } = connection;
    this.#peers.get(peerId)?.countInvalidFrame();
    const fields = { event: 'invalid-frame', from: remoteAddress, peer: peerId, error };
    this.#warn('closed a peer connection after an invalid frame', fields);
    if (!EraftError.is(error) || error.code !== 'ERAFT_VERSION') return;
    // The other side cannot read the refusal either, but sees its version. Only the side that dials knows the node id.
    const refusal = { code: error.code, reason: error.message };
    this.#peers.get(peerId)?.onRefusedLocally(refusal);
    connection.refuse(refusal);
  };

  /** One timer for all connections. It sends pings on idle ones, and closes dead ones. */
  #scheduleWatchdog(): void {
    this.#watchdog = this.#options.clock.after(this.#options.watchdogIntervalMs ?? WATCHDOG_INTERVAL_MS, () => {
      this.#listener?.watchdogTick();
      for (const peer of this.#peers.values()) peer.watchdogTick();
      if (this.#state.name === 'running') this.#scheduleWatchdog();
    });
  }
}
