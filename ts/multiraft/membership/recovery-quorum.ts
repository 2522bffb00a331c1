import type { PeerHello } from '../../proto/peer-hello.js';
import type { ReplicaId } from '../../raft/messages.js';

/** One replica's view of the members of its group. */
export interface KnownMembers {
  /** The members of its committed configuration, and of any later ones in its log. */
  readonly members: readonly ReplicaId[];
  /** A lower id that is not in `members` was removed permanently. Zero if the membership has never changed. */
  readonly nextId: number;
}

// SAFETY: the peers from which a node must collect terms after a data loss of unknown extent.
// Claim:   every node that may still count a vote of this node has either responded or been removed.
// Why:     a node that counts votes is a voter by an entry in its own log, committed or not. Before that it was a
//          learner, by a committed entry. A quorum of the earlier members has that entry, and one of them reports it.
//          Starting from the members that this node knows, each response thus reveals later members, until all have
//          responded. A node that is reported as removed was removed by a committed entry. It cannot win an election,
//          because a quorum has that entry and it does not.
// Assumes: ids are never reused (ts/multiraft/membership/changes.ts).
// Tested:  test/multiraft/repair.test.ts
/**
 * Collects the current terms of the peers for a node that has lost part of its log (see repair.ts), and tracks which
 * peers have yet to respond. A peer responds with its hello, the handshake message of a connection.
 */
export class RecoveryQuorum {
  readonly #nodeId: ReplicaId;
  readonly #terms = new Map<ReplicaId, number>();
  readonly #members = new Set<ReplicaId>();
  readonly #removed = new Set<ReplicaId>();
  readonly #requiredCount: number;
  #isInitialCluster = true;

  constructor(nodeId: ReplicaId, localView: KnownMembers) {
    this.#nodeId = nodeId;
    // Enough peers to intersect every quorum that included this node.
    this.#requiredCount = localView.members.length - Math.floor(localView.members.length / 2);
    this.#mergeMembers(localView);
  }

  /**
   * Records an accepted hello. The term counts only if the peer has been admitted to the cluster, and its own log is
   * intact.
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
    return this.#missing.length === 0;
  }

  /**
   * True if the peers that have responded intersect every quorum that included this node. After a membership change,
   * that requires all peers.
   */
  get quorumResponded(): boolean {
    return this.#isInitialCluster ? this.#terms.size >= this.#requiredCount : this.allResponded;
  }

  /** Describes what the repair is waiting for, for the operator. */
  describe(needsAll: boolean): string {
    if (!needsAll && this.#isInitialCluster)
      return `it needs responses from ${this.#requiredCount} peers and has ${this.#terms.size}`;
    return `it is waiting for node ${this.#missing.join(', ')} (if a node is permanently lost, remove it with eraft node remove)`;
  }

  get #missing(): readonly ReplicaId[] {
    const others = [...this.#members].filter((id) => id !== this.#nodeId && !this.#removed.has(id));
    return others.filter((id) => !this.#terms.has(id)).sort((a, b) => a - b);
  }
}
