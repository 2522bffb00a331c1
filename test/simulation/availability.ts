// The liveness invariant for shards: once the faults have ended, a group becomes available if it has one intact copy,
// and a quorum of its nodes runs with intact logs. `UnavailabilityCause` lists all exceptions.
import { confStateOf } from '../../ts/proto/group-conf.js';
import { nodeOf, ordinalOf } from '../../ts/proto/replica-ids.js';
import { RaftConfiguration } from '../../ts/raft/configuration.js';
import type { ReplicaId } from '../../ts/raft/index.js';
import type { FaultBudget } from './fault-budget.js';
import type { GroupChecker } from './group-checker.js';
import type { SimulatedNode } from './node.js';
import type { ShardCopies } from './shard-copies.js';

/** The accepted reasons for a group to stay unavailable. docs/internals/testing.md lists them too. */
export type UnavailabilityCause =
  /** Wiped disks have destroyed the quorum. Only `eraft recover` helps. */
  | 'quorum-destroyed'
  /** Too many voters are down, or have lost a part of their log. */
  | 'no-quorum-of-intact-logs'
  /** Each intact copy is on a node that is down, or has lost a part of its log. */
  | 'no-intact-copy-running'
  /** Each intact copy needs entries that the damaged replicas have compacted. */
  | 'intact-copy-outdated'
  /**
   * The quorum needs a node with a damaged store, and another group of that node has an accepted cause. A store is
   * only replaced as a whole, and until then its node may neither apply a split nor take further entries.
   */
  | 'rebuild-waits-for-other-group'
  /** The quorum needs a node that has yet to learn of the split, and the parent shard has an accepted cause too. */
  | 'split-waits-for-parent'
  /**
   * The quorum needs a node that joined later, and has missed two successive splits. The shard between them has left
   * the node, so the node cannot tell whether it has had the replica before.
   */
  | 'voter-missed-two-splits'
  /** The quorum needs a voter that lacks a snapshot, another is damaged, and only learners have an intact copy. */
  | 'only-learners-have-state'
  /**
   * Two nodes each need the other's vote in a new shard, before they create their own replica of another. Each must
   * first rebuild its store, or receive the state of an ancestor or descendant.
   */
  | 'nodes-wait-for-each-other';

/** With fewer voters, the two nodes that wait for each other and one that is down leave no voter with the state. */
const MUTUAL_WAIT_VOTERS_MIN = 4;

export interface AvailabilityDeps {
  readonly nodes: readonly SimulatedNode[];
  readonly groups: readonly GroupChecker[];
  readonly faultBudget: FaultBudget;
  readonly copies: ShardCopies;
}

export class Availability {
  readonly #deps: AvailabilityDeps;

  constructor(deps: AvailabilityDeps) {
    this.#deps = deps;
  }

  /** The groups that are unavailable now, each with its accepted cause if it has one. */
  get unavailable(): { readonly group: number; readonly cause: UnavailabilityCause | undefined }[] {
    return this.#deps.groups
      .filter((group) => !isAvailable(group))
      .map((group) => ({ group: group.group, cause: this.causeFor(group) }));
  }

  /** Returns the accepted cause for the group to be unavailable, or to become so when damaged voters stop taking entries. */
  causeFor(group: GroupChecker): UnavailabilityCause | undefined {
    return this.#ownCause(group) ?? this.#causeInOtherGroup(group);
  }

  #ownCause(group: GroupChecker): UnavailabilityCause | undefined {
    const { faultBudget, copies } = this.#deps;
    if (faultBudget.isShardLost(group.group)) return 'quorum-destroyed';
    if (!this.#hasQuorum(group, this.#deps.nodes)) return 'no-quorum-of-intact-logs';
    const holders = copies.intactHoldersOf(group).filter((node) => this.#runsWithIntactLog(node));
    if (holders.length === 0) return 'no-intact-copy-running';
    return holders.every((node) => isOutdated(group, node)) ? 'intact-copy-outdated' : undefined;
  }

  #causeInOtherGroup(group: GroupChecker): UnavailabilityCause | undefined {
    const { nodes, groups } = this.#deps;
    const hasCause = (other: GroupChecker): boolean =>
      this.#ownCause(other) !== undefined ||
      (other !== group && !isAvailable(other) && this.#causeDuringOutage(other, nodes) !== undefined);
    const cannotRebuild = (node: SimulatedNode): boolean =>
      node.storeCondition.phase === 'confirming' &&
      groups.some((other) => this.#storesKeysOf(other, node) && hasCause(other));
    const others = nodes.filter((node) => !cannotRebuild(node));
    if (!this.#hasQuorum(group, others)) return 'rebuild-waits-for-other-group';
    const informed = others.filter((node) => !this.#waitsForParent(group, node));
    return this.#hasQuorum(group, informed) ? this.#causeDuringOutage(group, informed) : 'split-waits-for-parent';
  }

  /** A node that has yet to apply a split has the keys of the new shard within its replica of the parent. */
  #storesKeysOf(group: GroupChecker, node: SimulatedNode): boolean {
    if (node.tracker.find(group.group) !== undefined) return true;
    const parent = this.#parentOf(group);
    if (parent === undefined || group.origin === null) return false;
    const replica = node.multiRaft?.find(parent.group);
    if (replica === undefined) return node.tracker.find(parent.group) === undefined && this.#storesKeysOf(parent, node);
    return replica.appliedIndex > 0 && replica.appliedIndex < group.origin.index;
  }

  /** The cases that docs/internals/replica-safety.md lists. They last only while a member is down. */
  #causeDuringOutage(group: GroupChecker, nodes: readonly SimulatedNode[]): UnavailabilityCause | undefined {
    if (this.#deps.copies.membersOf(group).every(({ running }) => running)) return undefined;
    if (this.#needsSnapshotFromLearner(group)) return 'only-learners-have-state';
    const refusals: [UnavailabilityCause, (node: SimulatedNode) => boolean][] = [
      ['voter-missed-two-splits', (node) => this.#hasMissedTwoSplits(group, node)],
      ['nodes-wait-for-each-other', (node) => this.#waitsMutually(group, node)],
    ];
    let willing = nodes;
    for (const [cause, refuses] of refusals) {
      willing = willing.filter((node) => !refuses(node));
      if (!this.#hasQuorum(group, willing)) return cause;
    }
    return undefined;
  }

  #needsSnapshotFromLearner(group: GroupChecker): boolean {
    const { copies, nodes } = this.#deps;
    const conf = copies.confOf(group);
    if (conf === undefined) return false;
    const voters = new RaftConfiguration(confStateOf(conf)).allVoters.map(nodeOf);
    const holders = copies.intactHoldersOf(group).filter((node) => this.#runsWithIntactLog(node));
    if (holders.length === 0 || holders.some(({ id }) => voters.includes(id))) return false;
    // Without damage, the cluster itself has promoted voters that lack the state.
    const isDamaged = ({ storeCondition, multiRaft }: SimulatedNode): boolean =>
      storeCondition.phase !== 'intact' || multiRaft?.find(group.group)?.damage.isIntact === false;
    if (!nodes.some((node) => node.running && voters.includes(node.id) && isDamaged(node))) return false;
    const takesEntries = (node: SimulatedNode): boolean =>
      (node.multiRaft?.find(group.group)?.lastIndex ?? 0) > 0 && !isOutdated(group, node);
    return !this.#hasQuorum(group, nodes.filter(takesEntries));
  }

  #hasMissedTwoSplits(group: GroupChecker, node: SimulatedNode): boolean {
    const { copies } = this.#deps;
    const parent = this.#parentOf(group);
    const conf = copies.confOf(group);
    if (parent?.origin == null || conf === undefined || conf.isInherited) return false;
    return (
      confStateOf(conf).voters.some((id) => nodeOf(id) === node.id && ordinalOf(id) > 0) &&
      [group, parent].every((each) => node.tracker.find(each.group) === undefined) &&
      !copies.membersOf(parent).includes(node)
    );
  }

  /** Returns whether another unavailable group keeps `node` out of `group`, while `group` keeps a peer out of it. */
  #waitsMutually(group: GroupChecker, node: SimulatedNode): boolean {
    const { nodes, groups, copies } = this.#deps;
    const waits = (waiting: SimulatedNode, held: GroupChecker, lacked: GroupChecker): boolean => {
      const conf = copies.confOf(lacked);
      const voters = conf === undefined ? [] : confStateOf(conf).voters.map(nodeOf);
      const isAbsentVoter = voters.includes(waiting.id) && waiting.multiRaft?.find(lacked.group) === undefined;
      return voters.length >= MUTUAL_WAIT_VOTERS_MIN && isAbsentVoter && this.#isObstacle(waiting, held, lacked);
    };
    return groups.some(
      (other) => !isAvailable(other) && waits(node, other, group) && nodes.some((peer) => waits(peer, group, other)),
    );
  }

  /** Returns whether the node's replica of `held` keeps it from creating one of `lacked`. */
  #isObstacle(node: SimulatedNode, held: GroupChecker, lacked: GroupChecker): boolean {
    if (node.multiRaft?.find(held.group) === undefined) return false;
    const areRelated = this.#descendsFrom(held, lacked) || this.#descendsFrom(lacked, held);
    return node.storeCondition.phase === 'confirming' || (areRelated && !hasState(node, held));
  }

  #parentOf({ origin }: GroupChecker): GroupChecker | undefined {
    return this.#deps.groups.find(({ group }) => group === origin?.parent);
  }

  #descendsFrom(group: GroupChecker, ancestor: GroupChecker): boolean {
    const parent = this.#parentOf(group);
    return parent !== undefined && (parent === ancestor || this.#descendsFrom(parent, ancestor));
  }

  #waitsForParent(child: GroupChecker, node: SimulatedNode): boolean {
    const { group, origin } = child;
    const parent = this.#parentOf(child);
    if (origin === null || parent === undefined || node.multiRaft?.find(group) !== undefined) return false;
    const replica = node.multiRaft?.find(parent.group);
    if (replica === undefined && !hasState(node, parent)) return this.#waitsForParent(parent, node);
    // A retained replica does not run, but has its state.
    const appliedIndex = replica?.appliedIndex ?? node.storage?.stateMachine.flushedIndex(parent.group) ?? 0;
    return appliedIndex < origin.index && (this.#ownCause(parent) ?? this.#causeInOtherGroup(parent)) !== undefined;
  }

  #hasQuorum(group: GroupChecker, among: readonly SimulatedNode[]): boolean {
    const canVote = (id: ReplicaId) => among.some((node) => node.id === nodeOf(id) && this.#runsWithIntactLog(node));
    return this.#deps.copies.activeConfsOf(group).every((conf) => conf.voteResult(canVote) === 'won');
  }

  #runsWithIntactLog(node: SimulatedNode): boolean {
    return node.running && !this.#deps.faultBudget.isLost(node);
  }
}

/** Returns whether a leader with an intact copy has applied an entry of its term, and a quorum follows it. */
function isAvailable({ leader, runningReplicas }: GroupChecker): boolean {
  const replica = leader?.runningReplica;
  if (!replica?.isEstablishedLeader || !replica.damage.isIntact) return false;
  const followers = runningReplicas.filter(({ term, leader }) => term === replica.term && leader === replica.replicaId);
  return replica.latestConf.voteResult((id) => followers.some(({ replicaId }) => replicaId === id)) === 'won';
}

function hasState({ running, storage }: SimulatedNode, { group }: GroupChecker): boolean {
  return running && storage?.stateMachine.keyRange(group) != null;
}

function isOutdated({ group, runningReplicas }: GroupChecker, node: SimulatedNode): boolean {
  const own = node.multiRaft?.find(group);
  if (own === undefined) return false;
  // An uncommitted entry at that index may be from another term.
  const lacksEntry = (other: typeof own, index: number): boolean =>
    index > own.commitIndex && (index > own.lastIndex || own.termAt(index) !== other.termAt(index));
  const ahead = runningReplicas.filter((other) => lacksEntry(other, other.commitIndex));
  // A damaged replica can pass on its entries only by leading, which a learner or a departing voter cannot.
  const able = ahead.filter(
    ({ damage, latestConf, replicaId }) => damage.isIntact || latestConf.voters.includes(replicaId),
  );
  return ahead.length > 0 && able.every((other) => lacksEntry(other, other.inspect().raft.firstIndex - 1));
}
