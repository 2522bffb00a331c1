// The balancing algorithm of the placement planner (plan.ts). It evens out how many replicas each node has.
import type { CandidateNode, CandidateNodes } from './candidate-nodes.js';
import type { ReplicaBalance } from './replica-balance.js';
import type { TargetPlacement } from './target-placement.js';

/** One move in a chain of moves. */
interface Hop {
  readonly placement: TargetPlacement;
  readonly from: CandidateNode;
  readonly to: CandidateNode;
}

/**
 * The hop by which the search reached each node, by node index. Undefined if the node is unvisited, and null if it is
 * the start of the search or is excluded from it.
 */
type HopsByNode = (Hop | null | undefined)[];

// Balancing uses chains of moves (augmenting paths), in which each node gives one replica to the next.
// Claim:   the counts become as even as possible, given that replicas must stay spread over machines and zones, and on
//          the nodes to which an operator has pinned them.
// Why:     any valid node set of a shard can be turned into any other by replacing one node at a time, with every
//          intermediate set also valid. The count vectors therefore form an M-convex set (Murota, Discrete Convex
//          Analysis, 2003). In such a set, a layout is optimal if no chain leads from a node to one whose count is
//          lower by at least two.
// Assumes: each chain is a shortest one. A longer chain could contain two moves of one shard that are invalid together.
//          Reusing a chain is safe, because it makes no other chain shorter.
// Tested:  test/unit/placement/plan.test.ts, against all layouts of small clusters.
/** Balances the replicas over the healthy nodes with few moves. */
export function balance({ all: allNodes, healthy }: CandidateNodes, replicas: ReplicaBalance): void {
  const subsets = [healthy];
  for (let subset = subsets.pop(); subset !== undefined; subset = subsets.pop()) {
    const overloaded = balanceSubset(subset, replicas, allNodes.length);
    if (overloaded.size === 0) continue;
    const isOverloaded = (node: CandidateNode): boolean => overloaded.has(node);
    subsets.push(
      subset.filter(isOverloaded),
      subset.filter((node) => !isOverloaded(node)),
    );
  }
}

/**
 * Balances `subset` toward its mean. Returns the overloaded nodes that cannot move anything to the rest of the subset.
 * The caller then balances those nodes and the rest separately.
 */
function balanceSubset(
  subset: readonly CandidateNode[],
  replicas: ReplicaBalance,
  nodeCount: number,
): ReadonlySet<CandidateNode> {
  let sum = 0;
  for (const node of subset) sum += node.replicaCount;
  const mean = Math.floor(sum / subset.length);
  const overloaded = fillToLevel(subset, mean, replicas, nodeCount);
  return overloaded.size > 0 ? overloaded : fillToLevel(subset, mean + 1, replicas, nodeCount);
}

/**
 * Moves replicas from nodes above `level` to nodes below it, until no node is below or no move is possible. The first
 * pass takes only from nodes above `level + 1`. The second pass, if a deficit remains, also takes from nodes that are
 * at exactly `level + 1`.
 *
 * @returns An empty set if no node remains below `level`. Otherwise the nodes whose surplus cannot be moved, together
 *   with all nodes that a chain from them can reach. The returned nodes are at or above `level`, and all others are at
 *   or below it.
 */
function fillToLevel(
  subset: readonly CandidateNode[],
  level: number,
  replicas: ReplicaBalance,
  nodeCount: number,
): ReadonlySet<CandidateNode> {
  let deficit = 0;
  const hops: HopsByNode = new Array(nodeCount).fill(null);
  for (const node of subset) {
    deficit += Math.max(0, level - node.replicaCount);
    hops[node.index] = undefined;
  }
  const stuck = new Set<CandidateNode>();
  for (const threshold of [level + 1, level]) {
    for (const node of subset) {
      while (deficit > 0 && node.replicaCount > threshold && !stuck.has(node)) {
        const reached = findReachable(node, level, replicas, hops);
        const last = reached.at(-1) ?? node;
        const moveCount = Math.min(deficit, node.replicaCount - threshold, level - last.replicaCount);
        if (moveCount > 0) deficit -= moveAlongChain(chainTo(last, hops), moveCount, replicas);
        // If replicas were moved, later searches may visit the reached nodes again. If not, those nodes are a dead end,
        // and are excluded.
        for (const reachedNode of reached) {
          hops[reachedNode.index] = moveCount > 0 ? undefined : null;
          if (moveCount <= 0) stuck.add(reachedNode);
        }
      }
    }
  }
  return deficit > 0 ? stuck : new Set();
}

/**
 * Returns the nodes that a chain of moves can reach from `start`, in breadth-first order. Stops at the first node below
 * `level`.
 */
function findReachable(
  start: CandidateNode,
  level: number,
  replicas: ReplicaBalance,
  hops: HopsByNode,
): readonly CandidateNode[] {
  const reached = [start];
  const searchFrom = replicas.startSearch();
  hops[start.index] = null;
  for (const from of reached) {
    const found = searchFrom(from, (placement, to) => {
      if (hops[to.index] !== undefined) return false;
      hops[to.index] = { placement, from, to };
      reached.push(to);
      return to.replicaCount < level;
    });
    if (found) break;
  }
  return reached;
}

/** Returns the hops that led the search to `last`, in reverse order. */
function chainTo(last: CandidateNode, hops: HopsByNode): Hop[] {
  const chain: Hop[] = [];
  for (let hop = hops[last.index]; hop; hop = hops[hop.from.index]) chain.push(hop);
  return chain;
}

/** Applies the chain up to `moveCount` times, while every hop has a shard to move. Returns the number of times. */
function moveAlongChain(initialChain: readonly Hop[], moveCount: number, replicas: ReplicaBalance): number {
  let chain = initialChain;
  for (let moved = 1; ; moved++) {
    for (const { placement, from, to } of chain) replicas.move(placement, from, to);
    if (moved === moveCount) return moved;
    const next = chain.flatMap(({ from, to }) => {
      const placement = replicas.movableOn(from).find((movable) => replicas.canMove(movable, from, to));
      return placement === undefined ? [] : [{ placement, from, to }];
    });
    if (next.length < chain.length) return moved;
    chain = next;
  }
}
