// Balances the nodes by the size of their replicas. The planner uses it in place of balance.ts once a shard is large.
import type { CandidateNode, CandidateNodes } from './candidate-nodes.js';
import type { TargetPlacement } from './target-placement.js';

/**
 * Sizes are estimates that change with each compaction. So a replica is copied only if the two nodes differ by more
 * than `SHARD_MARGIN` times the replica's size, plus `NODE_MARGIN` times an average node's data.
 */
const SHARD_MARGIN = 1.25;
const NODE_MARGIN = 0.1;

/**
 * Moves replicas from fuller nodes to emptier ones, largest shards first, without putting more of them into one zone or
 * machine. Every move reduces the difference between its two nodes, so repeated plans converge.
 *
 * @param shardBytesMin - A smaller shard counts as this size, because it still causes load.
 */
export function balanceBytes(targets: readonly TargetPlacement[], nodes: CandidateNodes, shardBytesMin: number): void {
  const sizeOf = ({ shard }: TargetPlacement): number => Math.max(shard.bytes ?? 0, shardBytesMin);
  const usage = new NodeUsage();
  for (const target of targets) for (const node of target.nodes) usage.add(node, sizeOf(target));
  const averageBytes = nodes.all.reduce((sum, node) => sum + usage.of(node), 0) / nodes.all.length;
  const largestFirst = [...targets].sort((a, b) => sizeOf(b) - sizeOf(a));
  // The first pass allows only moves that copy no more data than is already planned.
  for (const mayCopy of [false, true]) {
    for (const target of largestFirst) {
      const bytes = sizeOf(target);
      const differenceMin = mayCopy ? SHARD_MARGIN * bytes + NODE_MARGIN * averageBytes : bytes;
      // All replicas of a shard are tried in a row, so that they tend to move to one set of nodes (copysets.ts).
      for (const from of usage.fullestFirst(target.nodes)) {
        if (!from.isHealthy || target.requiredNodes.includes(from)) continue;
        const destinations = nodes.healthy.filter(
          (to) => usage.of(from) - usage.of(to) > differenceMin && target.canMove(from, to, mayCopy),
        );
        const to = usage.fullestFirst(destinations).at(-1);
        if (to === undefined) continue;
        target.replaceNode(from, to);
        usage.add(from, -bytes);
        usage.add(to, bytes);
      }
    }
  }
}

/** The planned bytes on each node. */
class NodeUsage {
  readonly #bytes = new Map<CandidateNode, number>();

  of(node: CandidateNode): number {
    return this.#bytes.get(node) ?? 0;
  }

  add(node: CandidateNode, bytes: number): void {
    this.#bytes.set(node, this.of(node) + bytes);
  }

  fullestFirst(nodes: readonly CandidateNode[]): CandidateNode[] {
    return [...nodes].sort((a, b) => this.of(b) - this.of(a) || b.id - a.id);
  }
}
