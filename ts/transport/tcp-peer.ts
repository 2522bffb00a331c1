import { isDeepStrictEqual } from 'node:util';
import type { Timer } from '../base/clock.js';
import type { PeerHello } from '../proto/peer-hello.js';
import type { ReplicaId } from '../raft/messages.js';
import { type HostPort, hostPortOf } from './address.js';
import type { Backoff } from './backoff.js';
import type { PeerCounters } from './network.js';
import type { TcpLink } from './tcp-link.js';
import type { Trouble } from './trouble.js';

/**
 * A connection from a second process with the id of a connected peer. It waits until the first process proves alive or
 * dead.
 */
export interface SecondCaller {
  readonly link: TcpLink;
  readonly hello: PeerHello;
  /** The bytes received from the first process when the second one connected. */
  readonly receivedBytes: number;
  looks: number;
}

/** The connection state of one peer: the receiving connection, the sending connection, and their counters. */
export class Peer {
  readonly id: ReplicaId;
  readonly backoff: Backoff;
  /** The peer's possible addresses, the most likely first. */
  #places: readonly HostPort[] = [];
  /** The number of failed dials since the addresses last changed. It selects the next address to try. */
  #misses = 0;
  /** The connection that this node dialled, and on which it receives. */
  inbound: TcpLink | undefined;
  /** The connection that the peer dialled, and on which this node sends. Its handshake is always complete. */
  outbound: TcpLink | undefined;
  /** The hello that the peer sent when it dialled. */
  hello: PeerHello | undefined;
  second: SecondCaller | undefined;
  connected = false;
  timer: Timer | undefined;
  /** When an incoming connection last made this node dial back at once. */
  calledBackAt = Number.NEGATIVE_INFINITY;
  /** The error that was last reported to the handler. */
  trouble: Trouble | null = null;
  troubleAt = Number.NEGATIVE_INFINITY;
  /** The number of watchdog ticks since the peer connected. */
  steadyLooks = 0;
  dropped = 0;
  garbage = 0;
  refused = 0;
  readonly #past = { sentFrames: 0, sentBytes: 0, receivedFrames: 0, receivedBytes: 0 };

  constructor(id: ReplicaId, backoff: Backoff) {
    this.id = id;
    this.backoff = backoff;
  }

  /**
   * The address to dial next, or null if none is known. Rotates through the known addresses and the one in the peer's
   * hello.
   */
  get place(): HostPort | null {
    const places = this.#allPlaces;
    return places[this.#misses % places.length] ?? null;
  }

  /**
   * True if `address` is not the most likely one. Finding no process there, or a different one, is then not reported.
   */
  get isGuessed(): boolean {
    return this.#misses % this.#allPlaces.length > 0;
  }

  get #allPlaces(): readonly HostPort[] {
    const itself = hostPortOf(this.hello?.peerAddress ?? '');
    return itself === null ? this.#places : [...this.#places, itself];
  }

  setPlaces(places: readonly HostPort[]): void {
    if (isDeepStrictEqual(places, this.#places)) return;
    this.#places = places;
    this.#misses = 0;
  }

  missed(): void {
    this.#misses += 1;
  }

  /** True if both connections are established, and lead to the same process. */
  get isWhole(): boolean {
    return this.inbound?.admitted === true && this.inbound.boot === this.outbound?.boot;
  }

  /** Adds the counters of a closed connection to the peer's totals. */
  retire(link: TcpLink): void {
    this.#past.sentFrames += link.sentFrames;
    this.#past.sentBytes += link.sentBytes;
    this.#past.receivedFrames += link.receivedFrames;
    this.#past.receivedBytes += link.receivedBytes;
  }

  counters(): PeerCounters {
    const { inbound, outbound } = this;
    return {
      id: this.id,
      connected: this.connected,
      queuedBytes: outbound?.queuedBytes ?? 0,
      sentFrames: this.#past.sentFrames + (outbound?.sentFrames ?? 0),
      sentBytes: this.#past.sentBytes + (outbound?.sentBytes ?? 0),
      receivedFrames: this.#past.receivedFrames + (inbound?.receivedFrames ?? 0),
      receivedBytes: this.#past.receivedBytes + (inbound?.receivedBytes ?? 0),
      dropped: this.dropped,
      garbage: this.garbage,
      refused: this.refused,
    };
  }
}
