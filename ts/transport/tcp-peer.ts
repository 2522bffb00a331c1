import { connect } from 'node:net';
import { isDeepStrictEqual } from 'node:util';
import { Backoff } from '../base/backoff.js';
import type { Clock, Random } from '../base/clock.js';
import { sharedLookup, trackConnectStep } from '../base/dns.js';
import type { ErrorCode } from '../base/errors.js';
import { LIMITS } from '../base/limits.js';
import type { Logger } from '../base/logger.js';
import { FrameReader } from '../proto/peer-frames.js';
import { PEER_HELLO_BYTES_MAX, type PeerHello, type PeerRefusal } from '../proto/peer-hello.js';
import type { TlsContext } from '../tls/tls.js';
import { type HostPort, type NodeId, tryParseHostPort } from './address.js';
import type { NetworkHandler, PeerCounters } from './network.js';
import {
  closedDuringTlsHandshake,
  dialError,
  duplicateNodeRefusal,
  type PeerError,
  refusedByPeer,
  refusedLocally,
} from './peer-error.js';
import { PING_AFTER_TICKS, TcpConnection, type TcpConnectionEvents } from './tcp-connection.js';

// A dialled connection that receives nothing for this many watchdog ticks is redialled.
const SILENT_TICKS_MAX = 6;
/**
 * The timeout of a dial starts at `SILENT_TICKS_MAX`, and doubles up to these factors. The factor for opening the TCP
 * connection is low, because the kernel repeats its SYN at growing intervals, so a long attempt would delay the
 * recovery from a partition.
 */
const DIAL_FACTOR_MAX = { connecting: 2, handshake: 8 };
const REDIAL_BACKOFF = { initialMs: 50, maxMs: 3_000 };
const STABLE_TICKS = 10; // after being connected for this many watchdog ticks, a peer's backoff is reset
const DIAL_BACK_INTERVAL_MS = 1_000; // the minimum time between two redials of a peer by `#dialBack`

const PEER_RESTARTED_REASON = 'a new process of the peer has connected';

// Unauthenticated connections that claim to be a peer may change that peer's error at most once in this time.
const UNAUTHENTICATED_UPDATE_INTERVAL_MS = 1_000;
const ERROR_EXPIRY_MS = 10_000; // a connected peer's error is cleared if it does not recur in this time

/** The errors that result from dialling an address at which no process, or the wrong one, is listening. */
const WRONG_ADDRESS_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'ERAFT_UNAVAILABLE',
  'ERAFT_CONFIG',
  'ERAFT_WRONG_CLUSTER',
  'ERAFT_TLS',
]);

/**
 * A connection from a second process that claims the node id of a connected peer. It is put on hold. If the first
 * process keeps sending, the second one is refused. If the first one's connection ends, the second one takes over.
 */
interface DuplicateConnection {
  readonly connection: TcpConnection;
  /** The second process's handshake message. */
  readonly hello: PeerHello;
  /**
   * The total bytes received from the first process at the time the second one connected. If the total grows, the first
   * process is alive.
   */
  readonly receivedBytes: number;
  /** How long the connection has been on hold, in ticks of `TcpNetwork`'s watchdog timer. */
  ticksWaited: number;
}

export interface TcpPeerDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly tls?: TlsContext | undefined;
  /** If false, connections do not keep the process running. */
  readonly keepAlive: boolean;
  readonly onInvalidFrame: TcpConnectionEvents['onInvalidFrame'];
  /** Called when an accepted connection completes its handshake. */
  readonly onAdopted: (connection: TcpConnection) => void;
}

/**
 * The two connections to one other node. The peer is connected while both lead to the same process.
 *
 * - Receiving: `#dial`, then `#onDialledHello`, then `#onDialledClosed`, which dials again after a backoff.
 * - Sending: `onAccepted`, then `#adoptSendConnection`, then `onAcceptedClosed`. The peer dials this one.
 */
export class TcpPeer {
  readonly id: NodeId;
  readonly #handler: NetworkHandler;
  readonly #deps: TcpPeerDeps;
  readonly #backoff: Backoff;
  #closed = false;
  /** The peer's possible addresses, the most likely first. */
  #addresses: readonly HostPort[] = [];
  /** The number of failed dials since the addresses last changed. It selects the next address to try. */
  #failedDials = 0;
  /** The number of dials that have timed out since one succeeded, or since the addresses changed. */
  #timedOutDials = 0;
  /** Names the step for which the latest dial is waiting. */
  #dialStep: (() => string) | undefined;
  /** The connection that this node dialled, and on which it receives. */
  #receiveConnection: TcpConnection | undefined;
  /** The address at which `receiveConnection` was dialled. */
  #dialledAddress: HostPort | undefined;
  /** The connection that the peer dialled, and on which this node sends. Its handshake is always complete. */
  #sendConnection: TcpConnection | undefined;
  /** The handshake message that the peer sent when it dialled. */
  #hello: PeerHello | undefined;
  #duplicate: DuplicateConnection | undefined;
  /** The state that was last reported to the `NetworkHandler`. */
  #connected = false;
  /**
   * When this node last dialled the peer without waiting for the backoff, because the peer had just connected. Used to
   * limit the rate of such dials.
   */
  #lastDialBackAt = Number.NEGATIVE_INFINITY;
  /** The error that was last reported to the `NetworkHandler`. */
  #error: PeerError | null = null;
  /** When an error last occurred or was cleared. An old `error` expires. */
  #errorAt = Number.NEGATIVE_INFINITY;
  /** The number of ticks of `TcpNetwork`'s watchdog timer since the peer connected. */
  #connectedTicks = 0;
  readonly #errorCounts = { dropped: 0, invalidFrames: 0, refused: 0 };
  readonly #closedTotals = { sentFrames: 0, sentBytes: 0, receivedFrames: 0, receivedBytes: 0 };

  constructor(id: NodeId, handler: NetworkHandler, deps: TcpPeerDeps) {
    this.id = id;
    this.#handler = handler;
    this.#deps = deps;
    this.#backoff = new Backoff(deps.clock, deps.random, REDIAL_BACKOFF);
  }

  get connected(): boolean {
    return this.#connected;
  }

  get queuedBytes(): number {
    return this.#sendConnection?.queuedBytes ?? 0;
  }

  /** Replaces the addresses, unless the list is empty. Dialling starts with the first address. */
  setAddresses(addresses: readonly HostPort[]): void {
    if (addresses.length === 0 || isDeepStrictEqual(addresses, this.#addresses)) return;
    const hadNoAddress = this.#nextAddress === null;
    this.#addresses = addresses;
    this.#failedDials = 0;
    this.#timedOutDials = 0;
    if (hadNoAddress) this.#dial();
  }

  /** Returns the connection for the next frame. If none can take it, counts the frame as dropped. */
  admitFrame(queueBytesMax: number): TcpConnection | undefined {
    const connection = this.#sendConnection;
    if (connection?.isOpen === true && connection.queuedBytes <= queueBytesMax) return connection;
    this.#errorCounts.dropped++;
    return undefined;
  }

  announce(): void {
    this.#sendConnection?.sendHello(this.#handler.hello(this.id));
  }

  disconnect(): void {
    this.#sendConnection?.close('disconnected');
    this.#receiveConnection?.close('disconnected');
  }

  /** Disconnects for good. Queued frames are still written. */
  close(reason: string): void {
    this.#closed = true;
    this.#duplicate = undefined;
    this.#backoff.cancel();
    this.#sendConnection?.end(reason);
    this.#receiveConnection?.close(reason);
  }

  /** Called on each tick of the watchdog timer. Sends a ping on an idle connection, and closes dead ones. */
  watchdogTick(): void {
    const receiveConnection = this.#receiveConnection;
    const sendConnection = this.#sendConnection;
    if (receiveConnection !== undefined && ++receiveConnection.ticksSinceReceive > SILENT_TICKS_MAX) {
      this.#onSilence(receiveConnection);
    } else if (receiveConnection?.checkFrameTimeout() === true)
      receiveConnection.close('timed out waiting for the rest of a frame');
    sendConnection?.checkSendQueue();
    if (this.#duplicate !== undefined) this.#checkDuplicate(this.#duplicate);
    if (!this.#connected) return;
    if (++this.#connectedTicks === STABLE_TICKS) this.#backoff.reset();
    if (this.#error !== null && this.#deps.clock.now() - this.#errorAt > ERROR_EXPIRY_MS) this.#reportError(null);
  }

  /** Closes a dialled connection that has received nothing for `SILENT_TICKS_MAX`, unless its dial has more time. */
  #onSilence(connection: TcpConnection): void {
    if (connection.isEstablished) {
      connection.close('the peer has stopped sending');
      return;
    }
    // The timeout doubles only after all addresses have been tried, so that a dead address does not delay the others.
    const rounds = Math.floor(this.#timedOutDials / Math.max(1, this.#addresses.length));
    const factor = Math.min(2 ** rounds, DIAL_FACTOR_MAX[connection.socket.connecting ? 'connecting' : 'handshake']);
    if (connection.ticksSinceReceive <= factor * SILENT_TICKS_MAX) return;
    this.#timedOutDials++;
    connection.close(`timed out waiting for ${this.#dialStep?.()}`);
  }

  counters(): PeerCounters {
    return {
      id: this.id,
      connected: this.#connected,
      queuedBytes: this.queuedBytes,
      sentFrames: this.#closedTotals.sentFrames + (this.#sendConnection?.sentFrames ?? 0),
      sentBytes: this.#closedTotals.sentBytes + (this.#sendConnection?.sentBytes ?? 0),
      receivedFrames: this.#closedTotals.receivedFrames + (this.#receiveConnection?.receivedFrames ?? 0),
      receivedBytes: this.#closedTotals.receivedBytes + (this.#receiveConnection?.receivedBytes ?? 0),
      ...this.#errorCounts,
    };
  }

  // ---- The dialled connection, on which this node receives

  /**
   * The address to dial next, or null if none is known. Rotates through the known addresses and the one that the peer
   * advertised in `hello`.
   */
  get #nextAddress(): HostPort | null {
    const addresses = this.#allAddresses;
    return addresses[this.#failedDials % addresses.length] ?? null;
  }

  get #allAddresses(): readonly HostPort[] {
    const advertised = tryParseHostPort(this.#hello?.peerAddress ?? '');
    return advertised === null ? this.#addresses : [...this.#addresses, advertised];
  }

  /** Opens the connection on which this node receives from the peer. A null `tls` dials in plaintext. */
  #dial(tls = this.#deps.tls ?? null): void {
    const address = this.#nextAddress;
    if (this.#closed || address === null) return;
    const reader = new FrameReader(LIMITS.peerFrameBytesMax);
    reader.frameBytesMax = PEER_HELLO_BYTES_MAX; // until the handshake completes
    const onread = {
      buffer: () => reader.freeSpace(),
      callback: (bytes: number) => {
        connection.onReceived(bytes);
        return true; // keep reading
      },
    };
    const target = { ...address, noDelay: true, onread, lookup: sharedLookup };
    const socket = tls === null ? connect(target) : tls.connect(target, this.id);
    if (!this.#deps.keepAlive) socket.unref(); // let the process exit
    const connection = new TcpConnection(socket, reader, this.id, this.#dialledEvents);
    this.#receiveConnection = connection;
    this.#dialledAddress = address;
    this.#dialStep = trackConnectStep(socket, address.host);
    socket.once(tls === null ? 'connect' : 'secureConnect', () => connection.sendHello(this.#handler.hello(this.id)));
  }

  /**
   * Dials a peer at once, skipping the backoff. Called when the peer has dialled this node, which shows that it is up.
   */
  #dialBack(): void {
    const now = this.#deps.clock.now();
    const receiveConnection = this.#receiveConnection;
    // An earlier dial counts as stuck if it is still connecting after one watchdog tick, or if its handshake has been
    // silent for longer than the initial timeout.
    const ticksMax = receiveConnection?.socket.connecting ? 0 : SILENT_TICKS_MAX;
    const stuck = receiveConnection !== undefined && receiveConnection.ticksSinceReceive > ticksMax;
    if ((receiveConnection !== undefined && !stuck) || now - this.#lastDialBackAt < DIAL_BACK_INTERVAL_MS) return;
    this.#lastDialBackAt = now;
    receiveConnection?.close('redialling because the peer has connected');
    this.#backoff.cancel();
    this.#dial();
  }

  /** On a dialled connection, this node sends the first hello. The peer replies with its own, and then sends frames. */
  readonly #dialledEvents: TcpConnectionEvents = {
    onHello: (connection, hello) => this.#onDialledHello(connection, hello),
    onRefusal: (connection, refusal) => this.onRefusedByPeer(refusal, connection.isEstablished),
    onFrame: (_, kind, head, tail) => this.#handler.onFrame(this.id, kind, head, tail),
    onJoinFrame: () => {
      throw new Error('received a join frame on a dialled connection');
    },
    onInvalidFrame: (connection, error) => this.#deps.onInvalidFrame(connection, error),
    onClosed: (connection, reason) => this.#onDialledClosed(connection, reason),
  };

  #onDialledHello(connection: TcpConnection, hello: PeerHello): void {
    const refusal = this.#handler.validateHello(hello, this.id);
    if (refusal !== null) {
      this.#errorCounts.refused++;
      this.#reportError(refusedLocally(refusal, /* isAuthenticated */ true));
      connection.refuse({ ...refusal, reason: refusal.publicReason });
      return;
    }
    if (connection.isEstablished) {
      if (connection.incarnation !== hello.incarnation)
        throw new Error('the peer incarnation changed within one connection');
      this.#handler.onHello(hello);
      return;
    }
    connection.establish(this.id, hello.incarnation, LIMITS.peerFrameBytesMax);
    this.#timedOutDials = 0;
    if (this.#sendConnection !== undefined && this.#sendConnection.incarnation !== hello.incarnation) {
      this.#sendConnection.close(PEER_RESTARTED_REASON);
    }
    this.#handler.onHello(hello);
    this.#updateConnected();
  }

  #onDialledClosed(connection: TcpConnection, reason: string): void {
    if (this.#receiveConnection !== connection) return;
    this.#addToTotals(connection);
    this.#receiveConnection = undefined;
    this.#updateConnected();
    if (this.#closed || this.#receiveConnection !== undefined) return; // `#updateConnected` may have redialled
    if (this.#deps.tls?.isOptional === true && closedDuringTlsHandshake(connection)) {
      this.#dial(null); // The peer may not have TLS enabled yet, so retry in plaintext.
      return;
    }
    // If the address has changed since the dial, the failure says nothing about the new one.
    if (!connection.isEstablished && isDeepStrictEqual(this.#nextAddress, this.#dialledAddress)) {
      if (!connection.refused && this.#nextAddress !== null)
        this.#reportError(dialError(this.#nextAddress, connection, reason));
      this.#failedDials++;
    }
    this.#backoff.cancel();
    const retryMs = this.#backoff.wait(() => this.#dial()) ?? 0;
    this.#deps.logger.debug('a peer is not connected', { peer: this.id, reason, retryMs: Math.round(retryMs) });
  }

  // ---- The accepted connection, on which this node sends

  /** Takes a connection whose hello was valid. */
  onAccepted(connection: TcpConnection, hello: PeerHello): void {
    const current = this.#receiveConnection;
    if (this.#connected && current !== undefined && current.incarnation !== hello.incarnation) {
      // A second process claims the id of a connected peer. Its connection is on hold until `#checkDuplicate` can tell
      // a restart from a copied data directory.
      this.#duplicate?.connection.close('superseded by a newer connection for the same node');
      this.#duplicate = { connection, hello, receivedBytes: current.receivedBytes, ticksWaited: 0 };
      return;
    }
    this.#adoptSendConnection(connection, hello);
  }

  onAcceptedClosed(connection: TcpConnection): void {
    this.#addToTotals(connection);
    if (this.#sendConnection === connection) this.#sendConnection = undefined;
    this.#updateConnected();
  }

  /** Makes an accepted connection the one on which this node sends to the peer. */
  #adoptSendConnection(connection: TcpConnection, hello: PeerHello): void {
    this.#deps.onAdopted(connection);
    // Close the old connections first, so that the handler learns that frames in flight may be lost.
    this.#sendConnection?.close('replaced by a newer connection');
    if (this.#receiveConnection?.isEstablished === true && this.#receiveConnection.incarnation !== hello.incarnation)
      this.#receiveConnection.close(PEER_RESTARTED_REASON);
    // The size limit for incoming frames stays small, because this connection only sends.
    connection.establish(this.id, hello.incarnation, PEER_HELLO_BYTES_MAX);
    connection.sendHello(this.#handler.hello(this.id));
    this.#sendConnection = connection;
    this.#hello = hello;
    this.#handler.onHello(hello);
    this.#updateConnected();
    this.#dialBack();
  }

  /**
   * Handles two processes that claim the same node id. After a restart, the old connection soon ends, and the new
   * process takes over. If the first process is still sending, the data directory was copied, and the second process is
   * refused. This node sends its hello before the refusal, because a refusal is trusted only after a complete
   * handshake.
   */
  #checkDuplicate(duplicate: DuplicateConnection): void {
    const receiveConnection = this.#receiveConnection;
    // Wait until the first process has had time to send a ping.
    if (
      ++duplicate.ticksWaited < PING_AFTER_TICKS ||
      receiveConnection === undefined ||
      receiveConnection.receivedBytes === duplicate.receivedBytes
    )
      return;
    this.#duplicate = undefined;
    if (!duplicate.connection.isOpen || this.#sendConnection === undefined || this.#hello === undefined) return;
    const refusal = duplicateNodeRefusal(this.#hello, this.#sendConnection, duplicate.hello, duplicate.connection);
    this.#errorCounts.refused++;
    duplicate.connection.sendHello(this.#handler.hello(this.id));
    duplicate.connection.refuse(refusal);
    this.#reportError(refusedLocally(refusal, /* isAuthenticated */ true));
  }

  // ---- Connection state

  /**
   * Notifies the handler if a peer has become connected in both directions, or no longer is. Call it after any change
   * to the peer's connections.
   */
  #updateConnected(): void {
    const connected =
      this.#receiveConnection?.isEstablished === true &&
      this.#receiveConnection.incarnation === this.#sendConnection?.incarnation;
    if (connected === this.#connected) return;
    this.#connected = connected;
    this.#connectedTicks = 0;
    // Null clears the peer's error.
    if (connected) this.#reportError(null);
    this.#handler.onConnected(this.id, connected);
    // If a second process with this node id is waiting and the first has disconnected, the peer has restarted.
    const duplicate = this.#duplicate;
    this.#duplicate = undefined;
    if (!connected && duplicate?.connection.isOpen === true)
      this.#adoptSendConnection(duplicate.connection, duplicate.hello);
  }

  /** Adds the counters of a closed connection to the peer's totals. */
  #addToTotals(connection: TcpConnection): void {
    this.#closedTotals.sentFrames += connection.sentFrames;
    this.#closedTotals.sentBytes += connection.sentBytes;
    this.#closedTotals.receivedFrames += connection.receivedFrames;
    this.#closedTotals.receivedBytes += connection.receivedBytes;
  }

  // ---- Errors

  countInvalidFrame(): void {
    this.#errorCounts.invalidFrames++;
  }

  onRefusedByPeer(refusal: PeerRefusal, isAuthenticated: boolean): void {
    this.#reportError(refusedByPeer(refusal, isAuthenticated));
  }

  /** Records that this node has refused an unauthenticated connection that claimed the peer's id. */
  onRefusedLocally(refusal: PeerRefusal): void {
    this.#errorCounts.refused++;
    if (this.#error?.source !== 'local' || this.#deps.clock.now() - this.#errorAt > UNAUTHENTICATED_UPDATE_INTERVAL_MS)
      this.#reportError(refusedLocally(refusal, /* isAuthenticated */ false));
  }

  /**
   * Sets the current error, or clears it. Failures at any but the most likely address are expected, and are ignored.
   */
  #reportError(peerError: PeerError | null): void {
    const isFallbackAddress = this.#failedDials % this.#allAddresses.length > 0;
    if (peerError !== null && isFallbackAddress && WRONG_ADDRESS_ERRORS.has(peerError.code)) return;
    const previous = this.#error;
    this.#errorAt = this.#deps.clock.now();
    if (
      previous?.source === peerError?.source &&
      previous?.reason === peerError?.reason &&
      previous?.isAuthenticated === peerError?.isAuthenticated
    )
      return;
    this.#error = peerError;
    this.#handler.onPeerError(this.id, peerError);
  }
}
