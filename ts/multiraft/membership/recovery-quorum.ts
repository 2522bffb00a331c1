import type { PeerHello } from '../../proto/peer-hello.js';
import type { ReplicaId } from '../../raft/messages.js';

/** One replica's view of the members of its group. */
export interface KnownMembers {
  /** The members of the replica's committed configuration, and of any later configurations in its log. */
  readonly members: readonly ReplicaId[];
  /**
   * The next unused member id, or zero if the membership has never changed. A lower id that is not in `members` was
   * removed permanently.
   */
  readonly nextId: number;
}

// SAFETY: this node has lost data and may have forgotten a vote. It must learn the term of every possible recipient of
// that vote, although it may also have forgotten who the members are.
// Claim:   once `allResponded` is true, every node that may still count such a vote has responded or been removed.
// Why:     a candidate is a voter according to an entry in its own log, committed or not. Before that, a committed
//          entry added it as a learner. A quorum of the earlier members has that entry, so one of them lists the
//          candidate in its response. Each response thus reveals later members, whose responses are then required too.
//
// A node that is reported as removed need not respond. It cannot win an election, because a quorum has the entry that
// removed it, and the node itself lacks that entry.
//
// Assumes: ids are never reused (ts/multiraft/membership/changes.ts).
// Tested:  test/multiraft/repair.test.ts
/**
 * Collects the current terms of the peers for a node that has lost part of its log (see repair.ts), and tracks which
 * peers have yet to respond. A peer responds with its hello, the handshake message of a connection.
 */
export class RecoveryQuorum {
  readonly #nodeId: ReplicaId;
  /** The highest term of each peer that has responded. */
  readonly #terms = new Map<ReplicaId, number>();
  readonly #members = new Set<ReplicaId>();
  readonly #removed = new Set<ReplicaId>();
  readonly #requiredCount: number;
  /** True while neither this node nor a peer knows of any membership change. */
  #isInitialCluster = true;

  constructor(nodeId: ReplicaId, localView: KnownMembers) {
    this.#nodeId = nodeId;
    // This many other members include at least one from every majority that this node was part of.
    this.#requiredCount = localView.members.length - Math.floor(localView.members.length / 2);
    this.#mergeMembers(localView);
  }

  /**
   * Records a peer's hello. Its term counts only if the peer's own log is intact, and the peer is not uninitialized
   * (still waiting to be admitted with a new data directory).
   */
  onHello({ node, term, isLogDamaged, isUninitialized, members, nextId }: PeerHello): void {
    this.#mergeMembers({ members, nextId });
    if (!isLogDamaged && !isUninitialized) this.#terms.set(node, Math.max(term, this.#terms.get(node) ?? 0));
  }

  #mergeMembers({ members, nextId }: KnownMembers): void {
    if (nextId !== 0) this.#isInitialCluster = false;
    for (const id of members) this.#members.add(id);
    for (const id of this.#members) if (id < nextId && !members.includes(id)) this.#removed.add(id);
  }

  get highestTerm(): number {
    return Math.max(0, ...this.#terms.values());
  }

  get allResponded(): boolean {
    return this.#awaitedPeers.length === 0;
  }

  /**
   * True if the peers that have responded intersect every quorum that included this node. After a membership change,
   * that requires all peers.
   */
  get quorumResponded(): boolean {
    return this.#isInitialCluster ? this.#terms.size >= this.#requiredCount : this.allResponded;
  }

  /**
   * Describes what the log repair is waiting for, for the operator.
   * @param needsAll - True if the caller waits for `allResponded`, and false if for `quorumResponded`.
   */
  describe(needsAll: boolean): string {
    if (!needsAll && this.#isInitialCluster)
      return `it needs responses from ${this.#requiredCount} peers and has ${this.#terms.size}`;
    return `it is waiting for node ${this.#awaitedPeers.join(', ')} (if a node is permanently lost, remove it with eraft node remove)`;
  }

  get #awaitedPeers(): readonly ReplicaId[] {
    const others = [...this.#members].filter((id) => id !== this.#nodeId && !this.#removed.has(id));
    return others.filter((id) => !this.#terms.has(id)).sort((a, b) => a - b);
  }
}
