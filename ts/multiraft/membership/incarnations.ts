// Detects that a node's data directory was replaced by an older copy.
import { deleteKeys } from '../../base/objects.js';
import type { DirectoryId, PeerHello } from '../../proto/peer-hello.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { IncarnationStore } from '../../storage/index.js';

/** The last incarnation of a peer that this node has recorded. */
interface PeerIncarnation {
  readonly directoryId: DirectoryId;
  readonly incarnation: string;
}

/** The state that is stored as JSON in the data directory, where the storage calls it the *membership record*. */
interface SavedState {
  readonly peers: readonly (readonly [ReplicaId, PeerIncarnation])[];
}

// SAFETY: a data directory is replaced by an older copy of itself (rollback detection).
//
// Claim:   a node does not continue from a copy that has lost votes or acknowledgements, if it reaches a peer that has
//          recorded a later incarnation.
// Why:     each start of a data directory picks a random incarnation id, and stores it durably before sending anything.
//          Every node records the last incarnation of each peer, and reports it in its hellos to that peer. A directory
//          that was merely restarted knows all of its incarnations. A copy does not know the incarnations that started
//          after it was made, which may have voted or acknowledged. A node that is sent an unknown incarnation
//          therefore stops for good (rollback.ts).
//
// Restarting the copy does not hide it, because a peer records a node's new incarnation only after the node has
// *confirmed*, in a hello, that it knows the last recorded one. The copy never confirms that.
//
// Assumes: the hello is the first message on a connection, and a hello that expects a different directory id is refused
//          (ts/transport/handshake.ts).
// Tested:  test/unit/multiraft/incarnations.test.ts, test/integration/embed/data-dir.test.ts, and the simulator's
//          rollback faults
//
// A rollback is not detected in the following cases, so copies must never be used (docs/how-to/operate/backup.md):
// - All peers that saw a later incarnation are down, or there are none.
// - The copy was taken from a running node, such as by a volume snapshot, and the node has not restarted since.
//   durable-position.ts detects most such copies.
// - The peer had not durably recorded the incarnation yet. That takes up to two hellos and a write, for which the node
//   does not wait.
// - The node was killed before it had recorded the rollback, and restarted while those peers were down.
export class Incarnations {
  /** The incarnation id of this process: 16 hexadecimal digits. */
  readonly current: string;
  readonly #store: Omit<IncarnationStore, 'recordRollback'>;
  readonly #peers: Map<ReplicaId, PeerIncarnation>;
  /** For each peer, the incarnation of this node that the peer has recorded. */
  readonly #reportedByPeer = new Map<ReplicaId, string>();
  /** For each peer, the incarnation that this node confirmed in its last hello. */
  readonly #confirmedToPeer = new Map<ReplicaId, string | null>();

  constructor(store: Omit<IncarnationStore, 'recordRollback'>) {
    this.#store = store;
    this.current = store.current;
    const saved = store.membershipRecord();
    this.#peers = new Map(saved.length === 0 ? [] : (JSON.parse(new TextDecoder().decode(saved)) as SavedState).peers);
  }

  /** Returns the recorded incarnation of node `id`, or null unless it belongs to directory `directoryId`. */
  incarnationOf(id: ReplicaId, directoryId: DirectoryId | null): string | null {
    const peer = this.#peers.get(id);
    return (peer?.directoryId === directoryId && peer.incarnation) || null;
  }

  /** Returns the incarnation to confirm in a hello to peer `id`: the one that the peer has reported, if any. */
  confirmFor(id: ReplicaId): string | null {
    const incarnation = this.#reportedByPeer.get(id) ?? null;
    this.#confirmedToPeer.set(id, incarnation);
    return incarnation;
  }

  /**
   * Returns whether this node must send peer `id` another hello, to confirm the incarnation that the peer has reported.
   * That is needed if this node sent its hello before it received the peer's, and so had nothing to confirm yet.
   * Without a confirmation, the peer would never record this node's current incarnation.
   */
  needsNewHello(id: ReplicaId): boolean {
    const reported = this.#reportedByPeer.get(id);
    return reported !== undefined && reported !== this.current && reported !== this.#confirmedToPeer.get(id);
  }

  /** Returns a message if the peer's hello shows that this directory was rolled back. */
  findRollback({ node, knownIncarnation }: PeerHello): string | undefined {
    if (knownIncarnation === null || this.#store.has(knownIncarnation)) return undefined;
    return `node ${node} saw an incarnation of this node (${knownIncarnation}) that the data directory does not know, so the directory is an older copy, or a copy of it has run`;
  }

  /** Processes a hello in which `findRollback` has found nothing. */
  onHello({ node, directoryId, incarnation, knownIncarnation, confirmedIncarnation }: PeerHello): void {
    if (knownIncarnation !== null) this.#reportedByPeer.set(node, knownIncarnation);
    // Record the peer's incarnation if it is the first one seen, or if the peer has confirmed the previous one.
    const recorded = this.incarnationOf(node, directoryId);
    if (recorded === incarnation || (recorded !== null && recorded !== confirmedIncarnation)) return;
    this.#peers.set(node, { directoryId, incarnation });
    const state: SavedState = { peers: [...this.#peers] };
    this.#store.setMembershipRecord(new TextEncoder().encode(JSON.stringify(state)));
  }

  forgetNodes(isRemoved: (id: number) => boolean): void {
    deleteKeys(isRemoved, this.#peers, this.#reportedByPeer, this.#confirmedToPeer);
  }
}
