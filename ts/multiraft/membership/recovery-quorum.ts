import { deleteKeys } from '../../base/objects.js';
import type { PeerHello } from '../../proto/peer-hello.js';
import type { ReplicaId } from '../../raft/messages.js';

/** One replica's view of the members of its group. */
export interface KnownMembers {
  /** The members of the replica's committed configuration, and of any later configurations in its log. */
  readonly members: readonly ReplicaId[];
  /**
   * The next unused member id, or undefined if the membership has never changed. A lower id that is not in `members`
   * was removed permanently.
   */
  readonly nextId: number | undefined;
}

type Voters = Pick<PeerHello, 'voters' | 'outgoing'>;

// SAFETY: this node has lost data and may have forgotten a vote. It must learn the term of every possible recipient of
// that vote, although it may also have forgotten who the members are.
// Claim:   once `allResponded` is true, every node that may still count such a vote has responded or been removed.
// Why:     a candidate is a voter according to an entry in its own log, committed or not. Before that, a committed
//          entry added it as a learner. A quorum of the members at that time has that entry, so one of them lists the
//          candidate in its response. Every member that a response lists must respond too. So, starting from the
//          members that this node remembers, the responses lead through each membership change to the candidate.
//
// A removed node need not respond once every remaining peer with an intact log has reported its removal. It may still
// campaign until it learns of that itself (ts/raft/candidate.ts). But these peers have disconnected from it, and their
// terms account for the votes that they granted it before.
//
// Assumes: ids are never reused (ts/multiraft/membership/changes.ts).
// Tested:  test/unit/multiraft/repair.test.ts
//
// SAFETY: several nodes are under repair at once. They must not wait for each other, although none of them can vouch
// for its own term. An *intact quorum* is a set of peers whose logs are intact. For each of these peers, the set must
// include a quorum of the last configuration in that peer's log. A *successor* of a configuration is one that directly
// follows it in some log.
// Claim 1: a node that has heard from an intact quorum knows a term at least as high as that of every leader that was
//          elected before the node's process started.
// Why:     suppose that such a leader L has a higher term than all of these peers. Then none of them voted for L. Let P
//          be the peer whose last configuration is the furthest along, and C the configuration before that one. C was
//          committed in a term below L's, so L has it. There are two cases, and both are impossible:
//          - L was elected under C or a successor of C. But the peers include a quorum of P's successor of C, which
//            intersects the quorums of C and of all its successors (joint consensus). So one of them voted for L.
//          - L was elected under a configuration that follows a committed successor D of C. By the same intersection,
//            one of the peers has D. That peer is not further along than P, so D is its last configuration, and the
//            peers include a quorum of D. The same two cases now apply to D: the first is impossible as before, and in
//            the second a peer has a successor of D, and is further along than P.
// Claim 2: once this node and a peer under repair have both heard from an intact quorum, this node may accept the term
//          in that peer's hello as if the peer were intact.
// Why:     the reported term must be at least as high as each term in which the peer has used, or can still use, a vote
//          or an acknowledgement of this node. A peer under repair is neither a candidate nor a leader, and has
//          discarded the votes that it had collected, so only the terms that it has won matter. It reports the higher
//          of two terms. Its current term accounts for the elections that it has won since its process started, and
//          the term of its intact quorum for those before (claim 1). This node's own intact quorum accounts for the
//          leaders that have been removed since.
//
// This node must wait for that peer even after hearing from an intact quorum. After the members of that quorum have
// responded, they may elect the peer with the help of this node's forgotten vote, and the peer may then lose its log.
//
// Assumes: a configuration change starts only after the previous one is committed (ts/raft/leader.ts).
// Tested:  test/unit/multiraft/repair.test.ts, test/unit/kv/log-repair.test.ts
/**
 * Collects the current terms of the peers for a node that has lost part of its log (see repair.ts), and tracks which
 * peers have yet to respond. A peer responds with its hello.
 */
export class RecoveryQuorum {
  readonly #nodeId: ReplicaId;
  /** The peers whose terms count, and the highest of those terms. */
  readonly #responded = new Set<ReplicaId>();
  #highestTerm = 0;
  /** The latest configuration that each peer has reported while its log was intact. */
  readonly #confOfIntactPeer = new Map<ReplicaId, Voters>();
  #hasHeardIntactQuorum = false;
  readonly #members = new Set<ReplicaId>();
  /** The members that at least one peer has reported as removed. */
  readonly #removed = new Set<ReplicaId>();
  /** The members in the latest hello of each peer whose log is intact. */
  readonly #viewOfIntactPeer = new Map<ReplicaId, KnownMembers>();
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
   * Records a peer's hello. Its term counts if the peer's own log is intact, or if the peer has heard from an intact
   * quorum. It never counts if the peer is uninitialized.
   */
  onHello(hello: PeerHello): void {
    const { node, term, isLogDamaged, voters, outgoing } = hello;
    this.#mergeMembers(hello);
    // A lagging peer may list a member whose removal other peers have reported before.
    for (const view of this.#viewOfIntactPeer.values()) this.#mergeMembers(view);
    if (hello.isUninitialized || isLogDamaged) this.#viewOfIntactPeer.delete(node);
    else this.#viewOfIntactPeer.set(node, hello);
    if (hello.isUninitialized || (isLogDamaged && !hello.hasHeardIntactQuorum)) return;
    this.#responded.add(node);
    this.#highestTerm = Math.max(term, this.#highestTerm);
    if (isLogDamaged) return;
    this.#confOfIntactPeer.set(node, { voters, outgoing });
    this.#hasHeardIntactQuorum ||= containsIntactQuorum(this.#confOfIntactPeer);
  }

  /** True once `highestTerm` includes the terms of an intact quorum (see the SAFETY comment). */
  get hasHeardIntactQuorum(): boolean {
    return this.#hasHeardIntactQuorum;
  }

  #mergeMembers(view: KnownMembers): void {
    if (view.nextId !== undefined) this.#isInitialCluster = false;
    for (const id of view.members) this.#members.add(id);
    for (const id of this.#members) if (isRemovedIn(view, id)) this.#removed.add(id);
  }

  /** Returns the remaining peers with an intact log whose last hello does not show that `id` was removed. */
  #peersUnawareOfRemoval(id: ReplicaId): ReplicaId[] {
    const unaware = [...this.#viewOfIntactPeer].filter(([, view]) => !isRemovedIn(view, id));
    return unaware.map(([peer]) => peer).filter((peer) => !this.#removed.has(peer));
  }

  /**
   * Forgets the removed peers that no repair would wait for. This is safe because a restart forgets them too: the
   * members that this node remembers no longer include them.
   */
  forgetNodes(isRemoved: (id: number) => boolean): void {
    const ids = [...this.#removed].filter((id) => isRemoved(id) && this.#peersUnawareOfRemoval(id).length === 0);
    const collections = [this.#members, this.#removed, this.#responded, this.#confOfIntactPeer, this.#viewOfIntactPeer];
    deleteKeys((id: number) => ids.includes(id), ...collections);
  }

  get highestTerm(): number {
    return this.#highestTerm;
  }

  get allResponded(): boolean {
    return this.#awaitedPeers.length === 0;
  }

  /**
   * True if the peers that have responded intersect every quorum that included this node. After a membership change,
   * that requires all peers. This suffices if the extent of the loss is known; otherwise the repair waits for
   * `allResponded` (see repair.ts).
   */
  get quorumResponded(): boolean {
    return this.#isInitialCluster ? this.#confOfIntactPeer.size >= this.#requiredCount : this.allResponded;
  }

  /**
   * Describes what the log repair is waiting for, for the operator.
   * @param needsAll - True if the caller waits for `allResponded`, and false if for `quorumResponded`.
   */
  describe(needsAll: boolean): string {
    if (!needsAll && this.#isInitialCluster)
      return `it needs responses from ${this.#requiredCount} peers and has ${this.#confOfIntactPeer.size}`;
    return `it is waiting for node ${this.#awaitedPeers.join(', ')} (if a node is permanently lost, remove it with eraft node remove)`;
  }

  get #awaitedPeers(): readonly ReplicaId[] {
    const responded = this.#hasHeardIntactQuorum ? this.#responded : this.#confOfIntactPeer;
    const silent = [...this.#members].filter((id) => id !== this.#nodeId && !responded.has(id));
    const awaited = silent.flatMap((id) => (this.#removed.has(id) ? this.#peersUnawareOfRemoval(id) : id));
    return [...new Set(awaited)].sort((a, b) => a - b);
  }
}

function isRemovedIn({ members, nextId }: KnownMembers, id: ReplicaId): boolean {
  return nextId !== undefined && id < nextId && !members.includes(id);
}

/**
 * Returns whether some of these peers form an intact quorum. Peers whose configuration lacks a quorum are left out, so
 * that a lagging peer with an obsolete configuration does not block the repair.
 */
function containsIntactQuorum(confOfPeer: ReadonlyMap<ReplicaId, Voters>): boolean {
  const hasMajority = (ids: readonly ReplicaId[]): boolean =>
    2 * ids.filter((id) => confOfPeer.has(id)).length > ids.length;
  const kept = [...confOfPeer].filter(
    ([, { voters, outgoing }]) => hasMajority(voters) && (outgoing.length === 0 || hasMajority(outgoing)),
  );
  return kept.length > 0 && (kept.length === confOfPeer.size || containsIntactQuorum(new Map(kept)));
}
