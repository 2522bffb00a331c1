// Detects that a node's data directory was replaced by an older copy.
import { deleteKeys } from '../../base/objects.js';
import { type DirectoryId, KNOWN_INCARNATIONS_MAX, type PeerHello } from '../../proto/peer-hello.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { IncarnationStore } from '../../storage/index.js';

/** The value of `IncarnationStore.current` if the storage does not record incarnations. */
const NO_INCARNATION = '0'.repeat(16);
/** The maximum size of `SavedState.recovered`. The oldest entries are dropped first. */
const RECOVERED_MAX = 1024;

interface PeerIncarnations {
  readonly directoryId: DirectoryId;
  /** Oldest first. */
  readonly incarnations: readonly string[];
}

/** The state that is stored as JSON in the data directory, where the storage calls it the *membership record*. */
interface SavedState {
  readonly peers: readonly (readonly [ReplicaId, PeerIncarnations])[];
  /** See `Incarnations.#recovered`. */
  readonly recovered: readonly string[];
}

const EMPTY_STATE: SavedState = { peers: [], recovered: [] };

// SAFETY: a data directory is replaced by an older copy of itself (rollback detection).
//
// Claim:   a node does not continue from a copy that has lost votes or acknowledgements, if it reaches a peer that saw
//          a later incarnation.
// Why:     each start of a data directory picks a random incarnation id, and stores it durably before sending anything.
//          Every node records the incarnations of each peer, and reports them in its hellos to that peer, which checks
//          the latest one. A directory that was merely restarted knows all of its incarnations. A copy does not know
//          the incarnations that started after it was made, which may have voted or acknowledged. A node that is
//          sent an unknown incarnation therefore starts log repair: it does not vote until it has received the log
//          again (ts/multiraft/membership/repair.ts).
//
// Restarting the copy does not hide it, because a peer records a node's new incarnation only after the node has
// *confirmed*, in a hello, that it knows the last recorded one. The copy can confirm that only after its repair.
//
// After the repair, the node accepts all incarnations that were reported to it as its own, not only the latest.
// Otherwise a peer that was rolled back itself could report an earlier one as the latest. Both nodes would then be
// under repair, and wait for each other.
//
// Assumes: the hello is the first message on a connection, and incarnations are not reported to a node with a different
//          directory id.
// Tested:  test/unit/multiraft/incarnations.test.ts, test/integration/embed/data-dir.test.ts, and the simulator's
//          rollback faults
//
// A rollback is not detected in the following cases, so copies must never be used (docs/how-to/operate/backup.md):
// - All peers that saw a later incarnation are down, or there are none.
// - The copy was taken from a running node, such as by a volume snapshot, and the node has not restarted since.
//   durable-position.ts detects most such copies.
// - The peer crashed within milliseconds of the first hello, before it had stored the incarnation.
// - The node crashed before its disk accepted the suspicion, and restarted while those peers were down.
export class Incarnations {
  /** The incarnation id of this process: 16 hexadecimal digits. */
  readonly current: string;
  readonly #store: Pick<IncarnationStore, 'has' | 'setMembershipRecord'>;
  readonly #peers: Map<ReplicaId, PeerIncarnations>;
  /** For each peer, the incarnations of this node that the peer has recorded, oldest first. */
  readonly #reportedByPeer = new Map<ReplicaId, readonly string[]>();
  /** For each peer, the incarnation that this node confirmed in its last hello. */
  readonly #confirmedToPeer = new Map<ReplicaId, string | null>();
  /**
   * The incarnations of this node that were missing from this directory after a rollback. They count as its own again,
   * because log repair is complete.
   */
  readonly #recovered: Set<string>;

  /** @param fallbackId - The incarnation id to use if the storage does not record incarnations. */
  constructor(store: Omit<IncarnationStore, 'setRollbackSuspected'>, fallbackId: string) {
    this.#store = store;
    this.current = store.current === NO_INCARNATION ? fallbackId : store.current;
    const savedBytes = store.membershipRecord();
    const saved =
      savedBytes.length === 0 ? EMPTY_STATE : (JSON.parse(new TextDecoder().decode(savedBytes)) as SavedState);
    this.#peers = new Map(saved.peers);
    this.#recovered = new Set(saved.recovered);
  }

  /**
   * Returns the recorded incarnations of node `id`, for a hello to it. Empty unless they belong to directory
   * `directoryId`.
   */
  incarnationsOf(id: ReplicaId, directoryId: DirectoryId | null): readonly string[] {
    const peer = this.#peers.get(id);
    return peer !== undefined && peer.directoryId === directoryId ? peer.incarnations : [];
  }

  /**
   * Returns the incarnation to confirm in a hello to peer `id`: the latest one of this node that the peer has reported.
   * Null if the peer has reported none, or if this directory does not know it.
   */
  confirmFor(id: ReplicaId): string | null {
    const reported = this.#reportedByPeer.get(id)?.at(-1);
    const incarnation = reported !== undefined && this.#isOwn(reported) ? reported : null;
    this.#confirmedToPeer.set(id, incarnation);
    return incarnation;
  }

  /**
   * Returns whether this node must send peer `id` another hello, to confirm the incarnation that the peer has reported.
   * That is needed if this node sent its hello before it received the peer's, and so had nothing to confirm yet.
   * Without a confirmation, the peer would never record this node's current incarnation.
   */
  needsNewHello(id: ReplicaId): boolean {
    const reported = this.#reportedByPeer.get(id)?.at(-1);
    return (
      reported !== undefined &&
      reported !== this.current &&
      reported !== this.#confirmedToPeer.get(id) &&
      this.#isOwn(reported)
    );
  }

  /** Processes a peer's hello. Returns a message if it shows that this directory was rolled back. */
  onHello({
    node,
    directoryId,
    incarnation: peerIncarnation,
    knownIncarnations,
    confirmedIncarnation,
  }: PeerHello): string | undefined {
    // Record the peer's incarnation if it is the first one seen, or if the peer has confirmed the previous one.
    const peer = this.#peers.get(node);
    const previous = peer?.directoryId === directoryId ? peer.incarnations : [];
    const lastRecorded = previous.at(-1);
    if (lastRecorded === undefined || (lastRecorded === confirmedIncarnation && lastRecorded !== peerIncarnation)) {
      this.#peers.set(node, {
        directoryId,
        incarnations: [...previous, peerIncarnation].slice(-KNOWN_INCARNATIONS_MAX),
      });
      this.#save();
    }
    const latestReported = knownIncarnations.at(-1);
    if (latestReported === undefined) return undefined;
    this.#reportedByPeer.set(node, knownIncarnations);
    if (this.#isOwn(latestReported)) return undefined;
    return `node ${node} saw an incarnation of this node (${latestReported}) that the data directory does not know, so the directory is an older copy`;
  }

  /**
   * Accepts all incarnations reported so far as this directory's own, once log repair is complete. Call it before the
   * log is durably marked as repaired. Otherwise a peer could report the same incarnation after a restart, and trigger
   * another repair.
   */
  markAllRecovered(): void {
    const unknown = [...this.#reportedByPeer.values()].flat().filter((reported) => !this.#isOwn(reported));
    if (unknown.length === 0) return;
    for (const reported of unknown) this.#recovered.add(reported);
    this.#save();
  }

  forgetNodes(isRemoved: (id: number) => boolean): void {
    deleteKeys(isRemoved, this.#peers, this.#reportedByPeer, this.#confirmedToPeer);
  }

  #save(): void {
    const state: SavedState = { peers: [...this.#peers], recovered: [...this.#recovered].slice(-RECOVERED_MAX) };
    this.#store.setMembershipRecord(new TextEncoder().encode(JSON.stringify(state)));
  }

  #isOwn(incarnation: string): boolean {
    return incarnation === this.current || this.#recovered.has(incarnation) || this.#store.has(incarnation);
  }
}
