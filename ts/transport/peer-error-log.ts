import type { Clock } from '../base/clock.js';
import type { ErrorCode } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import type { PeerHello, PeerRefusal } from '../proto/peer-hello.js';
import type { NodeId } from './address.js';
import { type PeerError, type Refusal, refusedByPeer, refusedLocally } from './peer-error.js';
import type { TcpConnection } from './tcp-connection.js';
import type { Peer } from './tcp-peer.js';

// Unauthenticated connections that claim to be a peer may change that peer's error at most once in this time.
const UNAUTHENTICATED_UPDATE_INTERVAL_MS = 1_000;
const ERROR_EXPIRY_MS = 10_000; // a connected peer's error is cleared if it does not recur in this time
const LOG_INTERVAL_MS = 10_000;

/** The errors that result from dialling an address at which no process, or the wrong one, is listening. */
const WRONG_ADDRESS_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'ERAFT_UNAVAILABLE',
  'ERAFT_CONFIG',
  'ERAFT_WRONG_CLUSTER',
  'ERAFT_TLS',
]);

export interface PeerErrorLogOptions {
  /** The id of this node. */
  readonly id: NodeId;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly onPeerError: (peer: NodeId, peerError: PeerError | null) => void;
}

/**
 * Tracks why each peer is not connected, or what is wrong despite a connection. Calls `onPeerError` when such an error
 * changes, and logs invalid connections at a limited rate.
 */
export class PeerErrorLog {
  readonly #options: PeerErrorLogOptions;
  #lastLoggedAt = Number.NEGATIVE_INFINITY;

  constructor(options: PeerErrorLogOptions) {
    this.#options = options;
  }

  /**
   * Sets a peer's current error. Null clears it. A peer can have several known addresses. Failures to reach it at any
   * but the most likely one (`isFallbackAddress`) are expected, and are ignored.
   */
  report(peer: Peer, peerError: PeerError | null): void {
    if (peerError !== null && peer.isFallbackAddress && WRONG_ADDRESS_ERRORS.has(peerError.code)) return;
    const previous = peer.error;
    peer.errorAt = this.#options.clock.now();
    if (
      previous?.source === peerError?.source &&
      previous?.reason === peerError?.reason &&
      previous?.isAuthenticated === peerError?.isAuthenticated
    )
      return;
    peer.error = peerError;
    this.#options.onPeerError(peer.id, peerError);
  }

  clearExpired(peer: Peer): void {
    if (peer.error !== null && this.#options.clock.now() - peer.errorAt > ERROR_EXPIRY_MS) this.report(peer, null);
  }

  /**
   * Refuses a peer on a connection that this node dialled. The peer is sent only `publicReason`; the more detailed
   * `reason` is for the local operator.
   */
  refuseOutgoing(peer: Peer, connection: TcpConnection, refusal: Refusal): void {
    peer.refused++;
    this.report(peer, refusedLocally(refusal, /* isAuthenticated */ true));
    connection.refuse({ ...refusal, reason: refusal.publicReason });
  }

  /**
   * Refuses an incoming connection because of its hello, the handshake message that identifies the sender.
   *
   * @param peer - The peer whose id the hello claims. The sender may be that peer, misconfigured, or it may be an
   *   impostor. If the real peer is connected, the refusal is therefore only logged.
   */
  refuseIncoming(peer: Peer | undefined, connection: TcpConnection, hello: PeerHello, refusal: Refusal): void {
    connection.refuse({ ...refusal, reason: refusal.publicReason });
    const { id, clock, logger } = this.#options;
    if (peer !== undefined && !peer.connected && hello.to === id) {
      peer.refused++;
      // The source 'local' marks an earlier refusal by this node.
      if (peer.error?.source !== 'local' || clock.now() - peer.errorAt > UNAUTHENTICATED_UPDATE_INTERVAL_MS)
        this.report(peer, refusedLocally(refusal, /* isAuthenticated */ false));
    } else if (this.#mayLog()) {
      const logFields = { node: hello.node, from: connection.remoteAddress, reason: refusal.reason };
      logger.warn('refused a node that does not belong to this cluster', logFields);
    }
  }

  /** Handles a refusal that the other side has sent. */
  onRefusedByPeer(peer: Peer | undefined, connection: TcpConnection, refusal: PeerRefusal): void {
    connection.refused = true;
    if (peer !== undefined) this.report(peer, refusedByPeer(refusal, /* isAuthenticated */ connection.isEstablished));
    connection.close(refusal.reason);
  }

  onInvalidFrame(peer: Peer | undefined, connection: TcpConnection, error: unknown): void {
    if (peer !== undefined) peer.invalidFrames++;
    if (!this.#mayLog()) return;
    const logFields = { event: 'invalid-frame', from: connection.remoteAddress, peer: connection.peerId, error };
    this.#options.logger.warn('closed a peer connection after an invalid frame', logFields);
  }

  #mayLog(): boolean {
    const now = this.#options.clock.now();
    if (now - this.#lastLoggedAt < LOG_INTERVAL_MS) return false;
    this.#lastLoggedAt = now;
    return true;
  }
}
