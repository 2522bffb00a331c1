// The nodes of the cluster, as this node knows them. Nodes learn each other's directory ids from their hellos. A leader
// *publishes* them by proposing a configuration entry that contains them.

import type { Build } from '../../base/feature-level.js';
import { invariant } from '../../base/invariant.js';
import { deleteKeys } from '../../base/objects.js';
import {
  decodeGroupConf,
  encodeGroupConf,
  type GroupConf,
  initialConf,
  isJoint,
  isRemoved,
  type Member,
  ROLE,
  settingsOf,
} from '../../proto/group-conf.js';
import type { DirectoryId, PeerHello } from '../../proto/peer-hello.js';
import type { ReplicaId } from '../../raft/messages.js';
import { nextFeatureLevel } from './feature-level.js';
import type { GroupMembers, MetaGroupDetails } from './group-members.js';

/** A node's relationship to its cluster. */
export type MembershipState =
  | 'member' // votes and acknowledges entries
  | 'uninitialized' // has never voted or acknowledged; checks its identity with its peers first
  | 'identityMismatch' // the cluster records a different directory id for this node id
  | 'removed'; // was removed from the cluster

export interface MembershipInit {
  readonly id: ReplicaId;
  readonly directoryId: DirectoryId;
  /** The peer addresses from this node's options. */
  readonly addresses: ReadonlyMap<ReplicaId, string>;
  readonly isUninitialized: boolean;
  /** The initial cluster from this node's options. A saved configuration overrides it. */
  readonly initialNodeIds: readonly ReplicaId[];
  /** The encoded configuration on disk, or undefined if none has been saved. */
  readonly savedConf: Uint8Array | undefined;
  /**
   * The configuration received on joining a running cluster. It is used instead of `initialNodeIds` while there is no
   * `savedConf`.
   */
  readonly joined?: GroupConf | undefined;
  /** The log index of `savedConf` or `joined`, or zero if there is neither. */
  readonly index: number;
  /** 32 random hexadecimal digits, which become the cluster id if this node is the cluster's first leader. */
  readonly clusterIdCandidate: string;
  /** This program's version, and the feature levels that it supports. */
  readonly build: Build;
}

// SAFETY: a node's disk is wiped, and the node restarts with its old id.
//
// Claim:   a node that may have forgotten a vote or an acknowledgement neither votes nor acknowledges.
// Why:     a new data directory gets a random directory id, and is uninitialized: its Raft cores neither receive nor
//          send messages. It is admitted as a member, and durably marked as initialized, once `requiredConfirmations` =
//          n - quorum + 1 = ceil(n / 2) peers have confirmed that they durably record its directory id. Each peer
//          records one directory id per node id: the first that it saw, or the one in a committed configuration.
//
// Suppose that a node with directory id A was admitted, is wiped, and returns with directory id B. A was recorded by
// ceil(n / 2) of the node's n-1 peers, and B needs as many. The two sets must overlap, and a peer in the overlap
// refuses B. So B is never admitted. For odd n, the overlap has at least two peers, so with n above 3 the argument
// holds even if one peer was wiped too.
//
// Configuration entries spread directory ids to nodes that never saw A. A leader publishes a node's directory id only
// if that node has reported itself as initialized, and thus passed the check above, so no configuration names B. A
// committed directory id overrides a locally recorded one, which may belong to a directory that was never admitted.
//
// A snapshot carries all directory ids that its creator recorded. The receiver uses them only to fill gaps in its own
// records (`adoptSnapshotConf`). A peer that records A keeps A, so B gains nothing.
//
// After the first membership change (`nextId` is set), a committed configuration names each member with its
// directory id, and node ids are never reused. A wiped node is then refused, and must join under a new id.
//
// A confirmation from the leader alone is deliberately not enough. It would need a copy of the leader's log before the
// first vote, and would gain nothing: a leader that works without this node has a quorum of peers that can confirm.
//
// Assumes: a peer confirms only directory ids that are durable (`durableDirectoryIdOf`). A directory id that
//          contradicts the recorded one is refused in the handshake (ts/transport/handshake.ts), so no message of that
//          node reaches a Raft core.
// Tested:  test/unit/multiraft/membership.test.ts, test/unit/kv/wiped-disk.test.ts
/** The meta group's committed configuration, and this node's own state as a member. */
export class Membership implements GroupMembers, MetaGroupDetails {
  readonly meta: MetaGroupDetails = this;
  readonly id: ReplicaId;
  readonly directoryId: DirectoryId;
  readonly build: Build;
  readonly #addresses: ReadonlyMap<ReplicaId, string>;
  /** The id in this node's no-op entries. That of the very first entry in the log becomes the cluster id. */
  readonly clusterIdCandidate: Uint8Array;
  /** Undefined until the entry that defines it is applied here. */
  clusterId: string | undefined;
  /** The log index of `conf`. */
  confIndex: number;
  // The committed configuration, with missing directory ids filled in from the hellos that this node has received.
  #conf: GroupConf;
  readonly #durableDirectoryIds: Map<ReplicaId, DirectoryId | null>;
  // Peers that have reported themselves as initialized since this process started.
  readonly #initializedPeers = new Map<ReplicaId, PeerHello>();
  // Nodes whose directory id is in a configuration committed since this node last became leader.
  readonly #publishedDirectoryIds = new Set<ReplicaId>();
  /** The peers that have confirmed that they durably record this node's directory id. */
  readonly #confirmations = new Set<ReplicaId>();
  #state: MembershipState;

  constructor(init: MembershipInit) {
    this.id = init.id;
    this.directoryId = init.directoryId;
    this.build = init.build;
    this.#addresses = init.addresses;
    this.clusterIdCandidate = Buffer.from(init.clusterIdCandidate, 'hex');
    this.confIndex = init.index;
    // A new cluster starts at the lowest feature level that this software supports.
    const startingConf = init.joined ?? initialConf(init.initialNodeIds, init.build.levels[0]);
    this.#conf = init.savedConf === undefined ? startingConf : decodeGroupConf(init.savedConf);
    this.#durableDirectoryIds = new Map(init.savedConf === undefined ? [] : directoryIdsOf(this.#conf));
    this.#state = init.isUninitialized ? 'uninitialized' : 'member';
    this.#updateOwnState();
  }

  get state(): MembershipState {
    return this.#state;
  }

  /** The highest id that any member is known to have had. */
  get highestNodeId(): ReplicaId {
    return Math.max((this.#conf.nextId ?? 1) - 1, ...this.#conf.members.keys());
  }

  /** The latest committed configuration. */
  get conf(): GroupConf {
    return this.#conf;
  }

  /** The ids of all members, in ascending order. */
  get ids(): readonly ReplicaId[] {
    return [...this.#conf.members.keys()].sort((a, b) => a - b);
  }

  /** The voters and learners, formatted for logs. Undefined during a joint configuration. */
  get description(): string | undefined {
    if (isJoint(this.#conf)) return undefined;
    const inRole = (role: number): string =>
      this.ids.filter((id) => this.#conf.members.get(id)?.role === role).join(', ');
    const [voters, learners] = [inRole(ROLE.voter), inRole(ROLE.learner)];
    return `voters ${voters}${learners === '' ? '' : `; learners ${learners}`}`;
  }

  /** True until the first membership change. */
  get isInitialCluster(): boolean {
    return this.#conf.nextId === undefined;
  }

  /** The number of peers that must have recorded this node's directory id before it may participate. */
  get requiredConfirmations(): number {
    const n = this.#conf.members.size;
    // n - quorum + 1; see the SAFETY comment above.
    return n === 1 || !this.isInitialCluster ? 0 : n - (Math.floor(n / 2) + 1) + 1;
  }

  /** Returns a member's directory id, null if that is not known yet, or undefined if `id` is not a member. */
  directoryIdOf(id: ReplicaId): DirectoryId | null | undefined {
    const member = this.#conf.members.get(id);
    return id === this.id && member !== undefined ? this.directoryId : member?.directoryId;
  }

  /** Returns a node's most likely peer address, if any is known. */
  addressOf(id: ReplicaId): string | undefined {
    return this.addressesOf(id)[0];
  }

  /**
   * Returns a node's peer addresses, the most likely first. The options take precedence until the first membership
   * change. After that the committed address does, and the options are a fallback in case all nodes have moved at once.
   */
  addressesOf(id: ReplicaId): readonly string[] {
    const committedAddress = this.#conf.members.get(id)?.address;
    const configuredAddress = this.#addresses.get(id) || undefined;
    const known = this.isInitialCluster
      ? [configuredAddress ?? committedAddress]
      : [committedAddress, configuredAddress];
    return [...new Set(known.filter((address) => address !== undefined))];
  }

  /**
   * Returns the directory id that is durably recorded for node `id`, or null. Only this value may be confirmed to that
   * node.
   */
  durableDirectoryIdOf(id: ReplicaId): DirectoryId | null {
    return this.#durableDirectoryIds.get(id) ?? null;
  }

  /** Processes an accepted hello. Returns true if the configuration has changed and must be saved. */
  onHello(hello: PeerHello): boolean {
    const { node, directoryId } = hello;
    const member = this.#conf.members.get(node);
    if (member === undefined) return false;
    if (hello.knownDirectoryId === this.directoryId) this.#confirmations.add(node);
    if (!hello.isUninitialized) this.#initializedPeers.set(node, hello);
    if (member.directoryId !== null) return false;
    this.#setMember(node, { ...member, directoryId });
    return true;
  }

  /**
   * True if this node is not a member yet, but may become one. The caller durably marks the data directory as
   * initialized, and then calls `admit`.
   */
  get mayBeAdmitted(): boolean {
    // If only a peer has reported the mismatch, confirmations from other peers can still admit this node. A mismatch
    // with the configuration is final.
    const awaitsAdmission =
      this.#state === 'uninitialized' || (this.#state === 'identityMismatch' && !this.#conflictsWithConf);
    const isKnown = this.isInitialCluster
      ? this.#confirmations.size >= this.requiredConfirmations
      : this.durableDirectoryIdOf(this.id) === this.directoryId;
    return awaitsAdmission && isKnown;
  }

  admit(): void {
    invariant(this.mayBeAdmitted, 'only a node whose directory id is recorded may be admitted: id', this.id);
    this.#state = 'member';
  }

  /**
   * Called when a peer records a different directory id for this node. Enough confirmations from other peers can still
   * admit this node.
   */
  markIdentityMismatch(): void {
    if (this.#state === 'uninitialized') this.#state = 'identityMismatch';
  }

  /** Returns the bytes to persist. Call `onSaved` with the same bytes once they are durable. */
  encode(): Uint8Array {
    return encodeGroupConf(this.#conf);
  }

  /**
   * Called when `bytes` are durable. Returns true if a durable directory id has changed, so that hellos must be sent
   * again.
   */
  onSaved(bytes: Uint8Array): boolean {
    let changed = false;
    for (const [id, directoryId] of directoryIdsOf(decodeGroupConf(bytes))) {
      if (this.#durableDirectoryIds.get(id) !== directoryId) changed = true;
      this.#durableDirectoryIds.set(id, directoryId);
    }
    return changed;
  }

  /** Makes the new leader publish all directory ids again, because earlier leaders may not have reached every node. */
  onBecomeLeader(): void {
    this.#publishedDirectoryIds.clear();
  }

  forgetNodes(isRemoved: (id: number) => boolean): void {
    deleteKeys(isRemoved, this.#durableDirectoryIds, this.#initializedPeers, this.#publishedDirectoryIds);
    deleteKeys(isRemoved, this.#confirmations);
  }

  /**
   * Returns a configuration with the directory ids and addresses that this leader has verified, and the highest feature
   * level that all members support. Returns null if there is nothing new to publish.
   *
   * @param levelMaxOf - Returns the highest level that another member supports, or undefined if it is disconnected.
   */
  pendingUpdate(levelMaxOf: (id: ReplicaId) => number | undefined): GroupConf | null {
    // This node imposes no limit here, because `nextFeatureLevel` chooses among this node's own levels.
    const supportedLevel = (id: ReplicaId) => (id === this.id ? Number.POSITIVE_INFINITY : levelMaxOf(id));
    const level = nextFeatureLevel(this.#conf, this.build.levels, supportedLevel);
    invariant(
      level.number >= this.#conf.level.number,
      'the feature level must not fall: new, current',
      level.number,
      this.#conf.level.number,
    );
    let hasUpdate = level !== this.#conf.level;
    for (const [id, { address }] of this.#conf.members) {
      hasUpdate ||=
        this.#addressToPublish(id) !== address ||
        (this.isInitialCluster && !this.#publishedDirectoryIds.has(id) && this.#directoryIdToPublish(id) !== null);
    }
    if (!hasUpdate) return null; // the common case
    const members = [...this.#conf.members].map(([id, member]): readonly [ReplicaId, Member] => [
      id,
      {
        ...member,
        directoryId: this.isInitialCluster ? this.#directoryIdToPublish(id) : member.directoryId,
        address: this.#addressToPublish(id),
      },
    ]);
    return { ...this.#conf, members: new Map(members), level };
  }

  /** Returns the address to publish for a node, preferring the one that the node itself reports. */
  #addressToPublish(id: ReplicaId): string | undefined {
    return (
      this.#initializedPeers.get(id)?.peerAddress ||
      (id === this.id ? this.#addresses.get(id) : undefined) ||
      this.addressOf(id)
    );
  }

  /** Returns the directory id to publish for a node, or null if the node has not reported itself as initialized. */
  #directoryIdToPublish(id: ReplicaId): Member['directoryId'] {
    return id === this.id ? this.directoryId : (this.#initializedPeers.get(id)?.directoryId ?? null);
  }

  /**
   * Adopts the committed configuration at `index`. Ignores older ones, which a newly joined node sees while catching
   * up.
   *
   * @returns The peers whose recorded directory id has changed. The caller must disconnect them.
   */
  adopt(conf: GroupConf, index: number): ReplicaId[] {
    if (index <= this.confIndex) return [];
    this.confIndex = index;
    const corrected: ReplicaId[] = [];
    const members = [...conf.members].map(([id, member]): readonly [ReplicaId, Member] => {
      const previousDirectoryId = this.#conf.members.get(id)?.directoryId ?? null;
      if (member.directoryId === null) return [id, { ...member, directoryId: previousDirectoryId }];
      if (previousDirectoryId !== null && previousDirectoryId !== member.directoryId) corrected.push(id);
      this.#publishedDirectoryIds.add(id);
      return [id, member];
    });
    this.#conf = { ...conf, members: new Map(members) };
    this.#updateOwnState();
    return corrected.filter((id) => id !== this.id);
  }

  /**
   * Adopts the configuration of a snapshot. In the initial cluster, directory ids that are already recorded here are
   * kept.
   */
  adoptSnapshotConf(conf: GroupConf, index: number): void {
    this.confIndex = index;
    this.#conf = this.#mergeSnapshotConf(conf);
    this.#updateOwnState();
  }

  /** Returns what `encode` would return after `adoptSnapshotConf`. */
  encodeWithSnapshotConf(conf: GroupConf): Uint8Array {
    return encodeGroupConf(this.#mergeSnapshotConf(conf));
  }

  #mergeSnapshotConf(conf: GroupConf): GroupConf {
    // After the first membership change, a configuration has every directory id, so there is nothing to merge.
    if (conf.nextId !== undefined) return conf;
    const members = [...this.#conf.members].map(([id, member]): readonly [ReplicaId, Member] => {
      const directoryId = member.directoryId ?? conf.members.get(id)?.directoryId ?? null;
      const { decommission, rebuild } = conf.members.get(id) ?? {};
      return [id, { ...member, directoryId, decommission, rebuild }];
    });
    return { ...this.#conf, members: new Map(members), ...settingsOf(conf), verdict: conf.verdict };
  }

  #setMember(id: ReplicaId, member: Member): void {
    this.#conf = { ...this.#conf, members: new Map(this.#conf.members).set(id, member) };
  }

  #updateOwnState(): void {
    if (isRemoved(this.#conf, this.id)) this.#state = 'removed';
    else if (this.#conflictsWithConf) this.#state = 'identityMismatch';
  }

  /** True if the configuration has a different directory id for this node, or does not list it. */
  get #conflictsWithConf(): boolean {
    const own = this.#conf.members.get(this.id);
    return own === undefined || (own.directoryId !== null && own.directoryId !== this.directoryId);
  }
}

function directoryIdsOf({ members }: GroupConf): (readonly [ReplicaId, DirectoryId | null])[] {
  return [...members].map(([id, { directoryId }]) => [id, directoryId]);
}
