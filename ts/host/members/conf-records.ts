import type { FeatureLevel } from '../../base/feature-level.js';
import { confStateOf, decodeGroupConf, encodeGroupConf, type GroupConf, inRolesOf } from '../../proto/group-conf.js';
import type { Configuration } from '../../raft/configuration.js';
import type { ConfState, ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { GroupRecovery } from '../../storage/index.js';
import { isPassing } from '../shards/splits.js';
import type { Changes, MemberView } from './changes.js';
import type { Members } from './group-members.js';
import type { Circle } from './witnesses.js';

export interface ConfRecordsOptions {
  readonly membership: Members;
  readonly changes: Changes;
  readonly isConnected: (id: ReplicaId) => boolean;
  /** Returns the highest feature level that a member supports, or zero if it is disconnected. */
  readonly levelMaxOf: (id: ReplicaId) => number;
  /** Called when a configuration commits. `corrected` lists the members whose recorded directory id it has changed. */
  readonly onConf: (corrected: readonly ReplicaId[]) => void;
}

/** A configuration entry to propose, in the Raft core's form and encoded. */
interface Next {
  readonly configuration: Configuration;
  readonly payload: Uint8Array;
}

/**
 * Tracks the configuration entries in a replica's log. The leader creates them, and each replica adopts them on commit.
 */
export class ConfRecords {
  readonly #o: ConfRecordsOptions;
  readonly #view: MemberView;
  /** Configurations that are in the log but not adopted yet. */
  #waiting: { readonly index: number; readonly conf: GroupConf }[];
  /** The leader's no-op entry or last configuration entry. It must commit before another configuration is proposed. */
  #after = 0;

  constructor(
    options: ConfRecordsOptions,
    { confRecords }: Pick<GroupRecovery, 'confRecords'>,
    keepsUp: MemberView['keepsUp'],
  ) {
    this.#o = options;
    const { membership, isConnected } = options;
    this.#view = { isConnected: (id) => id === membership.id || isConnected(id), keepsUp };
    const found = confRecords.map(({ index, conf }) => ({ index, conf: decodeGroupConf(conf) }));
    this.#waiting = found.filter(({ index }) => index > options.membership.index);
  }

  /**
   * Returns the configurations with which the Raft core starts. A node that has just joined knows a configuration
   * beyond the end of its log, so that index is capped at `lastIndex`.
   */
  initial(lastIndex: number): readonly (readonly [index: number, conf: ConfState])[] {
    const { index, conf } = this.#o.membership;
    const adopted = [Math.min(index, lastIndex), confStateOf(conf)] as const;
    return [adopted, ...this.#waiting.map((waiting) => [waiting.index, confStateOf(waiting.conf)] as const)];
  }

  /** The members of the adopted configuration and of all later ones in the log. */
  get circle(): Circle {
    const { members, nextId } = this.#o.membership.circle;
    const later = this.#waiting.flatMap(({ conf }) => [...conf.members.keys()]);
    return { members: [...new Set([...members, ...later])], nextId };
  }

  /** The feature level at the end of the log, committed or not. A node must support it to receive this log. */
  get level(): FeatureLevel {
    return (this.#waiting.at(-1)?.conf ?? this.#o.membership.conf).level;
  }

  /** Called after a snapshot has replaced the log. */
  clear(): void {
    this.#waiting = [];
  }

  /**
   * Called when the entry at `index` has become the end of the log.
   * @param payload - The encoded configuration, or null for other kinds of entry.
   */
  appended(index: number, payload: Uint8Array | null): void {
    while ((this.#waiting.at(-1)?.index ?? 0) >= index) this.#waiting.pop();
    if (payload !== null) this.#waiting.push({ index, conf: decodeGroupConf(payload) });
  }

  /** Adopts the configurations up to `index`, which must be committed. */
  adoptUpTo(index: number): void {
    for (;;) {
      const [first] = this.#waiting;
      if (first === undefined || first.index > index) return;
      this.#waiting.shift();
      const { membership, changes, onConf } = this.#o;
      onConf(membership.adopt(first.conf, first.index));
      changes.settle(membership.conf, this.#view);
    }
  }

  /** @param index - The index of the leader's no-op entry. */
  newLeadership(index: number): void {
    this.#o.membership.newLeadership();
    this.#after = index;
  }

  /**
   * Returns the configuration that the leader should propose now, or null if there is none or it has to wait. In order
   * of priority, it leaves a joint configuration, publishes new directory ids, addresses or a feature level, or starts
   * a requested change.
   *
   * @param mayChange - False while a split is in progress, which freezes the membership.
   */
  next(node: RaftNode, mayChange: boolean): Next | null {
    if (!mayChange || this.#isWaiting(node)) return null;
    const { membership, changes, levelMaxOf } = this.#o;
    const ending = node.endChange();
    if (ending !== null) return nextOf(membership.conf, membership.conf, ending);
    const mayBegin = (conf: GroupConf) => typeof node.beginChange(confStateOf(conf)) !== 'string';
    // Publishing comes first, because no node can join until the directory ids of the initial cluster are recorded.
    const wanted = membership.propose(levelMaxOf) ?? changes.next(membership.conf, this.#view, mayBegin);
    if (wanted === null) return null;
    const configuration = node.beginChange(confStateOf(wanted));
    return typeof configuration === 'string' ? null : nextOf(membership.conf, wanted, configuration);
  }

  /**
   * Returns the reason why the group cannot split now, or an empty string. The child inherits the members, so they must
   * not be changing.
   */
  objectionToSplit(node: RaftNode): string {
    if (node.role !== 'leader') return 'this replica is not the leader';
    return this.#isWaiting(node) || isPassing(this.#o.membership.conf) ? 'a membership change is in progress' : '';
  }

  /**
   * Returns true unless this replica is the leader, is not transferring leadership, and has no uncommitted no-op or
   * configuration.
   */
  #isWaiting({ role, successor, commit }: RaftNode): boolean {
    return role !== 'leader' || successor !== 0 || commit < this.#after || this.#waiting.length > 0;
  }

  proposed(index: number): void {
    this.#after = index;
    this.#o.membership.proposed();
  }
}

/** Members that are leaving stay listed while the configuration is joint. */
function nextOf(now: GroupConf, wanted: GroupConf, configuration: Configuration): Next {
  const all = { ...wanted, parent: 0, members: new Map([...now.members, ...wanted.members]) };
  return { configuration, payload: encodeGroupConf(inRolesOf(all, configuration)) };
}
