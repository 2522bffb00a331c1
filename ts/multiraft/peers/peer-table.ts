import type { Clock } from '../../base/clock.js';
import type { FeatureLevel } from '../../base/feature-level.js';
import type { Labels } from '../../base/labels.js';
import { deleteKeys } from '../../base/objects.js';
import type { PeerHello } from '../../proto/peer-hello.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { PeerError } from '../../transport/peer-error.js';

/**
 * A peer's restart counts as recent for this long, as in the Prometheus alert EraftCrashLoop. The window holds three
 * restarts at the longest backoff of Kubernetes.
 */
const RESTART_WINDOW_MS = 20 * 60_000;
/** The number of starts that are remembered for each peer. */
const STARTS_MAX = 100;

const UNKNOWN_PEER: PeerInfo = {
  labels: {},
  levelMax: 0,
  starts: [],
  error: null,
};

/** The details from a peer's last hello, and its current connection error. */
export interface PeerInfo {
  clientAddress?: string | undefined;
  /** The peer's location, such as its machine and zone. */
  labels: Labels;
  directoryId?: string;
  /** The peer's latest processes, oldest first, each with the time of its first hello. */
  starts: readonly { readonly incarnation: string; readonly at: number }[];
  /** The highest feature level that the peer supports, or zero if it has not sent a hello. */
  levelMax: number;
  /** The reason why the peer is disconnected, or a problem that exists despite a connection. Null if there is none. */
  error: PeerError | null;
}

/**
 * Tracks what each peer has reported about itself, and how long it has been disconnected. The keys are node ids. They
 * have the type `ReplicaId` because a node's id is also its replica id in the meta group.
 */
export class PeerTable {
  readonly peers = new Map<ReplicaId, PeerInfo>();
  readonly #clock: Clock;
  readonly #startedAt: number;
  readonly #disconnectedAt = new Map<ReplicaId, number>();

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#startedAt = clock.now();
  }

  infoOf(node: ReplicaId): PeerInfo {
    return this.peers.get(node) ?? UNKNOWN_PEER;
  }

  forgetNodes(isRemoved: (id: number) => boolean): void {
    deleteKeys(isRemoved, this.peers, this.#disconnectedAt);
  }

  onConnected(node: ReplicaId, connected: boolean): void {
    if (connected) this.#disconnectedAt.delete(node);
    else this.#disconnectedAt.set(node, this.#clock.now());
  }

  /**
   * Returns how long a disconnected peer has been unreachable, and whether it has ever been connected to this process.
   */
  disconnectedFor(node: ReplicaId): { readonly ms: number; readonly wasConnected: boolean } {
    const since = this.#disconnectedAt.get(node);
    return { ms: this.#clock.now() - (since ?? this.#startedAt), wasConnected: since !== undefined };
  }

  onHello({ node, incarnation, clientAddress, directoryId, levelMax, labels }: PeerHello): void {
    const { error } = this.infoOf(node);
    const starts = this.#startsAfterHello(node, incarnation);
    this.peers.set(node, { clientAddress, directoryId, levelMax, labels, starts, error });
  }

  setError(node: ReplicaId, error: PeerError | null): void {
    this.peers.set(node, { ...this.infoOf(node), error });
  }

  #startsAfterHello(node: ReplicaId, incarnation: string): PeerInfo['starts'] {
    const { starts } = this.infoOf(node);
    if (starts.some((start) => start.incarnation === incarnation)) return starts;
    return [...starts, { incarnation, at: this.#clock.now() }].slice(-STARTS_MAX);
  }

  recentRestartsOf(node: ReplicaId): number {
    const [, ...restarts] = this.infoOf(node).starts;
    return restarts.filter(({ at }) => this.#clock.now() - at < RESTART_WINDOW_MS).length;
  }

  /** Returns the peers whose version does not support the given feature level. */
  tooOldFor({ number: levelNumber }: FeatureLevel): ReplicaId[] {
    return [...this.peers].filter(([, { levelMax }]) => levelMax > 0 && levelMax < levelNumber).map(([node]) => node);
  }

  /**
   * A peer's warning that a second process is running with this node's id. Undefined if no authenticated peer has sent
   * one.
   */
  get duplicateNodeWarning(): string | undefined {
    const errors = [...this.peers.values()].map(({ error }) => error);
    return errors.findLast(
      (error) => error?.source === 'peer' && error.code === 'ERAFT_DUPLICATE_NODE' && error.isAuthenticated,
    )?.reason;
  }

  /**
   * Returns whether the peer `node` has refused the local node as not being a cluster member. A wrong directory id has
   * the same error code, but then `subjectNode` names the directory's node instead of being absent.
   */
  isRejectedBy(node: ReplicaId): boolean {
    const error = this.peers.get(node)?.error;
    return error?.source === 'peer' && error.code === 'ERAFT_IDENTITY_MISMATCH' && error.subjectNode === undefined;
  }
}
