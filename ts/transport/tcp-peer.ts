import { isDeepStrictEqual } from 'node:util';
import type { Backoff } from '../base/backoff.js';
import type { PeerHello } from '../proto/peer-hello.js';
import { type HostPort, type NodeId, tryParseHostPort } from './address.js';
import type { PeerCounters } from './network.js';
import type { PeerError } from './peer-error.js';
import type { TcpConnection } from './tcp-connection.js';

/**
 * A connection from a second process that claims the node id of a connected peer. It is put on hold. If the first
 * process keeps sending, the second one is refused. If the first one's connection ends, the second one takes over.
 */
export interface DuplicateConnection {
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

/**
 * The connection state of one other node, for `TcpNetwork`. Two nodes dial each other, and use each of the two
 * connections for one direction of traffic.
 */
export class Peer {
  readonly id: NodeId;
  readonly backoff: Backoff;
  /** The peer's possible addresses, the most likely first. */
  #addresses: readonly HostPort[] = [];
  /** The number of failed dials since the addresses last changed. It selects the next address to try. */
  #failedDials = 0;
  /** The connection that this node dialled, and on which it receives. */
  receiveConnection: TcpConnection | undefined;
  /** The address at which `receiveConnection` was dialled. */
  dialledAddress: HostPort | undefined;
  /** The connection that the peer dialled, and on which this node sends. Its handshake is always complete. */
  sendConnection: TcpConnection | undefined;
  /** The handshake message that the peer sent when it dialled. */
  hello: PeerHello | undefined;
  duplicate: DuplicateConnection | undefined;
  /** The value of `isFullyConnected` that was last reported to the `NetworkHandler`. */
  connected = false;
  /**
   * When this node last dialled the peer without waiting for the backoff, because the peer had just connected. Used to
   * limit the rate of such dials.
   */
  lastDialBackAt = Number.NEGATIVE_INFINITY;
  /** The error that was last reported to the `NetworkHandler`. */
  error: PeerError | null = null;
  /** When an error last occurred or was cleared. An old `error` expires. */
  errorAt = Number.NEGATIVE_INFINITY;
  /** The number of ticks of `TcpNetwork`'s watchdog timer since the peer connected. */
  connectedTicks = 0;
  /** Frames dropped because there was no connection or the send queue was full. */
  dropped = 0;
  invalidFrames = 0;
  /** Connections that this node refused during the handshake. */
  refused = 0;
  readonly #closedTotals = { sentFrames: 0, sentBytes: 0, receivedFrames: 0, receivedBytes: 0 };

  constructor(id: NodeId, backoff: Backoff) {
    this.id = id;
    this.backoff = backoff;
  }

  /**
   * The address to dial next, or null if none is known. Rotates through the known addresses and the one that the peer
   * advertised in `hello`.
   */
  get address(): HostPort | null {
    const addresses = this.#allAddresses;
    return addresses[this.#failedDials % addresses.length] ?? null;
  }

  /**
   * True if `address` is not the most likely one. An error from dialling such an address is expected, and is not
   * reported.
   */
  get isFallbackAddress(): boolean {
    return this.#failedDials % this.#allAddresses.length > 0;
  }

  get #allAddresses(): readonly HostPort[] {
    const advertised = tryParseHostPort(this.hello?.peerAddress ?? '');
    return advertised === null ? this.#addresses : [...this.#addresses, advertised];
  }

  /** True if `address` has changed since the last dial, whose failure then says nothing about it. */
  get hasAddressChanged(): boolean {
    return !isDeepStrictEqual(this.address, this.dialledAddress);
  }

  setAddresses(addresses: readonly HostPort[]): void {
    if (isDeepStrictEqual(addresses, this.#addresses)) return;
    this.#addresses = addresses;
    this.#failedDials = 0;
  }

  onDialFailed(): void {
    this.#failedDials += 1;
  }

  /**
   * True if both connections are established and lead to the same process. `incarnation` is a random id that changes
   * each time the peer restarts.
   */
  get isFullyConnected(): boolean {
    return (
      this.receiveConnection?.isEstablished === true &&
      this.receiveConnection.incarnation === this.sendConnection?.incarnation
    );
  }

  /** Adds the counters of a closed connection to the peer's totals. */
  addToTotals(connection: TcpConnection): void {
    this.#closedTotals.sentFrames += connection.sentFrames;
    this.#closedTotals.sentBytes += connection.sentBytes;
    this.#closedTotals.receivedFrames += connection.receivedFrames;
    this.#closedTotals.receivedBytes += connection.receivedBytes;
  }

  counters(): PeerCounters {
    const { receiveConnection, sendConnection } = this;
    return {
      id: this.id,
      connected: this.connected,
      queuedBytes: sendConnection?.queuedBytes ?? 0,
      sentFrames: this.#closedTotals.sentFrames + (sendConnection?.sentFrames ?? 0),
      sentBytes: this.#closedTotals.sentBytes + (sendConnection?.sentBytes ?? 0),
      receivedFrames: this.#closedTotals.receivedFrames + (receiveConnection?.receivedFrames ?? 0),
      receivedBytes: this.#closedTotals.receivedBytes + (receiveConnection?.receivedBytes ?? 0),
      dropped: this.dropped,
      invalidFrames: this.invalidFrames,
      refused: this.refused,
    };
  }
}
