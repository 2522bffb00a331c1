import type { Clock } from '../base/clock.js';
import type { ErrorCode } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import type { PeerHello, PeerRefusal } from '../proto/peer-hello.js';
import type { ReplicaId } from '../raft/messages.js';
import type { TcpLink } from './tcp-link.js';
import type { Peer } from './tcp-peer.js';
import { byThem, byUs, type Refusal, type Trouble } from './trouble.js';

const TROUBLE_MS = 1_000; // what strangers say in the name of a peer changes its trouble no more often
const TROUBLE_FORGOTTEN_MS = 10_000; // nothing of the kind has happened again
const GARBAGE_LOG_MS = 10_000;

/** What is heard where somebody else lives, or nobody. */
const OF_ANOTHER: ReadonlySet<ErrorCode> = new Set([
  'ERAFT_UNAVAILABLE',
  'ERAFT_CONFIG',
  'ERAFT_WRONG_CLUSTER',
  'ERAFT_TLS',
]);

export interface ComplaintsOptions {
  /** Of this replica. */
  readonly id: ReplicaId;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly onTrouble: (peer: ReplicaId, trouble: Trouble | null) => void;
}

/** What goes wrong with other replicas, and with strangers: told to the host and written to the log, as often as it helps. */
export class Complaints {
  readonly #o: ComplaintsOptions;
  #garbageLoggedAt = Number.NEGATIVE_INFINITY;

  constructor(options: ComplaintsOptions) {
    this.#o = options;
  }

  /** @param trouble - null: all is well */
  tell(peer: Peer, trouble: Trouble | null): void {
    if (trouble !== null && peer.isGuessed && OF_ANOTHER.has(trouble.code)) return;
    const before = peer.trouble;
    peer.troubleAt = this.#o.clock.now();
    if (before?.by === trouble?.by && before?.why === trouble?.why && before?.proven === trouble?.proven) return;
    peer.trouble = trouble;
    this.#o.onTrouble(peer.id, trouble);
  }

  /** Nothing of the kind has happened for long. */
  forgetOld(peer: Peer): void {
    if (peer.trouble !== null && this.#o.clock.now() - peer.troubleAt > TROUBLE_FORGOTTEN_MS) this.tell(peer, null);
  }

  /** We refuse a peer that we have called. */
  refuse(peer: Peer, link: TcpLink, refusal: Refusal): void {
    peer.refused++;
    this.tell(peer, byUs(refusal, true));
    link.refuse({ ...refusal, why: refusal.told });
  }

  /**
   * We refuse somebody who has called.
   *
   * @param peer - whose name was given. It may be that peer with a wrong folder or option, or anybody: one that is connected has
   *   nothing to do with it
   */
  refuseCaller(peer: Peer | undefined, link: TcpLink, hello: PeerHello, refusal: Refusal): void {
    link.refuse({ ...refusal, why: refusal.told });
    const { id, clock, logger } = this.#o;
    if (peer !== undefined && !peer.connected && hello.to === id) {
      peer.refused++;
      if (peer.trouble?.by !== 'us' || clock.now() - peer.troubleAt > TROUBLE_MS) this.tell(peer, byUs(refusal, false));
    } else if (this.#mayLogGarbage()) {
      const facts = { replica: hello.replica, from: link.place, why: refusal.why };
      logger.warn('a replica that does not belong to this cluster was refused', facts);
    }
  }

  /** Somebody refuses us. */
  refused(peer: Peer | undefined, link: TcpLink, refusal: PeerRefusal): void {
    link.refused = true;
    if (peer !== undefined) this.tell(peer, byThem(refusal, link.admitted));
    link.close(refusal.why);
  }

  garbage(peer: Peer | undefined, link: TcpLink, error: unknown): void {
    if (peer !== undefined) peer.garbage++;
    if (!this.#mayLogGarbage()) return;
    const facts = { event: 'invalid-frame', from: link.place, peer: link.peer, error };
    this.#o.logger.warn('closed a connection to a peer: it sent something that is not eraft', facts);
  }

  #mayLogGarbage(): boolean {
    const now = this.#o.clock.now();
    if (now - this.#garbageLoggedAt < GARBAGE_LOG_MS) return false;
    this.#garbageLoggedAt = now;
    return true;
  }
}
