import { KNOWN_BOOTS_MAX, type PeerHello, type Uid } from '../../proto/peer-hello.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { IncarnationStore } from '../../storage/index.js';

/** The current incarnation that a storage reports if it does not record incarnations. */
const NONE = '0'.repeat(16);
/** The number of recovered incarnations that are remembered. The oldest are dropped first. */
const ACCOUNTED_MAX = 1024;

interface Met {
  readonly uid: Uid;
  /** Oldest first. */
  readonly boots: readonly string[];
}

/** The state that is stored as JSON in the data directory. */
interface Notes {
  readonly met: readonly (readonly [ReplicaId, Met])[];
  readonly accounted: readonly string[];
}

const NO_NOTES: Notes = { met: [], accounted: [] };

// SAFETY: a data directory is replaced by an older copy of itself (rollback detection).
//
// Claim:   a node does not continue from a copy that has lost votes or acknowledgements, if it reaches a peer that saw
//          a later incarnation.
// Why:     each start of a data directory picks a random incarnation id, and stores it durably before sending anything.
//          Every node records the incarnations of each peer, and repeats them in its hellos to that peer; the latest
//          one counts. A directory that was merely restarted knows all of its incarnations. A copy does not know those
//          that started after it was made, and that may have voted or acknowledged. A node that receives an unknown
//          incarnation therefore starts log repair for a loss of unknown extent (ts/host/members/repair.ts).
//
// A peer records a newer incarnation only after the node has confirmed that it knows the previous one, or has been
// repaired. The copy is therefore detected however often it restarts. After the repair, the node also accepts all the
// earlier incarnations as its own. Otherwise a rolled-back peer could report one of them as the latest, and two nodes
// under repair would wait for each other.
//
// Assumes: the hello is the first message on a connection, and incarnations are not reported to a node with a different
//          uid.
// Tested:  test/host/openings.test.ts, test/embed/old-folder.test.ts, and the simulator's rollback faults
//
// A rollback is not detected in the following cases, so copies must never be used (docs/operations.md):
// - All peers that saw a later incarnation are down, or there are none.
// - The copy was taken from a running node, such as by a volume snapshot, and the node has not restarted since.
// - The peer crashed within milliseconds of the first hello, before it had stored the incarnation.
export class Openings {
  /** The incarnation id of this process: 16 hexadecimal digits. */
  readonly boot: string;
  readonly #store: Pick<IncarnationStore, 'has' | 'setMembershipRecord'>;
  readonly #met: Map<ReplicaId, Met>;
  readonly #told = new Map<ReplicaId, readonly string[]>();
  readonly #said = new Map<ReplicaId, string | null>();
  /** Incarnations that this directory did not run, but whose acknowledged state log repair has restored. */
  readonly #accounted: Set<string>;

  /** @param fallbackId - The incarnation id to use if the storage does not record incarnations. */
  constructor(store: Omit<IncarnationStore, 'setRollbackSuspected'>, drawn: string) {
    this.#store = store;
    this.boot = store.current === NONE ? drawn : store.current;
    const notes = store.membershipRecord();
    const kept = notes.length === 0 ? NO_NOTES : (JSON.parse(new TextDecoder().decode(notes)) as Notes);
    this.#met = new Map(kept.met);
    this.#accounted = new Set(kept.accounted);
  }

  /** Returns the recorded incarnations of node `id`, for a hello to it. Empty unless they belong to directory `uid`. */
  knownOf(id: ReplicaId, uid: Uid | null): readonly string[] {
    const met = this.#met.get(id);
    return met !== undefined && met.uid === uid ? met.boots : [];
  }

  /**
   * Returns the latest incarnation of this node that peer `id` has reported, if this directory knows it. Otherwise
   * null.
   */
  continuedFrom(id: ReplicaId): string | null {
    const told = this.#told.get(id)?.at(-1);
    const known = told !== undefined && this.#knows(told) ? told : null;
    this.#said.set(id, known);
    return known;
  }

  /**
   * Returns whether peer `id` still needs confirmation of the incarnation that it reported. Hellos that cross in flight
   * lack it, and without it the peer would never record the current incarnation.
   */
  owesHello(id: ReplicaId): boolean {
    const told = this.#told.get(id)?.at(-1);
    return told !== undefined && told !== this.boot && told !== this.#said.get(id) && this.#knows(told);
  }

  /** Processes a peer's hello. Returns the evidence that this directory was rolled back, or an empty string. */
  onHello({ replica, uid, boot, knownBoots, continues }: PeerHello): string {
    const met = this.#met.get(replica);
    const before = met?.uid === uid ? met.boots : [];
    const last = before.at(-1);
    if (last === undefined || (last === continues && last !== boot)) {
      this.#met.set(replica, { uid, boots: [...before, boot].slice(-KNOWN_BOOTS_MAX) });
      this.#save();
    }
    const known = knownBoots.at(-1);
    if (known === undefined) return '';
    this.#told.set(replica, knownBoots);
    if (this.#knows(known)) return '';
    return `node ${replica} saw an incarnation of this node (${known}) that the data directory does not know, so the directory is an older copy`;
  }

  /**
   * Accepts all incarnations reported so far as this directory's own, once log repair is complete. Call it before
   * clearing the repair mark. Otherwise a peer could report the same incarnation after a restart, and trigger another
   * repair.
   */
  accountForAll(): void {
    const forgotten = [...this.#told.values()].flat().filter((told) => !this.#knows(told));
    if (forgotten.length === 0) return;
    for (const told of forgotten) this.#accounted.add(told);
    this.#save();
  }

  #save(): void {
    const notes: Notes = { met: [...this.#met], accounted: [...this.#accounted].slice(-ACCOUNTED_MAX) };
    this.#store.setMembershipRecord(new TextEncoder().encode(JSON.stringify(notes)));
  }

  #knows(boot: string): boolean {
    return boot === this.boot || this.#accounted.has(boot) || this.#store.has(boot);
  }
}
