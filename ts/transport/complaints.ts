import type { Clock } from '../base/clock.js';
import type { ErrorCode } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import type { PeerHello, PeerRefusal } from '../proto/peer-hello.js';
import type { ReplicaId } from '../raft/messages.js';
import type { TcpLink } from './tcp-link.js';
import type { Peer } from './tcp-peer.js';
import { byThem, byUs, type Refusal, type Trouble } from './trouble.js';

// How often an unauthenticated connection that claims a peer's id may change that peer's error.
const TROUBLE_MS = 1_000;
const TROUBLE_FORGOTTEN_MS = 10_000; // a connected peer's error is cleared if it does not recur in this time
const GARBAGE_LOG_MS = 10_000;

/** The errors that result from dialling an address with no process, or with a different one. */
const OF_ANOTHER: ReadonlySet<ErrorCode> = new Set([
  'ERAFT_UNAVAILABLE',
  'ERAFT_CONFIG',
  'ERAFT_WRONG_CLUSTER',
  'ERAFT_TLS',
]);

export interface ComplaintsOptions {
  /** The id of this node. */
  readonly id: ReplicaId;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly onTrouble: (peer: ReplicaId, trouble: Trouble | null) => void;
}

/** Reports peer errors to the `NetworkHandler` when they change, and logs invalid connections at a limited rate. */
export class Complaints {
  readonly #o: ComplaintsOptions;
  #garbageLoggedAt = Number.NEGATIVE_INFINITY;

  constructor(options: ComplaintsOptions) {
    this.#o = options;
  }

  /** Sets a peer's current error. Null clears it. */
  tell(peer: Peer, trouble: Trouble | null): void {
    if (trouble !== null && peer.isGuessed && OF_ANOTHER.has(trouble.code)) return;
    const before = peer.trouble;
    peer.troubleAt = this.#o.clock.now();
    if (before?.by === trouble?.by && before?.reason === trouble?.reason && before?.proven === trouble?.proven) return;
    peer.trouble = trouble;
    this.#o.onTrouble(peer.id, trouble);
  }

  forgetOld(peer: Peer): void {
    if (peer.trouble !== null && this.#o.clock.now() - peer.troubleAt > TROUBLE_FORGOTTEN_MS) this.tell(peer, null);
  }

  /** Refuses a peer on a connection that this node dialled. */
  refuse(peer: Peer, link: TcpLink, refusal: Refusal): void {
    peer.refused++;
    this.tell(peer, byUs(refusal, true));
    link.refuse({ ...refusal, reason: refusal.told });
  }

  /**
   * Refuses an incoming connection.
   *
   * @param peer - The peer whose id the hello claims. The sender may be that peer with a wrong data directory or
   *   option, or an impostor. The error is therefore not attributed to a peer that is connected.
   */
  refuseCaller(peer: Peer | undefined, link: TcpLink, hello: PeerHello, refusal: Refusal): void {
    link.refuse({ ...refusal, reason: refusal.told });
    const { id, clock, logger } = this.#o;
    if (peer !== undefined && !peer.connected && hello.to === id) {
      peer.refused++;
      if (peer.trouble?.by !== 'us' || clock.now() - peer.troubleAt > TROUBLE_MS) this.tell(peer, byUs(refusal, false));
    } else if (this.#mayLogGarbage()) {
      const facts = { replica: hello.node, from: link.place, why: refusal.reason };
      logger.warn('refused a node that does not belong to this cluster', facts);
    }
  }

  /** Handles a refusal that the other side has sent. */
  refused(peer: Peer | undefined, link: TcpLink, refusal: PeerRefusal): void {
    link.refused = true;
    if (peer !== undefined) this.tell(peer, byThem(refusal, link.admitted));
    link.close(refusal.reason);
  }

  garbage(peer: Peer | undefined, link: TcpLink, error: unknown): void {
    if (peer !== undefined) peer.garbage++;
    if (!this.#mayLogGarbage()) return;
    const facts = { event: 'invalid-frame', from: link.place, peer: link.peer, error };
    this.#o.logger.warn('closed a peer connection after an invalid frame', facts);
  }

  #mayLogGarbage(): boolean {
    const now = this.#o.clock.now();
    if (now - this.#garbageLoggedAt < GARBAGE_LOG_MS) return false;
    this.#garbageLoggedAt = now;
    return true;
  }
}
