import type { BalancedResource, MoveSearch } from './balance.js';
import type { CandidateNode } from './candidate-nodes.js';
import { type MoveCandidates, MoveCandidatesByNode } from './move-candidates.js';
import type { TargetPlacement } from './target-placement.js';

/**
 * Leaderships as a resource for `balance` (balance.ts), which evens out the count on each node. A `TargetPlacement` is
 * the planned nodes and leader of one shard. Its leadership may move to any of its `eligibleLeaders`.
 */
export class LeaderBalance implements BalancedResource {
  /** For each node, the shards that it is planned to lead. */
  readonly #movable = new MoveCandidatesByNode();

  constructor(placements: readonly TargetPlacement[]) {
    // The shards that are added last are moved first. Shards whose planned leader already differs from the actual one
    // are the cheapest to move, so they are added in the second pass.
    for (const leaderChanges of [false, true]) {
      for (const placement of placements) {
        const { leader, shard } = placement;
        if (leader !== null && (leader.id !== shard.leader) === leaderChanges)
          this.#movable.forNode(leader).add(placement);
      }
    }
  }

  countOn(node: CandidateNode): number {
    return node.leaderCount;
  }

  movableOn(node: CandidateNode): MoveCandidates {
    return this.#movable.forNode(node);
  }

  canMove(placement: TargetPlacement, _from: CandidateNode, to: CandidateNode): boolean {
    return placement.eligibleLeaders.includes(to);
  }

  /**
   * Returns a function that calls `visit` for each possible leadership move off the node `from`. The function stops and
   * returns true as soon as `visit` returns true, which means that a destination was found.
   */
  startSearch(): MoveSearch {
    return (from, visit) => {
      for (const placement of this.#movable.forNode(from))
        if (placement.eligibleLeaders.some((to) => visit(placement, to))) return true;
      return false;
    };
  }

  move(placement: TargetPlacement, from: CandidateNode, to: CandidateNode): void {
    placement.setLeader(to);
    this.#movable.forNode(from).remove(placement);
    this.#movable.forNode(to).add(placement);
  }
}
