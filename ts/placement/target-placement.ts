import {
  type CandidateNode,
  type CandidateNodes,
  colocationPenalty,
  totalColocationPenalty,
} from './candidate-nodes.js';
import type { PlanShard } from './plan-input.js';

const NO_NODES: readonly CandidateNode[] = [];

/** Moves with a lower number start first. */
const MovePriority = {
  /** Replicas are missing, or are on nodes that are leaving the cluster. */
  Repair: 0,
  /** Replicas are poorly spread or violate a pin. */
  Constraint: 1,
  /** Any other move. */
  Balance: 2,
} as const;

/**
 * The planned nodes and eligible leaders of one shard. The placement planner (plan.ts) refines it step by step.
 *
 * An operator may pin a shard to certain nodes, or set its preferred leader. Otherwise nodes are chosen for a low
 * colocation penalty.
 */
export class TargetPlacement {
  readonly shard: PlanShard;
  /** The nodes that have a replica now and are not leaving the cluster. */
  readonly currentNodes: readonly CandidateNode[];
  /**
   * The nodes that must have a replica: the usable nodes to which the shard is pinned, or else its preferred leader. In
   * a dispute, they are its current nodes, unless all pinned nodes are usable.
   */
  readonly requiredNodes: readonly CandidateNode[];
  /** The target number of replicas. */
  readonly replicaCount: number;
  #nodes: readonly CandidateNode[];
  #eligibleLeaders = NO_NODES;

  constructor(shard: PlanShard, usableNodes: CandidateNodes, replicationFactor: number) {
    this.shard = shard;
    this.currentNodes = usableNodes.find(shard.nodes);
    const requested =
      shard.pinned === null
        ? this.currentNodes.filter(({ id }) => id === shard.preferredLeader)
        : usableNodes.find(shard.pinned);
    const usable = requested.filter((node) => node.isHealthy || this.currentNodes.includes(node));
    const isFullyPinned = usable.length > 0 && usable.length === new Set(shard.pinned).size;
    this.requiredNodes = shard.isDisputed === true && !isFullyPinned ? this.currentNodes : usable;
    const availableCount = usableNodes.healthy.length + this.currentNodes.filter((node) => !node.isHealthy).length;
    // A pin determines the number of replicas, unless one of its nodes is unusable. Then the replication factor
    // applies.
    this.replicaCount = isFullyPinned
      ? this.requiredNodes.length
      : Math.min(availableCount, Math.max(replicationFactor, this.requiredNodes.length, 1));
    const added = this.requiredNodes.filter((node) => !this.currentNodes.includes(node));
    this.#nodes = added.length === 0 ? this.currentNodes : [...this.currentNodes, ...added];
    for (const node of this.#nodes) node.replicaCount += 1;
  }

  /** The planned nodes. This is the same array as `currentNodes` until the plan changes the shard. */
  get nodes(): readonly CandidateNode[] {
    return this.#nodes;
  }

  /** Whether a step of the planner has changed `nodes`. Unlike `needsMove`, it stays true if the change is undone. */
  get hasPlannedChange(): boolean {
    return this.#nodes !== this.currentNodes;
  }

  /** The nodes that may become leader: they have a replica now, keep it, and are able to lead. */
  get eligibleLeaders(): readonly CandidateNode[] {
    return this.#eligibleLeaders;
  }

  /**
   * Returns whether the node has a diverged replica. The plan never keeps a diverged replica in place of another
   * replica.
   */
  #isDivergedOn({ id }: CandidateNode): boolean {
    return this.shard.diverged?.includes(id) === true;
  }

  /** Chooses `replicaCount` nodes that are spread as widely as possible, with as few new nodes as possible. */
  chooseNodes(usableNodes: CandidateNodes): void {
    while (this.#nodes.length > this.replicaCount) this.replaceNode(this.#removalCandidates()[0], undefined);
    while (this.#nodes.length < this.replicaCount) this.replaceNode(undefined, usableNodes.bestAddition(this.#nodes));
    while (totalColocationPenalty(this.#nodes) > usableNodes.minColocationPenalty(this.replicaCount)) {
      if (!this.improveSpread(usableNodes)) return;
    }
  }

  /** Replaces the node whose replacement lowers the colocation penalty most. Returns false if none lowers it. */
  improveSpread(usableNodes: CandidateNodes): boolean {
    const candidates = usableNodes.healthy.filter((node) => !this.#isDivergedOn(node));
    let bestGain = 0;
    let best: readonly [from: CandidateNode, to: CandidateNode] | null = null;
    for (const from of this.#removalCandidates()) {
      const others = this.#nodes.filter((node) => node !== from);
      const to = usableNodes.bestAddition(others, candidates);
      const gain = to === undefined ? 0 : colocationPenalty(from, others) - colocationPenalty(to, others);
      if (to === undefined || gain <= bestGain) continue;
      bestGain = gain;
      best = [from, to];
    }
    if (best !== null) this.replaceNode(...best);
    return best !== null;
  }

  /**
   * Returns whether the planned replica on `from` can move to `to` without a higher colocation penalty.
   *
   * @param mayCopy - If false, the move must copy no more data than is already planned.
   */
  canMove(from: CandidateNode, to: CandidateNode, mayCopy: boolean): boolean {
    if (this.#isDivergedOn(to)) return false;
    if (!mayCopy && this.currentNodes.includes(from) && !this.currentNodes.includes(to)) return false;
    // The penalty is infinite if `to` has a replica already. The last argument excludes the moving replica itself.
    return colocationPenalty(to, this.#nodes, from) <= colocationPenalty(from, this.#nodes, from);
  }

  /** Moves a planned replica. Without `from` it only adds one, and without `to` it only removes one. */
  replaceNode(from: CandidateNode | undefined, to: CandidateNode | undefined): void {
    const updated = this.#nodes.filter((node) => node !== from);
    if (to !== undefined) updated.push(to);
    this.#nodes = updated;
    if (from !== undefined) from.replicaCount -= 1;
    if (to !== undefined) to.replicaCount += 1;
  }

  /**
   * Returns the nodes that are not required, in order of preference for removal: diverged replicas, then by highest
   * colocation penalty, then unhealthy nodes, then non-leaders, then by highest replica count.
   */
  #removalCandidates(): readonly CandidateNode[] {
    const nodes = this.#nodes;
    const leaderRank = (node: CandidateNode): number => Number(node.id === this.shard.leader);
    return nodes
      .filter((node) => !this.requiredNodes.includes(node))
      .sort(
        (a, b) =>
          Number(this.#isDivergedOn(b)) - Number(this.#isDivergedOn(a)) ||
          // The last argument excludes the node itself from its penalty.
          colocationPenalty(b, nodes, b) - colocationPenalty(a, nodes, a) ||
          Number(a.isHealthy) - Number(b.isHealthy) ||
          leaderRank(a) - leaderRank(b) ||
          b.replicaCount - a.replicaCount,
      );
  }

  /**
   * Determines `eligibleLeaders`. If the operator's preferred leader can lead, it is the only eligible node. Otherwise
   * the same holds for the leader that was assigned by load. An unhealthy leader is left alone, because it transfers
   * its leadership itself if it has to.
   */
  findEligibleLeaders(usableNodes: CandidateNodes): void {
    const { diverged = [] } = this.shard;
    const kept =
      !this.hasPlannedChange && diverged.length === 0
        ? this.currentNodes
        : this.currentNodes.filter((node) => this.#nodes.includes(node) && !diverged.includes(node.id));
    const canLead = (node: CandidateNode): boolean =>
      node.canLead && !usableNodes.isSlowLeader(node.id, this.shard.nodes);
    const able = kept.filter(canLead);
    const chosen =
      able.find(({ id }) => id === this.shard.preferredLeader) ??
      able.find(({ id }) => id === this.shard.leaderByLoad) ??
      kept.find(({ id, isHealthy }) => id === this.shard.leader && (!isHealthy || able.length === 0));
    if (chosen !== undefined) this.#eligibleLeaders = [chosen];
    else this.#eligibleLeaders = able.length > 0 ? able : kept.filter((node) => node.isHealthy);
  }

  /** Whether the planned nodes differ from the current ones. False if the plan found no node for the shard. */
  get needsMove(): boolean {
    const { nodes } = this.shard;
    if (!this.hasPlannedChange && this.currentNodes.length === nodes.length) return false;
    const isTarget = (id: number): boolean => this.#nodes.some((node) => node.id === id);
    return this.#nodes.length > 0 && !(nodes.every(isTarget) && this.#nodes.every(({ id }) => nodes.includes(id)));
  }

  /** One of `MovePriority`. */
  get movePriority(): number {
    if (this.currentNodes.length < Math.max(this.replicaCount, new Set(this.shard.nodes).size))
      return MovePriority.Repair;
    const improvesSpread = totalColocationPenalty(this.currentNodes) > totalColocationPenalty(this.#nodes);
    const violatesPin = !this.requiredNodes.every((node) => this.currentNodes.includes(node));
    return improvesSpread || violatesPin ? MovePriority.Constraint : MovePriority.Balance;
  }
}
