// The liveness invariant for shards: once the faults have ended, a group becomes available if it has one intact copy,
// and a quorum of its nodes runs with intact logs. `UnavailabilityCause` lists all exceptions.
import { confStateOf } from '../../ts/proto/group-conf.js';
import { nodeOf } from '../../ts/proto/replica-ids.js';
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
   * The quorum needs a node with a damaged store, and another group of that node has one of the causes above. A store is
   * only replaced as a whole, and until then its node may neither apply a split nor take further entries.
   */
  | 'rebuild-waits-for-other-group'
  /** The quorum needs a node that has yet to learn of the split from the parent shard, which has one of the first causes. */
  | 'split-waits-for-parent';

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
      .map((group) => ({ group: group.group, cause: this.#ownCause(group) ?? this.#causeInOtherGroup(group) }));
  }

  #ownCause(group: GroupChecker): UnavailabilityCause | undefined {
    const { faultBudget, copies } = this.#deps;
    if (faultBudget.isShardLost(group.group)) return 'quorum-destroyed';
    if (!this.#hasQuorum(group, this.#deps.nodes)) return 'no-quorum-of-intact-logs';
    const holders = copies.intactHoldersOf(group).filter((node) => this.#hasIntactLog(group, node));
    if (holders.length === 0) return 'no-intact-copy-running';
    return holders.every((node) => isOutdated(group, node)) ? 'intact-copy-outdated' : undefined;
  }

  #causeInOtherGroup(group: GroupChecker): UnavailabilityCause | undefined {
    const { nodes, groups } = this.#deps;
    const cannotRebuild = ({ storeCondition, tracker }: SimulatedNode): boolean =>
      storeCondition.phase === 'confirming' &&
      groups.some((other) => tracker.find(other.group) !== undefined && this.#ownCause(other) !== undefined);
    const others = nodes.filter((node) => !cannotRebuild(node));
    if (!this.#hasQuorum(group, others)) return 'rebuild-waits-for-other-group';
    const informed = others.filter((node) => !this.#waitsForParent(group, node));
    return this.#hasQuorum(group, informed) ? undefined : 'split-waits-for-parent';
  }

  #waitsForParent({ group, origin }: GroupChecker, node: SimulatedNode): boolean {
    const parent = this.#deps.groups.find((other) => other.group === origin?.parent);
    if (origin === null || parent === undefined || node.multiRaft?.find(group) !== undefined) return false;
    const replica = node.multiRaft?.find(parent.group);
    if (replica === undefined) return this.#waitsForParent(parent, node);
    return (
      replica.appliedIndex < origin.index && (this.#ownCause(parent) ?? this.#causeInOtherGroup(parent)) !== undefined
    );
  }

  /** Requires a quorum both in the committed configuration, and in the last one of the most up-to-date running log. */
  #hasQuorum(group: GroupChecker, among: readonly SimulatedNode[]): boolean {
    const committed = this.#deps.copies.confOf(group);
    const [latest] = group.runningReplicas.toSorted(
      (a, b) => (b.termAt(b.lastIndex) ?? 0) - (a.termAt(a.lastIndex) ?? 0) || b.lastIndex - a.lastIndex,
    );
    const canVote = (id: ReplicaId) => among.some((node) => node.id === nodeOf(id) && this.#hasIntactLog(group, node));
    const confs = [committed && new RaftConfiguration(confStateOf(committed)), latest?.latestConf];
    return confs.every((conf) => conf === undefined || conf.voteResult(canVote) === 'won');
  }

  /** Log repair restores only the meta group. The node's shard replicas stay lost until each shard replaces them. */
  #hasIntactLog({ group }: GroupChecker, node: SimulatedNode): boolean {
    const { faultBudget } = this.#deps;
    if (!node.running || faultBudget.isLost(node)) return false;
    return !faultBudget.wasEverLost(node) || node.multiRaft?.find(group) !== undefined;
  }
}

/** Returns whether a leader with an intact copy has applied an entry of its term, and a quorum follows it. */
function isAvailable({ leader, runningReplicas }: GroupChecker): boolean {
  const replica = leader?.runningReplica;
  if (!replica?.isEstablishedLeader || !replica.damage.isIntact) return false;
  const followers = runningReplicas.filter(({ term, leader }) => term === replica.term && leader === replica.replicaId);
  return replica.latestConf.voteResult((id) => followers.some(({ replicaId }) => replicaId === id)) === 'won';
}

function isOutdated({ group, runningReplicas }: GroupChecker, node: SimulatedNode): boolean {
  const own = node.multiRaft?.find(group);
  if (own === undefined) return false;
  const ahead = runningReplicas.filter(({ commitIndex }) => commitIndex > own.lastIndex);
  return ahead.length > 0 && ahead.every((other) => other.inspect().raft.firstIndex > own.lastIndex + 1);
}
