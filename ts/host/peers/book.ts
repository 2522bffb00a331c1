import type { Clock } from '../../base/clock.js';
import type { FeatureLevel } from '../../base/feature-level.js';
import type { Labels } from '../../base/labels.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { Trouble } from '../../transport/trouble.js';

const NOTHING: PeerFacts = {
  ...{ clientAddress: '', labels: {}, peerAddress: '', uid: '', levelMax: 0 },
  ...{ damaged: false, trouble: null },
};

/** The details from a peer's last hello, and its current connection error. */
export interface PeerFacts {
  clientAddress: string;
  labels: Labels;
  peerAddress: string;
  uid: string;
  /** The highest feature level that the peer supports, or zero if it has not sent a hello. */
  levelMax: number;
  /** True while the peer is under log repair, and does not vote. */
  damaged: boolean;
  /** The reason why the peer is disconnected, or a problem that exists despite a connection. Null if there is none. */
  trouble: Trouble | null;
}

/** Tracks what each peer has reported about itself, and how long it has been disconnected. */
export class PeerBook {
  readonly peers = new Map<ReplicaId, PeerFacts>();
  readonly #clock: Clock;
  readonly #began: number;
  readonly #awaySince = new Map<ReplicaId, number>();

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#began = clock.now();
  }

  factsOf(id: ReplicaId): PeerFacts {
    return this.peers.get(id) ?? NOTHING;
  }

  onConnected(id: ReplicaId, connected: boolean): void {
    if (connected) this.#awaySince.delete(id);
    else this.#awaySince.set(id, this.#clock.now());
  }

  /**
   * Returns how long a disconnected peer has been unreachable, and whether it has ever been connected to this process.
   */
  awayFor(id: ReplicaId): { readonly ms: number; readonly ever: boolean } {
    const since = this.#awaySince.get(id);
    return { ms: this.#clock.now() - (since ?? this.#began), ever: since !== undefined };
  }

  /** Returns the peers whose version does not support the given feature level. */
  tooOldFor({ number }: FeatureLevel): ReplicaId[] {
    return [...this.peers].filter(([, { levelMax }]) => levelMax > 0 && levelMax < number).map(([id]) => id);
  }

  /** An authenticated peer's report that another process runs with this node's data. Empty if there is none. */
  get twin(): string {
    const troubles = [...this.peers.values()].map(({ trouble }) => trouble);
    return troubles.findLast((it) => it?.by === 'them' && it.code === 'ERAFT_REPLICA_TWICE' && it.proven)?.why ?? '';
  }

  /** Returns whether peer `id` has refused this node as not being a member. */
  isLetGoBy(id: ReplicaId): boolean {
    const trouble = this.peers.get(id)?.trouble;
    return trouble?.by === 'them' && trouble.code === 'ERAFT_REPLICA_UNKNOWN' && trouble.about === 0;
  }
}
