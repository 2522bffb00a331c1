import type { BalancedResource, MoveSearch, MoveVisitor } from './balance.js';
import { type CandidateNode, type CandidateNodes, colocationPenalty } from './candidate-nodes.js';
import { type MoveCandidates, MoveCandidatesByNode } from './move-candidates.js';
import type { TargetPlacement } from './target-placement.js';

/**
 * Replicas as a resource for `balance` (balance.ts). A replica may move to any healthy node on which its colocation
 * penalty, the cost of sharing a machine or zone with the shard's other replicas, is no higher.
 */
export class ReplicaBalance implements BalancedResource {
  readonly #candidates = new MoveCandidatesByNode();
  /** Healthy nodes only. */
  readonly #nodesByZone = new Map<number, CandidateNode[]>();
  readonly #noExtraCopies: boolean;

  /**
   * @param noExtraCopies - Allows only changes that copy no more data than is already planned: redirecting a planned
   *   new replica, or choosing a different existing replica to move.
   */
  constructor(targets: readonly TargetPlacement[], { healthy }: CandidateNodes, noExtraCopies: boolean) {
    this.#noExtraCopies = noExtraCopies;
    for (const node of healthy) {
      const zone = this.#nodesByZone.get(node.zone);
      if (zone === undefined) this.#nodesByZone.set(node.zone, [node]);
      else zone.push(node);
    }
    const movable = noExtraCopies ? targets.filter((target) => target.nodes !== target.currentNodes) : targets;
    // The shards that are added last are moved first. Leader replicas are added in the first pass, because moving one
    // also requires a leadership transfer.
    for (const leaderPass of [true, false]) {
      for (const target of movable) {
        for (const node of target.nodes) {
          const belongsToPass = (node.id === target.shard.leader) === leaderPass;
          if (belongsToPass && !target.pinned.includes(node)) this.#candidates.forNode(node).add(target);
        }
      }
    }
  }

  countOn(node: CandidateNode): number {
    return node.replicaCount;
  }

  candidatesOn(node: CandidateNode): MoveCandidates {
    return this.#candidates.forNode(node);
  }

  move(target: TargetPlacement, from: CandidateNode, to: CandidateNode): void {
    target.replaceNode(from, to);
    this.#candidates.forNode(from).remove(target);
    this.#candidates.forNode(to).add(target);
  }

  canMove(target: TargetPlacement, from: CandidateNode, to: CandidateNode): boolean {
    if (this.#noExtraCopies && target.currentNodes.includes(from) && !target.currentNodes.includes(to)) return false;
    return colocationPenalty(to, target.nodes, from) <= colocationPenalty(from, target.nodes, from);
  }

  startSearch(): MoveSearch {
    const unvisited = [...this.#nodesByZone.values()];
    return (from, visit) => {
      for (const target of this.#candidates.forNode(from)) {
        if (unvisited.length === 0) return false;
        const found =
          this.#noExtraCopies && target.currentNodes.includes(from)
            ? target.currentNodes.some((to) => this.canMove(target, from, to) && visit(target, to))
            : this.#visitZones(unvisited, target, from, visit);
        if (found) return true;
      }
      return false;
    };
  }

  /**
   * Visits the nodes in `unvisited` that can receive this replica, and removes them from that list. A zone that has too
   * many replicas of the shard is skipped as a whole. With as many zones as replicas, that skips all zones but one.
   */
  #visitZones(unvisited: CandidateNode[][], target: TargetPlacement, from: CandidateNode, visit: MoveVisitor): boolean {
    const currentPenalty = colocationPenalty(from, target.nodes, from);
    for (let i = unvisited.length - 1; i >= 0; i--) {
      const zoneNodes = unvisited[i] ?? [];
      if (countInZone(zoneNodes[0]?.zone, target.nodes, from) > currentPenalty) continue;
      const ineligible: CandidateNode[] = [];
      for (const to of zoneNodes) {
        if (!this.canMove(target, from, to)) ineligible.push(to);
        else if (visit(target, to)) return true;
      }
      if (ineligible.length > 0) unvisited[i] = ineligible;
      else unvisited.splice(i, 1);
    }
    return false;
  }
}

function countInZone(zone: number | undefined, nodes: readonly CandidateNode[], excluded: CandidateNode): number {
  let count = 0;
  for (const node of nodes) if (node.zone === zone && node !== excluded) count += 1;
  return count;
}
