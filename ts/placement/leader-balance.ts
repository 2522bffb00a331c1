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
  readonly #candidates = new MoveCandidatesByNode();

  constructor(targets: readonly TargetPlacement[]) {
    // The shards that are added last are moved first. Shards whose planned leader already differs from the actual one
    // are the cheapest to move, so they are added in the second pass.
    for (const leaderChanges of [false, true]) {
      for (const target of targets) {
        const { leader, shard } = target;
        if (leader !== null && (leader.id !== shard.leader) === leaderChanges)
          this.#candidates.forNode(leader).add(target);
      }
    }
  }

  countOn(node: CandidateNode): number {
    return node.leaderCount;
  }

  candidatesOn(node: CandidateNode): MoveCandidates {
    return this.#candidates.forNode(node);
  }

  canMove(target: TargetPlacement, _from: CandidateNode, to: CandidateNode): boolean {
    return target.leaderCandidates.includes(to);
  }

  /**
   * Returns a function that calls `visit` for each possible leadership move off the node `from`. The function stops and
   * returns true as soon as `visit` returns true, which means that a destination was found.
   */
  startSearch(): MoveSearch {
    return (from, visit) => {
      for (const target of this.#candidates.forNode(from))
        if (target.leaderCandidates.some((candidate) => visit(target, candidate))) return true;
      return false;
    };
  }

  move(target: TargetPlacement, from: CandidateNode, to: CandidateNode): void {
    target.setLeader(to);
    this.#candidates.forNode(from).remove(target);
    this.#candidates.forNode(to).add(target);
  }
}
