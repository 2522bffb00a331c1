import { type CandidateNode, type CandidateNodes, colocationPenalty } from './candidate-nodes.js';
import { MoveCandidates } from './move-candidates.js';
import type { TargetPlacement } from './target-placement.js';

/** Receives a possible move. Returns true to stop the search. */
type MoveVisitor = (placement: TargetPlacement, to: CandidateNode) => boolean;

/**
 * The moves from which `balance` (balance.ts) may choose. A replica may move to any healthy node on which its
 * colocation penalty is no higher.
 */
export class ReplicaBalance {
  /** For each node, the shards whose planned replica may be moved off it. */
  readonly #movable = new Map<CandidateNode, MoveCandidates>();
  /** Healthy nodes only. */
  readonly #nodesByZone = new Map<number, CandidateNode[]>();
  readonly #mayCopy: boolean;

  /**
   * @param mayCopy - If false, allows only changes that copy no more data than is already planned: redirecting a
   *   planned new replica, or choosing a different existing replica to move.
   */
  constructor(placements: readonly TargetPlacement[], { healthy }: CandidateNodes, mayCopy: boolean) {
    this.#mayCopy = mayCopy;
    for (const node of healthy) {
      const zone = this.#nodesByZone.get(node.zone);
      if (zone === undefined) this.#nodesByZone.set(node.zone, [node]);
      else zone.push(node);
    }
    const included = mayCopy ? placements : placements.filter((placement) => placement.hasPlannedChange);
    // The shards that are added last are moved first. Leader replicas are added in the first pass, because moving one
    // also requires a leadership transfer.
    for (const leaderPass of [true, false]) {
      for (const placement of included) {
        for (const node of placement.nodes) {
          const belongsToPass = (node.id === placement.shard.leader) === leaderPass;
          if (belongsToPass && !placement.requiredNodes.includes(node)) this.movableOn(node).add(placement);
        }
      }
    }
  }

  movableOn(node: CandidateNode): MoveCandidates {
    const candidates = this.#movable.get(node) ?? new MoveCandidates();
    this.#movable.set(node, candidates);
    return candidates;
  }

  move(placement: TargetPlacement, from: CandidateNode, to: CandidateNode): void {
    placement.replaceNode(from, to);
    this.movableOn(from).remove(placement);
    this.movableOn(to).add(placement);
  }

  canMove(placement: TargetPlacement, from: CandidateNode, to: CandidateNode): boolean {
    return placement.canMove(from, to, this.#mayCopy);
  }

  /**
   * Starts a breadth-first search, in which each destination needs to be visited only once. Returns a function that
   * calls `visit` for each possible replica move off the node `from`. The function stops and returns true as soon as
   * `visit` returns true, which means that a destination was found.
   */
  startSearch(): (from: CandidateNode, visit: MoveVisitor) => boolean {
    const unvisited = [...this.#nodesByZone.values()];
    return (from, visit) => {
      for (const placement of this.movableOn(from)) {
        if (unvisited.length === 0) return false;
        const found =
          !this.#mayCopy && placement.currentNodes.includes(from)
            ? placement.currentNodes.some((to) => this.canMove(placement, from, to) && visit(placement, to))
            : this.#visitZones(unvisited, placement, from, visit);
        if (found) return true;
      }
      return false;
    };
  }

  /**
   * Visits the nodes in `unvisited` (one list per zone) that can receive this replica, and removes them from the list.
   * Returns true as soon as `visit` does.
   */
  #visitZones(
    unvisited: CandidateNode[][],
    placement: TargetPlacement,
    from: CandidateNode,
    visit: MoveVisitor,
  ): boolean {
    const currentPenalty = colocationPenalty(from, placement.nodes, from);
    for (let i = unvisited.length - 1; i >= 0; i--) {
      const zoneNodes = unvisited[i] ?? [];
      // Each replica in a zone adds at least 1 to the penalty of all its nodes, so the whole zone can be skipped.
      if (countInZone(zoneNodes[0]?.zone, placement.nodes, from) > currentPenalty) continue;
      const ineligible: CandidateNode[] = [];
      for (const to of zoneNodes) {
        if (!this.canMove(placement, from, to)) ineligible.push(to);
        else if (visit(placement, to)) return true;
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
