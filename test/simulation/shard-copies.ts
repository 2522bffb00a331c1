// Follows which nodes hold each group's state, and checks this invariant:
//
// IntactCopyRemains: a member of each group's committed configuration has an *intact copy*, which is the group's state
// in a store without damage, on a node with an intact log, and not marked as diverged. The fault budget never damages
// the last one, so only the cluster can have given it up.
//
// The cluster cannot act on damage that no node has noticed, and an ordinary move does not scrub its target. If it
// relies on a store whose damage was unknown when the change began, the simulator withdraws that damage instead.
// So it does if the last copy was within a parent's state, which a snapshot replaces (docs/internals/replica-safety.md).

import { confStateOf, type GroupConf } from '../../ts/proto/group-conf.js';
import { nodeOf } from '../../ts/proto/replica-ids.js';
import { RaftConfiguration } from '../../ts/raft/configuration.js';
import type { GroupChecker } from './group-checker.js';
import type { SimulatedNode } from './node.js';
import type { TrackedReplica } from './tracked-replica.js';

export interface ShardCopiesDeps {
  readonly nodes: () => readonly SimulatedNode[];
  readonly groups: () => readonly GroupChecker[];
  /** Returns whether a wiped disk has destroyed the group's quorum. */
  readonly isShardLost: (group: number) => boolean;
  /** Returns whether the node has lost its disk or a part of its log. */
  readonly isLost: (node: SimulatedNode) => boolean;
  readonly withdrawDamage: (node: SimulatedNode) => void;
  readonly fail: (invariant: string, message: string) => void;
}

interface GroupState {
  /** The newest committed configuration, and its log index. */
  conf: GroupConf;
  confIndex: number;
  /** The members that knew of their damage when the group last had no membership change in progress. */
  knownDamaged: readonly SimulatedNode[];
}

export class ShardCopies {
  readonly #deps: ShardCopiesDeps;
  /** The last observed applied index of each replica that has state. A replica keeps it while its node is down. */
  readonly #appliedIndexes = new WeakMap<TrackedReplica, number>();
  /** A group is added when one of its replicas is first seen with state. */
  readonly #groups = new WeakMap<GroupChecker, GroupState>();

  constructor(deps: ShardCopiesDeps) {
    this.#deps = deps;
  }

  /** Observes all replicas, and checks the invariant. */
  check(): void {
    const groups = this.#deps.groups();
    for (const group of groups) for (const replica of group.replicas) this.#observe(group, replica);
    for (const group of groups) if (!this.#deps.isShardLost(group.group)) this.#checkGroup(group);
  }

  /** Returns the group's newest committed configuration. */
  confOf(group: GroupChecker): GroupConf | undefined {
    return this.#groups.get(group)?.conf;
  }

  /** Returns the configurations that need a quorum: the committed one, and the last of the most up-to-date log. */
  activeConfsOf(group: GroupChecker): RaftConfiguration[] {
    const committed = this.confOf(group);
    const [latest] = group.runningReplicas.toSorted(
      (a, b) => (b.termAt(b.lastIndex) ?? 0) - (a.termAt(a.lastIndex) ?? 0) || b.lastIndex - a.lastIndex,
    );
    return [committed && new RaftConfiguration(confStateOf(committed)), latest?.latestConf].flatMap(
      (conf) => conf ?? [],
    );
  }

  /**
   * Returns whether the voters that run with an intact log and state are a quorum. A full disk is not damage. A replica
   * that has been restored counts, even if the rebuild of its store still waits for another group.
   */
  hasIntactQuorum(group: GroupChecker): boolean {
    const isRestored = ({ storeCondition, multiRaft }: SimulatedNode): boolean =>
      storeCondition.phase === 'rebuilding' &&
      !storeCondition.hasDamagedFile &&
      multiRaft?.find(group.group)?.damage.isIntact === true;
    const isIntact = (node: SimulatedNode): boolean =>
      node.running && !this.#deps.isLost(node) && (!node.storeCondition.hasFailed || isRestored(node));
    const intact = this.#deps.nodes().flatMap((node) => (isIntact(node) ? node.id : []));
    return this.activeConfsOf(group).every((conf) => conf.voteResult((id) => intact.includes(nodeOf(id))) === 'won');
  }

  /** Returns the nodes in the newest committed configuration. */
  membersOf(group: GroupChecker): SimulatedNode[] {
    const ids = [...(this.confOf(group)?.members.keys() ?? [])].map(nodeOf);
    return this.#deps.nodes().filter(({ id }) => ids.includes(id));
  }

  /** Returns the members that have an intact copy, whether they are running or not. */
  intactHoldersOf(group: GroupChecker): SimulatedNode[] {
    return this.#holdersOf(group).filter(({ storeCondition }) => !storeCondition.hasDamagedFile);
  }

  /** A node that was removed from the group and added again deletes its old replica, so that one does not count. */
  #holdersOf(group: GroupChecker): SimulatedNode[] {
    const marked = this.confOf(group)?.verdict?.diverged.map(nodeOf) ?? [];
    const isMember = (replica: TrackedReplica | undefined): boolean =>
      replica === undefined || this.confOf(group)?.members.has(replica.id) === true;
    return this.membersOf(group)
      .filter(({ id }) => !marked.includes(id))
      .filter((node) => isMember(node.tracker.find(group.group)) && this.#appliedIndexOf(group, node) !== undefined);
  }

  /** A node that has yet to apply the split which created the group has the group's state within that of the parent. */
  #appliedIndexOf({ group, origin }: GroupChecker, node: SimulatedNode): number | undefined {
    const replica = node.tracker.find(group);
    if (replica !== undefined) return replica.isRemoved ? undefined : this.#appliedIndexes.get(replica);
    const parent = this.#deps.groups().find((other) => other.group === origin?.parent);
    const index = parent && this.#appliedIndexOf(parent, node);
    return index !== undefined && origin !== null && index < origin.index ? index : undefined;
  }

  #observe(group: GroupChecker, replica: TrackedReplica): void {
    const { runningReplica, node } = replica;
    const isLost = node.wiped || node.hasLostLog || node.storeCondition.isStateLost;
    if (isLost) this.#appliedIndexes.delete(replica);
    if (runningReplica === null || !node.running || isLost) return;
    const { appliedIndex, damage, conf, confIndex } = runningReplica;
    if (damage.state.kind === 'missing') this.#appliedIndexes.delete(replica);
    // A crash before the first flush takes the applied index back to 0, but the log then still has every entry.
    else if (appliedIndex > 0) this.#appliedIndexes.set(replica, appliedIndex);
    const state = this.#groups.get(group);
    if (state === undefined && appliedIndex > 0) this.#groups.set(group, { conf, confIndex, knownDamaged: [] });
    else if (state !== undefined && confIndex > state.confIndex) Object.assign(state, { conf, confIndex });
  }

  #checkGroup(group: GroupChecker): void {
    const state = this.#groups.get(group);
    if (state === undefined) return;
    // A restart forgets damage that reading the store does not reveal.
    state.knownDamaged = state.knownDamaged.filter(({ storeCondition }) => storeCondition.isDamageKnown);
    const holders = this.intactHoldersOf(group);
    if (holders.length > 0) {
      const hasOwnReplica = holders.some(({ tracker }) => tracker.find(group.group) !== undefined);
      if (hasOwnReplica && !mayBeChanging(group))
        state.knownDamaged = this.membersOf(group).filter(({ storeCondition }) => storeCondition.isDamageKnown);
      return;
    }
    const unsuspected = this.#holdersOf(group).find((node) => !state.knownDamaged.includes(node));
    if (unsuspected !== undefined) this.#deps.withdrawDamage(unsuspected);
    else {
      const members = this.membersOf(group).map(({ id, storeCondition }) => `node ${id} (${storeCondition.phase})`);
      this.#deps.fail(
        'IntactCopyRemains',
        `group ${group.group} has given up its last intact copy. Its members and their stores: ${members.join(', ')}`,
      );
    }
  }
}

/** Returns whether a membership change of the group is requested or uncommitted, or might be for lack of a leader. */
export function mayBeChanging(group: GroupChecker): boolean {
  const leader = group.leader?.runningReplica;
  if (!leader?.isEstablishedLeader || !leader.changes.isEmpty || leader.latestConf.isJoint) return true;
  return [...leader.conf.members.keys()].some((id) => !leader.latestConf.includes(id));
}
