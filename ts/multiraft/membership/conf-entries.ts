import type { FeatureLevel } from '../../base/feature-level.js';
import {
  confStateOf,
  decodeGroupConf,
  encodeGroupConf,
  type GroupConf,
  isDiverged,
  isJoint,
  withRoles,
} from '../../proto/group-conf.js';
import type { RaftConfiguration } from '../../raft/configuration.js';
import type { ConfState, ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { GroupRecovery } from '../../storage/index.js';
import type { MembershipChanges } from './change-queue.js';
import type { MemberView } from './changes.js';
import type { GroupMembers } from './group-members.js';
import type { RemovalGuard } from './removal-guard.js';

/** What this node knows about the nodes on which members of a group run. */
export interface PeerView {
  readonly isConnected: (id: ReplicaId) => boolean;
  readonly labelsOf: MemberView['labelsOf'];
  /** Returns the maximum feature level that a member supports, or undefined if the member is disconnected. */
  readonly levelMaxOf: (id: ReplicaId) => number | undefined;
}

export interface ConfEntriesOptions {
  /** Holds the group's latest committed configuration. */
  readonly membership: GroupMembers;
  /** The queue of requested membership changes. */
  readonly changes: MembershipChanges;
  readonly peers: PeerView;
  readonly isDamaged: (id: ReplicaId) => boolean;
  readonly removalGuard: RemovalGuard;
  /** Returns the cluster's `GroupConf.readLeaseMs`, which a shard's leader copies. */
  readonly clusterLeaseMs: () => number | undefined;
  /**
   * Called when a configuration commits. `corrected` lists the members for which this node had recorded a different
   * directory id.
   */
  readonly onConfCommitted: (corrected: readonly ReplicaId[]) => void;
}

/**
 * A configuration entry to propose, in two forms: `configuration` for the Raft core, and `payload` encoded for the log.
 */
interface ConfProposal {
  readonly configuration: RaftConfiguration;
  readonly payload: Uint8Array;
}

/**
 * Tracks the configuration entries in a replica's log. The leader creates them. Once an entry commits, each replica
 * *adopts* it: the entry becomes the current configuration in `GroupMembers`.
 */
export class ConfEntries {
  /** True if the last `nextProposal` had a configuration that cannot begin until more followers have responded. */
  awaitsFollowers = false;
  readonly #options: ConfEntriesOptions;
  /** Configurations that are in the log but not adopted yet. */
  #pending: { readonly index: number; readonly conf: GroupConf }[];
  /**
   * The index of the leader's no-op entry or of its last configuration entry, whichever is later. That entry must
   * commit before another configuration is proposed.
   */
  #mustCommitIndex = 0;

  constructor(options: ConfEntriesOptions, confRecords: GroupRecovery['confRecords']) {
    this.#options = options;
    const recovered = confRecords.map(({ index, conf }) => ({ index, conf: decodeGroupConf(conf) }));
    this.#pending = recovered.filter(({ index }) => index > options.membership.confIndex);
  }

  /**
   * Returns the configurations with which the Raft core starts. On a node that has just joined, the adopted
   * configuration's index is beyond the end of the log, so it is capped at `lastIndex`.
   */
  initialConfs(lastIndex: number): readonly (readonly [index: number, conf: ConfState])[] {
    const { confIndex: index, conf } = this.#options.membership;
    const adopted = [Math.min(index, lastIndex), confStateOf(conf)] as const;
    return [adopted, ...this.#pending.map((entry) => [entry.index, confStateOf(entry.conf)] as const)];
  }

  /** The adopted configuration, followed by all later ones in the log. */
  get recentConfs(): readonly GroupConf[] {
    return [this.#options.membership.conf, ...this.#pending.map(({ conf }) => conf)];
  }

  /** True if the log has a configuration that is not adopted yet. */
  get hasPending(): boolean {
    return this.#pending.length > 0;
  }

  /** The members of the adopted configuration and of all later ones in the log. */
  get knownMembers(): readonly ReplicaId[] {
    return [...new Set(this.recentConfs.flatMap(({ members }) => [...members.keys()]))];
  }

  /**
   * The feature level of the last configuration in the log, committed or not. A node must support that level to receive
   * this log.
   */
  get level(): FeatureLevel {
    return (this.#pending.at(-1)?.conf ?? this.#options.membership.conf).level;
  }

  /**
   * Returns whether the adopted configuration, or a later one in the log, marks the member as diverged. A mark counts
   * before it is known to be committed, because a replica that has restarted may not learn that for a long time.
   */
  isDiverged(id: ReplicaId): boolean {
    if (isDiverged(this.#options.membership.conf, id)) return true;
    return this.#pending.length > 0 && this.#pending.some(({ conf }) => isDiverged(conf, id));
  }

  /** Called after a snapshot has replaced the log. */
  clear(): void {
    this.#pending = [];
  }

  /**
   * Called when an entry was appended at `index`, which replaces any entries from that index on.
   * @param payload - The encoded configuration, or null for other kinds of entry.
   */
  onAppended(index: number, payload: Uint8Array | null): void {
    while ((this.#pending.at(-1)?.index ?? 0) >= index) this.#pending.pop();
    if (payload !== null) this.#pending.push({ index, conf: decodeGroupConf(payload) });
  }

  /** Adopts the configurations up to `index`, which must be committed. */
  adoptUpTo(index: number, raft: RaftNode): void {
    for (;;) {
      const [first] = this.#pending;
      if (first === undefined || first.index > index) return;
      this.#pending.shift();
      const { membership, changes, onConfCommitted } = this.#options;
      onConfCommitted(membership.adopt(first.conf, first.index));
      // Responds to the change requests that this configuration satisfies. A new leader's log can hold a later one that
      // undoes it.
      if (!this.hasPending) changes.completeCommitted(membership.conf, this.#memberView(raft));
    }
  }

  /** Tells the change queue which members are connected, and which have nearly all of the leader's log. */
  #memberView(raft: RaftNode): MemberView {
    const { isConnected, labelsOf } = this.#options.peers;
    return {
      isConnected: (id) => id === raft.id || isConnected(id),
      isCaughtUp: (id) => raft.isCaughtUp(id),
      isDamaged: this.#options.isDamaged,
      labelsOf,
    };
  }

  /** @param index - The index of the leader's no-op entry. */
  onBecomeLeader(index: number): void {
    this.#options.membership.meta?.onBecomeLeader();
    this.#options.removalGuard.restart();
    this.#mustCommitIndex = index;
  }

  /**
   * Returns the configuration that the leader should propose now, or null if there is none or it has to wait. In order
   * of priority, the proposal ends joint consensus, publishes new member details (data directory ids, addresses or a
   * feature level), starts a requested change, or copies the cluster's read lease setting.
   *
   * @param mayChange - False while the group's key range is being split, which freezes the membership.
   */
  nextProposal(raft: RaftNode, mayChange: boolean): ConfProposal | null {
    this.awaitsFollowers = false;
    if (!mayChange || this.#mustWait(raft)) return null;
    const { membership, changes, peers, removalGuard } = this.#options;
    const leaveJoint = raft.planLeaveJoint();
    if (leaveJoint !== null)
      return removalGuard.allows(raft, leaveJoint) ? buildProposal(membership.conf, membership.conf, leaveJoint) : null;
    const mayBegin = (conf: GroupConf) => this.#plan(raft, conf) !== null;
    // New member details go first, because a requested join has to wait for them: the data directory ids of the initial
    // nodes must be recorded before it. These ids reveal a node whose directory was wiped or replaced.
    const wanted =
      membership.meta?.pendingUpdate(peers.levelMaxOf) ??
      changes.next(membership.conf, this.#memberView(raft), mayBegin) ??
      this.#withClusterLease();
    if (wanted === null) return null;
    const configuration = this.#plan(raft, wanted);
    this.awaitsFollowers = configuration === null;
    return configuration && buildProposal(membership.conf, wanted, configuration);
  }

  /** Returns the first configuration on the way to `wanted`, or null if the change cannot begin now. */
  #plan(raft: RaftNode, wanted: GroupConf): RaftConfiguration | null {
    const configuration = raft.planConfChange(confStateOf(wanted));
    // A string is the reason why Raft cannot begin the change.
    return typeof configuration !== 'string' && this.#options.removalGuard.allows(raft, configuration)
      ? configuration
      : null;
  }

  /** Returns the configuration with the cluster's read lease setting, or null if there is nothing to change. */
  #withClusterLease(): GroupConf | null {
    const { conf } = this.#options.membership;
    const readLeaseMs = this.#options.clusterLeaseMs();
    return readLeaseMs === undefined || readLeaseMs === (conf.readLeaseMs ?? 0) ? null : { ...conf, readLeaseMs };
  }

  /**
   * Returns the reason why the group cannot split now, or undefined if it can. The new group inherits the
   * members, so they must not be changing.
   */
  splitBlocker(raft: RaftNode): string | undefined {
    if (raft.role !== 'leader') return 'this replica is not the leader';
    return this.#mustWait(raft) || isJoint(this.#options.membership.conf)
      ? 'a membership change is in progress'
      : undefined;
  }

  /**
   * Returns true if no configuration may be proposed now: this replica is not the leader, is transferring leadership,
   * or has an uncommitted no-op or configuration entry.
   */
  #mustWait({ role, transferee, commit }: RaftNode): boolean {
    return role !== 'leader' || transferee !== 0 || commit < this.#mustCommitIndex || this.#pending.length > 0;
  }

  /** Called when the leader has appended the result of `nextProposal` at `index`. */
  onProposed(index: number): void {
    this.#mustCommitIndex = index;
    this.#options.removalGuard.restart();
  }
}

/**
 * Encodes a proposal with the member details of `wanted` and the roles of `configuration`. Members of `current` that
 * are leaving stay listed while the configuration is joint.
 */
function buildProposal(current: GroupConf, wanted: GroupConf, configuration: RaftConfiguration): ConfProposal {
  const merged = { ...wanted, isInherited: undefined, members: new Map([...current.members, ...wanted.members]) };
  return { configuration, payload: encodeGroupConf(withRoles(merged, configuration)) };
}
