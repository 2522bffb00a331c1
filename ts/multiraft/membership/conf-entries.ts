import type { FeatureLevel } from '../../base/feature-level.js';
import { confStateOf, decodeGroupConf, encodeGroupConf, type GroupConf, withRoles } from '../../proto/group-conf.js';
import type { Configuration } from '../../raft/configuration.js';
import type { ConfState, ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { GroupRecovery } from '../../storage/index.js';
import { isJoint } from '../shards/splits.js';
import type { MembershipChanges, MemberView } from './changes.js';
import type { GroupMembers } from './group-members.js';
import type { KnownMembers } from './recovery-quorum.js';

export interface ConfEntriesOptions {
  /** Holds the group's latest committed configuration. */
  readonly membership: GroupMembers;
  /** The queue of requested membership changes. */
  readonly changes: MembershipChanges;
  readonly isConnected: (id: ReplicaId) => boolean;
  /**
   * Returns the highest feature level (version of replicated behaviour) that a member supports, or zero if the member
   * is disconnected.
   */
  readonly levelMaxOf: (id: ReplicaId) => number;
  /**
   * Called when a configuration commits. `corrected` lists the members whose data directory id in that configuration
   * differs from the one that this node had recorded.
   */
  readonly onConfCommitted: (corrected: readonly ReplicaId[]) => void;
}

/** A configuration entry to propose, in the Raft core's form and encoded. */
interface ConfProposal {
  readonly configuration: Configuration;
  readonly payload: Uint8Array;
}

/**
 * Tracks the configuration entries in a replica's log. The leader creates them. Once an entry commits, each replica
 * *adopts* it: the entry becomes the current configuration in `GroupMembers`.
 */
export class ConfEntries {
  readonly #options: ConfEntriesOptions;
  readonly #memberView: MemberView;
  /** Configurations that are in the log but not adopted yet. */
  #pending: { readonly index: number; readonly conf: GroupConf }[];
  /**
   * The index of the leader's no-op entry or of its last configuration entry. That entry must commit before another
   * configuration is proposed.
   */
  #barrierIndex = 0;

  constructor(
    options: ConfEntriesOptions,
    { confRecords }: Pick<GroupRecovery, 'confRecords'>,
    isCaughtUp: MemberView['isCaughtUp'],
  ) {
    this.#options = options;
    const { membership, isConnected } = options;
    this.#memberView = { isConnected: (id) => id === membership.id || isConnected(id), isCaughtUp };
    const recovered = confRecords.map(({ index, conf }) => ({ index, conf: decodeGroupConf(conf) }));
    // `membership.index` is the log index of the configuration that is already adopted.
    this.#pending = recovered.filter(({ index }) => index > options.membership.index);
  }

  /**
   * Returns the configurations with which the Raft core starts. A node that has just joined knows a configuration
   * beyond the end of its log, so that index is capped at `lastIndex`.
   */
  initialConfs(lastIndex: number): readonly (readonly [index: number, conf: ConfState])[] {
    const { index, conf } = this.#options.membership;
    const adopted = [Math.min(index, lastIndex), confStateOf(conf)] as const;
    return [adopted, ...this.#pending.map((entry) => [entry.index, confStateOf(entry.conf)] as const)];
  }

  /** The members of the adopted configuration and of all later ones in the log, with the next unused member id. */
  get knownMembers(): KnownMembers {
    const { members, nextId } = this.#options.membership.knownMembers;
    const later = this.#pending.flatMap(({ conf }) => [...conf.members.keys()]);
    return { members: [...new Set([...members, ...later])], nextId };
  }

  /** The feature level at the end of the log, committed or not. A node must support it to receive this log. */
  get level(): FeatureLevel {
    return (this.#pending.at(-1)?.conf ?? this.#options.membership.conf).level;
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
  adoptUpTo(index: number): void {
    for (;;) {
      const [first] = this.#pending;
      if (first === undefined || first.index > index) return;
      this.#pending.shift();
      const { membership, changes, onConfCommitted } = this.#options;
      onConfCommitted(membership.adopt(first.conf, first.index));
      changes.completeCommitted(membership.conf, this.#memberView);
    }
  }

  /** @param index - The index of the leader's no-op entry. */
  onBecomeLeader(index: number): void {
    this.#options.membership.onBecomeLeader();
    this.#barrierIndex = index;
  }

  /**
   * Returns the configuration that the leader should propose now, or null if there is none or it has to wait. In order
   * of priority, the proposal leaves a joint configuration, publishes new member details (data directory ids, addresses
   * or a feature level), or starts a requested change.
   *
   * @param mayChange - False while the group's key range is being split, which freezes the membership.
   */
  nextProposal(raft: RaftNode, mayChange: boolean): ConfProposal | null {
    if (!mayChange || this.#mustWait(raft)) return null;
    const { membership, changes, levelMaxOf } = this.#options;
    // `endConfChange` and `beginConfChange` only compute a configuration, and do not change the Raft core.
    const leaveJoint = raft.endConfChange();
    if (leaveJoint !== null) return buildProposal(membership.conf, membership.conf, leaveJoint);
    const mayBegin = (conf: GroupConf) => typeof raft.beginConfChange(confStateOf(conf)) !== 'string';
    // New member details go before requested changes, because no node can join until the data directory ids of the
    // founding nodes are in a configuration.
    const wanted = membership.pendingUpdate(levelMaxOf) ?? changes.next(membership.conf, this.#memberView, mayBegin);
    if (wanted === null) return null;
    const configuration = raft.beginConfChange(confStateOf(wanted));
    // A string is the reason why the Raft core cannot start the change yet.
    return typeof configuration === 'string' ? null : buildProposal(membership.conf, wanted, configuration);
  }

  /**
   * Returns the reason why the group cannot split now, or an empty string if it can. The new group inherits the
   * members, so they must not be changing.
   */
  splitBlocker(raft: RaftNode): string {
    if (raft.role !== 'leader') return 'this replica is not the leader';
    return this.#mustWait(raft) || isJoint(this.#options.membership.conf) ? 'a membership change is in progress' : '';
  }

  /**
   * Returns true if no configuration may be proposed now: this replica is not the leader, is transferring leadership,
   * or has an uncommitted no-op or configuration entry.
   */
  #mustWait({ role, transferee, commit }: RaftNode): boolean {
    return role !== 'leader' || transferee !== 0 || commit < this.#barrierIndex || this.#pending.length > 0;
  }

  onProposed(index: number): void {
    this.#barrierIndex = index;
    this.#options.membership.onConfProposed();
  }
}

/**
 * Encodes a proposal. Members that are leaving stay listed while the configuration is joint. `parent` is cleared,
 * because only the first configuration after a split names the parent group.
 */
function buildProposal(current: GroupConf, wanted: GroupConf, configuration: Configuration): ConfProposal {
  const merged = { ...wanted, parent: 0, members: new Map([...current.members, ...wanted.members]) };
  return { configuration, payload: encodeGroupConf(withRoles(merged, configuration)) };
}
