import type { Build } from '../../base/feature-level.js';
import {
  decodeGroupConf,
  encodeGroupConf,
  foundedBy,
  type GroupConf,
  type Member,
  ROLE,
} from '../../proto/group-conf.js';
import type { PeerHello, Uid } from '../../proto/peer-hello.js';
import type { ReplicaId } from '../../raft/messages.js';
import { risen } from './level-rise.js';
import type { Circle } from './witnesses.js';

/** A node's relationship to its cluster. */
export type Standing =
  | 'member' // votes and acknowledges entries
  | 'blank' // has never voted or acknowledged; checks its identity with its peers first
  | 'stranger' // the cluster records a different directory id for this node id
  | 'removed'; // was removed from the cluster

export interface MembershipStart {
  readonly id: ReplicaId;
  readonly uid: Uid;
  /** The peer addresses from this node's options. */
  readonly addresses: ReadonlyMap<ReplicaId, string>;
  readonly blank: boolean;
  /** The initial cluster from this node's options. A saved configuration overrides it. */
  readonly founders: readonly ReplicaId[];
  /** The encoded configuration on disk, or undefined if none has been saved. */
  readonly saved: Uint8Array | undefined;
  /** The configuration received on joining a running cluster. It replaces the initial cluster until one is saved. */
  readonly joined?: GroupConf | undefined;
  /** The log index of `savedConf` or `joined`, or zero if there is neither. */
  readonly index: number;
  /** 32 random hexadecimal digits, which become the cluster id if this node is the first leader. */
  readonly drawn: string;
  readonly build: Build;
}

// SAFETY: a node's disk is wiped, and the node restarts with its old id.
//
// Claim:   a node that may have forgotten a vote or an acknowledgement neither votes nor acknowledges.
// Why:     a data directory gets a random id (uid) when it is created, and is durably marked as initialized before its
//          first vote or acknowledgement. Until then, its Raft cores neither receive nor send messages. An
//          uninitialized node becomes a member once `requiredConfirmations` = n - quorum + 1 = ceil(n / 2) peers have
//          confirmed that they durably record its uid for its node id. Each peer records one uid per node id: the first
//          that it saw, or the one in a committed configuration.
//
// Suppose that a node with uid A was admitted, is wiped, and returns with uid B. A was recorded by ceil(n / 2) of the n
// - 1 peers, and B needs as many. Since 2 · ceil(n / 2) > n - 1, the two sets overlap, and a peer in the overlap
// refuses B. So B is never admitted. The overlap has at least 2 · ceil(n / 2) - (n - 1) peers, so for odd n above 3 the
// argument survives one more wiped disk.
//
// Configuration entries spread uids to nodes that never saw A. A leader includes a uid only if that node has reported
// itself as initialized, and thus passed the check above, so no configuration names B. A committed uid overrides a
// locally recorded one, which may belong to a directory that was never admitted.
//
// A snapshot carries all uids that its creator recorded. The receiver takes a uid from it only for nodes that it has
// none for (`adoptSnapshotConf`), as if it had seen them itself. A peer that records A keeps A, so B gains nothing.
//
// After the first membership change (`nextId` is not zero), each member is named with its uid in a committed
// configuration, and ids are never reused. A wiped node is then refused, and must join under a new id.
//
// Confirmation by an established leader alone is deliberately not accepted. Such a leader implies that n - quorum + 1
// peers are up and can confirm anyway, and it would require copying the leader's log before the first vote.
//
// Assumes: a peer confirms only uids that are durable (`durableUidOf`). A uid that contradicts the recorded one is
//          refused in the handshake (ts/transport/handshake.ts), so no message of that node reaches a Raft core.
// Tested:  test/host/membership.test.ts, test/kv/emptied-disk.test.ts
export class Membership {
  readonly id: ReplicaId;
  readonly uid: Uid;
  readonly build: Build;
  readonly #addresses: ReadonlyMap<ReplicaId, string>;
  /** The payload of this node's no-op entries. That of the first entry in the log becomes the cluster id. */
  readonly drawn: Uint8Array;
  /** The cluster id, or an empty string until the entry that defines it is applied here. */
  cluster = '';
  /** The log index of the last adopted configuration. */
  index: number;
  // The committed configuration, with missing uids filled in from the hellos that this node has received.
  #conf: GroupConf;
  readonly #durable: Map<ReplicaId, Uid | null>;
  // Peers that have reported themselves as initialized since this process started.
  readonly #lived = new Map<ReplicaId, PeerHello>();
  // Nodes whose uid is in a configuration committed since this node last became leader.
  readonly #confirmed = new Set<ReplicaId>();
  readonly #answers = new Set<ReplicaId>();
  /** Peers under log repair, with the incarnation that reported it. They may have lost configuration entries. */
  readonly #damaged = new Map<ReplicaId, string>();
  #owesMembers = false;
  #standing: Standing;

  constructor(start: MembershipStart) {
    this.id = start.id;
    this.uid = start.uid;
    this.build = start.build;
    this.#addresses = start.addresses;
    this.drawn = Buffer.from(start.drawn, 'hex');
    this.index = start.index;
    const begun = start.joined ?? foundedBy(start.founders, start.build.levels[0]);
    this.#conf = start.saved === undefined ? begun : decodeGroupConf(start.saved);
    this.#durable = new Map(start.saved === undefined ? [] : uidsOf(this.#conf));
    this.#standing = start.blank ? 'blank' : 'member';
    this.#judgeSelf();
  }

  get standing(): Standing {
    return this.#standing;
  }

  /** The highest id that any member is known to have had. */
  get newestId(): ReplicaId {
    return Math.max(this.#conf.nextId - 1, ...this.#conf.members.keys());
  }

  /** The latest committed configuration. */
  get conf(): GroupConf {
    return this.#conf;
  }

  /** The ids of all members, in ascending order. */
  get ids(): readonly ReplicaId[] {
    return [...this.#conf.members.keys()].sort((a, b) => a - b);
  }

  /** The voters and learners, formatted for logs. Empty during a joint configuration. */
  get described(): string {
    if ([...this.#conf.members.values()].some(({ role }) => (role & ROLE.outgoing) !== 0)) return '';
    const inRole = (role: number): string =>
      this.ids.filter((id) => this.#conf.members.get(id)?.role === role).join(', ');
    const [voters, learners] = [inRole(ROLE.voter), inRole(ROLE.learner)];
    return `voters ${voters}${learners === '' ? '' : `; learners ${learners}`}`;
  }

  /** True until the first membership change. */
  get isFounding(): boolean {
    return this.#conf.nextId === 0;
  }

  get circle(): Circle {
    return { members: this.ids, nextId: this.#conf.nextId };
  }

  /** The number of peers that must have recorded this node's uid before it may participate. */
  get askedOf(): number {
    const n = this.#conf.members.size;
    return n === 1 || !this.isFounding ? 0 : n - (Math.floor(n / 2) + 1) + 1;
  }

  get answers(): number {
    return this.#answers.size;
  }

  /** Returns a member's uid, null if that is not known yet, or undefined if `id` is not a member. */
  uidOf(id: ReplicaId): Uid | null | undefined {
    const member = this.#conf.members.get(id);
    return id === this.id && member !== undefined ? this.uid : member?.uid;
  }

  /** Returns a node's most likely peer address, or an empty string if none is known. */
  addressOf(id: ReplicaId): string {
    return this.addressesOf(id)[0] ?? '';
  }

  /**
   * Returns a node's peer addresses, the most likely first. The options take precedence until the first membership
   * change. After that the committed address does, and the options are a fallback in case all nodes have moved at once.
   */
  addressesOf(id: ReplicaId): readonly string[] {
    const said = this.#conf.members.get(id)?.address ?? '';
    const given = this.#addresses.get(id) ?? '';
    const known = this.isFounding ? [given || said] : [said, given];
    return [...new Set(known.filter((address) => address !== ''))];
  }

  /** Returns the uid that is durably recorded for node `id`, or null. Only this value may be confirmed to that node. */
  knownUid(id: ReplicaId): Uid | null {
    return this.#durable.get(id) ?? null;
  }

  /** Processes an accepted hello. Returns true if the configuration has changed and must be saved. */
  onHello(theirs: PeerHello): boolean {
    const { replica, uid } = theirs;
    const member = this.#conf.members.get(replica);
    if (member === undefined) return false;
    if (theirs.knownUid === this.uid) this.#answers.add(replica);
    if (!theirs.blank) this.#lived.set(replica, theirs);
    if (!theirs.damaged) this.#damaged.delete(replica);
    else if (this.#damaged.get(replica) !== theirs.boot) {
      this.#damaged.set(replica, theirs.boot);
      this.#owesMembers = true;
    }
    if (member.uid !== null) return false;
    this.#set(replica, { ...member, uid });
    return true;
  }

  /** True if this uninitialized node may become a member. The caller first marks the disk, and then calls `admit`. */
  get mayBeAdmitted(): boolean {
    const asks = this.#standing === 'blank' || (this.#standing === 'stranger' && !this.#isReplaced);
    const isKnown = this.isFounding ? this.#answers.size >= this.askedOf : this.knownUid(this.id) === this.uid;
    return asks && isKnown;
  }

  admit(): void {
    this.#standing = 'member';
  }

  /**
   * Called when a peer records a different uid for this node. Enough confirmations from other peers can still admit it.
   */
  disown(): void {
    if (this.#standing === 'blank') this.#standing = 'stranger';
  }

  /** Returns the bytes to persist. Call `onSaved` with the same bytes once they are durable. */
  encode(): Uint8Array {
    return encodeGroupConf(this.#conf);
  }

  /** Called when `bytes` are durable. Returns true if a durable uid has changed, so that hellos must be sent again. */
  saved(bytes: Uint8Array): boolean {
    let changed = false;
    for (const [id, uid] of uidsOf(decodeGroupConf(bytes))) {
      if (this.#durable.get(id) !== uid) changed = true;
      this.#durable.set(id, uid);
    }
    return changed;
  }

  /** Makes the new leader publish all uids again, because earlier leaders may not have reached every node. */
  newLeadership(): void {
    this.#confirmed.clear();
    this.#owesMembers = this.#damaged.size > 0;
  }

  proposed(): void {
    this.#owesMembers = false;
  }

  /**
   * Returns a configuration with the uids and addresses that this leader has verified, and the highest feature level
   * that all members support. Returns null if there is nothing new to publish.
   *
   * @param levelMaxOf - Returns the highest level that another member supports, or zero if it is disconnected.
   */
  propose(levelMaxOf: (id: ReplicaId) => number): GroupConf | null {
    const others = (id: ReplicaId): number => (id === this.id ? Number.POSITIVE_INFINITY : levelMaxOf(id));
    const level = risen(this.#conf, this.build.levels, others);
    let news = level !== this.#conf.level || this.#owesMembers;
    for (const [id, { address }] of this.#conf.members) {
      news ||=
        this.#addressNow(id) !== address || (this.isFounding && !this.#confirmed.has(id) && this.#uidNow(id) !== null);
    }
    if (!news) return null; // the common case
    const members = [...this.#conf.members].map(([id, member]): readonly [ReplicaId, Member] => [
      id,
      { ...member, uid: this.isFounding ? this.#uidNow(id) : member.uid, address: this.#addressNow(id) },
    ]);
    return { ...this.#conf, members: new Map(members), level };
  }

  #addressNow(id: ReplicaId): string {
    return this.#lived.get(id)?.peerAddress || (id === this.id ? this.#addresses.get(id) : '') || this.addressOf(id);
  }

  #uidNow(id: ReplicaId): Member['uid'] {
    return id === this.id ? this.uid : (this.#lived.get(id)?.uid ?? null);
  }

  /**
   * Adopts the committed configuration at `index`. Ignores older ones, which a newly joined node sees while catching
   * up.
   *
   * @returns The peers whose recorded uid has changed. The caller must disconnect them.
   */
  adopt(conf: GroupConf, index: number): ReplicaId[] {
    if (index <= this.index) return [];
    this.index = index;
    const corrected: ReplicaId[] = [];
    const members = [...conf.members].map(([id, member]): readonly [ReplicaId, Member] => {
      const before = this.#conf.members.get(id)?.uid ?? null;
      if (member.uid === null) return [id, { ...member, uid: before }];
      if (before !== null && before !== member.uid) corrected.push(id);
      this.#confirmed.add(id);
      return [id, member];
    });
    this.#conf = { ...conf, members: new Map(members) };
    this.#judgeSelf();
    return corrected.filter((id) => id !== this.id);
  }

  /** Adopts the configuration of a snapshot. In the initial cluster, uids that are already recorded here are kept. */
  note(conf: GroupConf, index: number): void {
    this.index = index;
    this.#conf = this.#noted(conf);
    this.#judgeSelf();
  }

  /** Returns what `encode` would return after `adoptSnapshotConf`. */
  noting(conf: GroupConf): Uint8Array {
    return encodeGroupConf(this.#noted(conf));
  }

  #noted(conf: GroupConf): GroupConf {
    if (conf.nextId !== 0) return conf;
    const members = [...this.#conf.members].map(([id, member]): readonly [ReplicaId, Member] => {
      const uid = member.uid ?? conf.members.get(id)?.uid ?? null;
      return [id, { ...member, uid }];
    });
    const { voters, level, splitLimits } = conf;
    return { ...this.#conf, members: new Map(members), voters, level, splitLimits };
  }

  #set(id: ReplicaId, member: Member): void {
    this.#conf = { ...this.#conf, members: new Map(this.#conf.members).set(id, member) };
  }

  #judgeSelf(): void {
    const { members, nextId } = this.#conf;
    if (!members.has(this.id) && this.id < nextId) this.#standing = 'removed';
    else if (this.#isReplaced) this.#standing = 'stranger';
  }

  /** True if the configuration has a different uid for this node, or does not list it. */
  get #isReplaced(): boolean {
    const own = this.#conf.members.get(this.id);
    return own === undefined || (own.uid !== null && own.uid !== this.uid);
  }
}

function uidsOf({ members }: GroupConf): (readonly [ReplicaId, Uid | null])[] {
  return [...members].map(([id, { uid }]) => [id, uid]);
}
