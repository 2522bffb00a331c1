// The `Network` over TCP. Each pair of nodes has two connections, one per direction. A node receives on the connection
// that it dialled, and sends on the one that it accepted. The reason is that node:net can read into a caller-supplied
// buffer only on a dialled socket, so this way receiving allocates nothing.
//
// Each side starts with a hello message. It carries the node id and the incarnation, a random id that changes whenever
// the node restarts. Invalid input can close its connection, but never fails the node.
//
// This file dials, runs the handshake and detects dead connections. `PeerListener` accepts connections, `TcpConnection`
// is one connection, `Peer` holds both connections to one node, and `PeerErrorLog` reports errors.
import { connect } from 'node:net';
import { Backoff } from '../base/backoff.js';
import type { Clock, Random, Timer } from '../base/clock.js';
import { LIMITS } from '../base/limits.js';
import type { Logger } from '../base/logger.js';
import { PEER_FRAME } from '../proto/peer-frames.js';
import { PEER_HELLO_BYTES_MAX, type PeerHello } from '../proto/peer-hello.js';
import type { TlsContext } from '../tls/tls.js';
import { type NodeId, tryParseHostPort } from './address.js';
import { FrameReader } from './frame-reader.js';
import type { Network, NetworkHandler, PeerAddresses, PeerCounters } from './network.js';
import { closedDuringTlsHandshake, duplicateNodeRefusal, refusedLocally, unreachableError } from './peer-error.js';
import { PeerErrorLog } from './peer-error-log.js';
import { PeerListener } from './peer-listener.js';
import { validateCertificate } from './peer-tls.js';
import { type ConnectionEvents, TcpConnection } from './tcp-connection.js';
import { type DuplicateConnection, Peer } from './tcp-peer.js';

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
// A dialled connection that receives nothing for this many watchdog ticks is redialled. This also limits the time for
// connecting and for the handshake.
const SILENT_TICKS_MAX = 6;
const REDIAL_BACKOFF = { initialMs: 50, maxMs: 3_000 };
const STABLE_TICKS = 10; // after being connected for this many watchdog ticks, a peer's backoff is reset
const DIAL_BACK_INTERVAL_MS = 1_000; // the minimum time between two redials of a peer by `#dialBack`

const PEER_RESTARTED_REASON = 'a new process of the peer has connected';

export class TcpNetwork implements Network {
  readonly #options: TcpNetworkOptions;
  readonly #peers = new Map<NodeId, Peer>();
  readonly #unflushed = new Set<TcpConnection>();
  readonly #listener: PeerListener;
  readonly #errorLog: PeerErrorLog;
  #handler: NetworkHandler | null = null;
  #watchdog: Timer | null = null;
  #stopWatchingTls: (() => void) | undefined;
  #closed = false;

  constructor(options: TcpNetworkOptions) {
    this.#options = options;
    this.#errorLog = new PeerErrorLog({
      ...options,
      onPeerError: (id, peerError) => this.#handler?.onPeerError(id, peerError),
    });
    this.setPeers(new Map([...options.peers].map(([id, address]) => [id, [address]])));
    const onListenStatus = (problem: string): void => this.#handler?.onListenStatus(problem);
    this.#listener = new PeerListener({ ...options, events: this.#acceptedEvents, onListenStatus });
  }

  async start(handler: NetworkHandler): Promise<void> {
    this.#handler = handler;
    await this.#listener.open();
    for (const peer of this.#peers.values()) this.#dial(peer);
    this.#scheduleWatchdog();
    // When a certificate authority is no longer trusted, all peers must repeat the TLS handshake.
    this.#stopWatchingTls = this.#options.tls?.watch((caRemoved) => {
      if (caRemoved) for (const id of this.#peers.keys()) this.disconnect(id);
    });
  }

  /** The bound port, which is useful if the OS chose it. */
  get port(): number {
    return this.#listener.port;
  }

  setPeers(peers: PeerAddresses): void {
    for (const [id, peer] of this.#peers) if (!peers.has(id)) this.#removePeer(peer);
    for (const [id, addresses] of peers) {
      if (id !== this.#options.id) this.setAddress(id, ...addresses);
    }
  }

  /**
   * Adds a peer, or updates its addresses. Invalid addresses are ignored, and if none is valid, the old ones are kept.
   */
  setAddress(id: NodeId, ...addresses: readonly string[]): Peer {
    const peer =
      this.#peers.get(id) ?? new Peer(id, new Backoff(this.#options.clock, this.#options.random, REDIAL_BACKOFF));
    this.#peers.set(id, peer);
    const hadNoAddress = peer.address === null;
    const parsed = addresses.map(tryParseHostPort).filter((address) => address !== null);
    if (parsed.length > 0) peer.setAddresses(parsed);
    if (hadNoAddress) this.#dial(peer);
    return peer;
  }

  #removePeer(peer: Peer): void {
    this.#peers.delete(peer.id);
    peer.backoff.cancel();
    peer.receiveConnection?.close('the peer is no longer a member');
    peer.sendConnection?.end('the peer is no longer a member');
    if (peer.connected) this.#handler?.onConnected(peer.id, false);
  }

  /**
   * Queues a frame until `flush`. `prefixAndHead` is its fixed-size prefix and its message, and `tail` is its bulk
   * data. Returns false if the frame was dropped.
   */
  send(to: NodeId, prefixAndHead: Uint8Array, tail: readonly Uint8Array[], onWritten?: () => void): boolean {
    const peer = this.#peers.get(to);
    const connection = peer?.sendConnection;
    if (
      peer === undefined ||
      connection === undefined ||
      !connection.isOpen ||
      connection.queuedBytes > this.#options.queueBytesMax
    ) {
      if (peer !== undefined) peer.dropped++;
      return false;
    }
    connection.send(prefixAndHead, tail, onWritten);
    this.#unflushed.add(connection);
    return true;
  }

  flush(): void {
    for (const connection of this.#unflushed) connection.flush();
    this.#unflushed.clear();
  }

  /** Sends a new hello to all peers. Call it after the hello's contents have changed. */
  announce(): void {
    const handler = this.#handler;
    if (handler === null) return;
    for (const peer of this.#peers.values()) peer.sendConnection?.sendHello(handler.hello(peer.id));
  }

  disconnect(id: NodeId): void {
    const peer = this.#peers.get(id);
    peer?.sendConnection?.close('disconnected');
    peer?.receiveConnection?.close('disconnected');
  }

  connected(id: NodeId): boolean {
    return this.#peers.get(id)?.connected ?? false;
  }

  queuedBytes(id: NodeId): number {
    return this.#peers.get(id)?.sendConnection?.queuedBytes ?? 0;
  }

  counters(): readonly PeerCounters[] {
    return [...this.#peers.values()].map((peer) => peer.counters());
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    this.#watchdog?.cancel();
    this.#stopWatchingTls?.();
    for (const peer of this.#peers.values()) {
      peer.backoff.cancel();
      peer.sendConnection?.end('closing');
      peer.sendConnection = undefined;
      peer.receiveConnection?.close('closing');
    }
    await this.#listener.close();
  }

  // ---- Dialled connections, on which this node receives

  /** Opens the connection on which this node receives from `peer`. A null `tls` dials in plaintext. */
  #dial(peer: Peer, tls = this.#options.tls ?? null): void {
    const handler = this.#handler;
    const { address } = peer;
    if (this.#closed || handler === null || address === null) return;
    const reader = new FrameReader(LIMITS.peerFrameBytesMax);
    reader.frameBytesMax = PEER_HELLO_BYTES_MAX; // until the handshake completes
    const onread = {
      buffer: () => reader.freeSpace(),
      callback: (bytes: number) => {
        connection.onReceived(bytes);
        return true; // keep reading
      },
    };
    const target = { ...address, noDelay: true, onread };
    const socket = tls === null ? connect(target) : tls.connect(target, peer.id);
    if (!this.#options.keepAlive) socket.unref(); // let the process exit
    const connection = new TcpConnection(socket, reader, peer.id, this.#dialledEvents);
    peer.receiveConnection = connection;
    peer.dialledAddress = address;
    socket.once(tls === null ? 'connect' : 'secureConnect', () => connection.sendHello(handler.hello(peer.id)));
  }

  /**
   * Dials a peer at once, skipping the backoff. Called when the peer has dialled this node, which shows that it is up.
   */
  #dialBack(peer: Peer): void {
    const now = this.#options.clock.now();
    const { receiveConnection } = peer;
    // An earlier dial counts as stuck if it is still connecting after a watchdog tick.
    const stuck = receiveConnection?.socket.connecting === true && receiveConnection.ticksSinceReceive > 0;
    if ((receiveConnection !== undefined && !stuck) || now - peer.lastDialBackAt < DIAL_BACK_INTERVAL_MS) return;
    peer.lastDialBackAt = now;
    receiveConnection?.close('redialling because the peer has connected');
    peer.backoff.cancel();
    this.#dial(peer);
  }

  /** On a dialled connection, this node sends the first hello. The peer replies with its own, and then sends frames. */
  readonly #dialledEvents: ConnectionEvents = {
    onHello: (connection, hello) => {
      const handler = this.#handler;
      const peer = this.#peers.get(connection.peerId);
      if (handler === null || peer === undefined) return;
      const refusal = handler.validateHello(hello, peer.id);
      if (refusal !== null) {
        this.#errorLog.refuseOutgoing(peer, connection, refusal);
        return;
      }
      if (connection.isEstablished) {
        if (connection.incarnation !== hello.incarnation)
          throw new Error('the peer incarnation changed within one connection');
        handler.onHello(hello);
        return;
      }
      connection.establish(peer.id, hello.incarnation, LIMITS.peerFrameBytesMax);
      if (peer.sendConnection !== undefined && peer.sendConnection.incarnation !== hello.incarnation) {
        peer.sendConnection.close(PEER_RESTARTED_REASON);
      }
      handler.onHello(hello);
      this.#updateConnected(peer);
    },
    onRefusal: (connection, refusal) =>
      this.#errorLog.onRefusedByPeer(this.#peers.get(connection.peerId), connection, refusal),
    onFrame: (connection, kind, head, tail) => this.#handler?.onFrame(connection.peerId, kind, head, tail),
    onJoinFrame: () => {
      throw new Error('received a join frame on a dialled connection');
    },
    onInvalidFrame: (connection, error) =>
      this.#errorLog.onInvalidFrame(this.#peers.get(connection.peerId), connection, error),
    onClosed: (connection, reason) => {
      const peer = this.#peers.get(connection.peerId);
      if (peer === undefined || peer.receiveConnection !== connection) return;
      peer.addToTotals(connection);
      peer.receiveConnection = undefined;
      this.#updateConnected(peer);
      if (this.#closed || peer.receiveConnection !== undefined) return; // `#updateConnected` may have redialled
      if (this.#options.tls?.isOptional === true && closedDuringTlsHandshake(connection)) {
        this.#dial(peer, null); // The peer may not have TLS enabled yet, so retry in plaintext.
        return;
      }
      if (!connection.isEstablished && !peer.hasAddressChanged) {
        if (!connection.refused && peer.address !== null)
          this.#errorLog.report(peer, unreachableError(peer.address, connection, reason));
        peer.onDialFailed();
      }
      peer.backoff.cancel();
      const retryMs = peer.backoff.wait(() => this.#dial(peer)) ?? 0;
      this.#options.logger.debug('a peer is not connected', { peer: peer.id, reason, retryMs: Math.round(retryMs) });
    },
  };

  // ---- Accepted connections, on which this node sends

  /**
   * On an accepted connection, the peer sends the first hello. This node replies with its own, and then sends frames.
   */
  readonly #acceptedEvents: ConnectionEvents = {
    onHello: (connection, hello) => {
      const handler = this.#handler;
      if (handler === null) return;
      if (connection.isEstablished) throw new Error('received a second hello on an accepted connection');
      const refusal = validateCertificate(connection, hello) ?? handler.validateHello(hello, /* dialledId */ null);
      if (refusal !== null) {
        this.#errorLog.refuseIncoming(this.#peers.get(hello.node), connection, hello, refusal);
        return;
      }
      const peer = this.#peers.get(hello.node) ?? this.setAddress(hello.node, hello.peerAddress);
      if (
        peer.connected &&
        peer.receiveConnection !== undefined &&
        peer.receiveConnection.incarnation !== hello.incarnation
      ) {
        // A second process claims the id of a connected peer. Its connection is parked until `#checkDuplicate` can tell
        // a restart from a copied data directory.
        peer.duplicate?.connection.close('superseded by a newer connection for the same node');
        peer.duplicate = { connection, hello, receivedBytes: peer.receiveConnection.receivedBytes, ticksWaited: 0 };
        return;
      }
      this.#adoptSendConnection(handler, peer, connection, hello);
    },
    onRefusal: (connection, refusal) => {
      if (!connection.isEstablished) throw new Error('received a refusal before the hello');
      this.#errorLog.onRefusedByPeer(this.#peers.get(connection.peerId), connection, refusal);
    },
    onFrame: () => {
      throw new Error('received a frame on a send-only connection');
    },
    onJoinFrame: (connection, kind, frame) => {
      if (kind !== PEER_FRAME.joinRequest || this.#handler === null)
        throw new Error('received an unexpected join frame');
      this.#listener.handleJoinRequest(connection, frame, this.#handler);
    },
    onInvalidFrame: (connection, error) =>
      this.#errorLog.onInvalidFrame(this.#peers.get(connection.peerId), connection, error),
    onClosed: (connection) => {
      this.#listener.untrack(connection);
      this.#unflushed.delete(connection);
      const peer = this.#peers.get(connection.peerId);
      if (peer === undefined) return;
      peer.addToTotals(connection);
      if (peer.sendConnection === connection) peer.sendConnection = undefined;
      this.#updateConnected(peer);
    },
  };

  /** Makes an accepted connection the one on which this node sends to `peer`. */
  #adoptSendConnection(handler: NetworkHandler, peer: Peer, connection: TcpConnection, hello: PeerHello): void {
    this.#listener.untrack(connection);
    // Close the old connections first, so that the handler learns that frames in flight may be lost.
    peer.sendConnection?.close('replaced by a newer connection');
    if (peer.receiveConnection?.isEstablished === true && peer.receiveConnection.incarnation !== hello.incarnation)
      peer.receiveConnection.close(PEER_RESTARTED_REASON);
    // The size limit for incoming frames stays small, because this connection only sends.
    connection.establish(peer.id, hello.incarnation, PEER_HELLO_BYTES_MAX);
    connection.sendHello(handler.hello(peer.id));
    peer.sendConnection = connection;
    peer.hello = hello;
    handler.onHello(hello);
    this.#updateConnected(peer);
    this.#dialBack(peer);
  }

  /**
   * Handles two processes that claim the same node id. After a restart, the old connection soon ends, and the new
   * process takes over. If the first process is still sending, the data directory was copied, and the second process is
   * refused. This node sends its hello before the refusal, because a refusal is trusted only after a complete
   * handshake.
   */
  #checkDuplicate(handler: NetworkHandler, peer: Peer, duplicate: DuplicateConnection): void {
    const { receiveConnection, sendConnection, hello } = peer;
    // Wait two ticks, so that the first process has had time to send a ping.
    if (
      ++duplicate.ticksWaited < 2 ||
      receiveConnection === undefined ||
      receiveConnection.receivedBytes === duplicate.receivedBytes
    )
      return;
    peer.duplicate = undefined;
    if (!duplicate.connection.isOpen || sendConnection === undefined || hello === undefined) return;
    const refusal = duplicateNodeRefusal(hello, sendConnection, duplicate.hello, duplicate.connection);
    peer.refused++;
    duplicate.connection.sendHello(handler.hello(peer.id));
    duplicate.connection.refuse(refusal);
    this.#errorLog.report(peer, refusedLocally(refusal, /* isAuthenticated */ true));
  }

  // ---- Connection state

  /**
   * Notifies the handler if a peer has become connected in both directions, or no longer is. Call it after any change
   * to the peer's connections.
   */
  #updateConnected(peer: Peer): void {
    const connected = peer.isFullyConnected;
    if (connected === peer.connected) return;
    peer.connected = connected;
    peer.connectedTicks = 0;
    // Null clears the peer's error.
    if (connected) this.#errorLog.report(peer, null);
    const handler = this.#handler;
    handler?.onConnected(peer.id, connected);
    // If a second process with this node id is waiting and the first has disconnected, the peer has restarted.
    const { duplicate } = peer;
    peer.duplicate = undefined;
    if (!connected && handler !== null && duplicate?.connection.isOpen === true)
      this.#adoptSendConnection(handler, peer, duplicate.connection, duplicate.hello);
  }

  // ---- Watchdog

  /** One timer for all connections. It sends pings on idle ones, and closes dead ones. */
  #scheduleWatchdog(): void {
    this.#watchdog = this.#options.clock.after(this.#options.watchdogIntervalMs ?? WATCHDOG_INTERVAL_MS, () => {
      this.#listener.watchdogTick();
      for (const peer of this.#peers.values()) this.#checkPeer(peer);
      if (!this.#closed) this.#scheduleWatchdog();
    });
  }

  #checkPeer(peer: Peer): void {
    const { receiveConnection, sendConnection } = peer;
    if (receiveConnection !== undefined && ++receiveConnection.ticksSinceReceive > SILENT_TICKS_MAX) {
      receiveConnection.close(
        receiveConnection.isEstablished ? 'the peer has stopped sending' : 'timed out waiting for a response',
      );
    } else if (receiveConnection?.checkFrameTimeout() === true)
      receiveConnection.close('timed out waiting for the rest of a frame');
    // Sends a ping if the connection is idle, and closes it if the peer has stopped reading.
    sendConnection?.checkSendQueue();
    if (peer.duplicate !== undefined && this.#handler !== null)
      this.#checkDuplicate(this.#handler, peer, peer.duplicate);
    if (!peer.connected) return;
    if (++peer.connectedTicks === STABLE_TICKS) peer.backoff.reset();
    this.#errorLog.clearExpired(peer);
  }
}
