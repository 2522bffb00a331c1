// Generators of small random clusters for the placement planner, and a brute-force oracle for the optimal plan. The
// planner decides which nodes hold each shard's replicas, and which of them leads.

import type { Plan } from '../../../ts/placement/plan.js';
import type { PlanNode, PlanShard } from '../../../ts/placement/plan-input.js';
import { fc } from '../../support/fast-check.js';

export interface Layout {
  readonly nodes: readonly PlanNode[];
  readonly shards: readonly PlanShard[];
  /** The replication factor. */
  readonly replicas: number;
}

export interface LayoutFeatures {
  /** Whether nodes have machine and zone labels. */
  readonly labels?: boolean;
  /** Whether some nodes may be unhealthy or leaving the cluster. */
  readonly faults?: boolean;
  /** Whether some shards are pinned: an operator has chosen their nodes. */
  readonly pins?: boolean;
  readonly nodesMax?: number;
  readonly shardsMax?: number;
}

/**
 * Generates clusters with randomly placed shards. With `faults`, a shard can also be on a node that is not in the
 * cluster.
 */
export function layouts({ labels, faults, pins, nodesMax = 5, shardsMax = 5 }: LayoutFeatures): fc.Arbitrary<Layout> {
  // Label 0 means that the label is not set.
  const label = fc.nat(labels ? 3 : 0);
  const node = fc.record({
    machine: label,
    zone: label,
    fault: faults ? fc.constantFrom('none', 'none', 'none', 'unhealthy', 'leaving') : fc.constant('none'),
  });
  // With `faults`, an index may lie beyond the last node, and then names a node that is not in the cluster.
  const nodeIndexes = fc.uniqueArray(fc.nat(faults ? nodesMax : nodesMax - 1), { maxLength: 4 });
  const shard = fc.record({
    nodeIndexes,
    // A position among the shard's nodes. If it is out of range, the shard has no leader.
    leader: fc.nat(4),
    // With `freq: 2`, half of the shards are not pinned.
    pinned: pins ? fc.option(nodeIndexes, { freq: 2 }) : fc.constant(null),
  });
  return fc
    .record({
      nodes: fc.array(node, { minLength: faults ? 0 : 1, maxLength: nodesMax }),
      // The zone label of each machine, indexed by the machine's label.
      zones: fc.array(label, { minLength: 4, maxLength: 4 }),
      shards: fc.array(shard, { maxLength: shardsMax }),
      replicas: fc.integer({ min: 1, max: 4 }),
    })
    .map(({ nodes, zones, shards, replicas }) => {
      const idOf = (nodeIndex: number): number => (faults ? nodeIndex : nodeIndex % nodes.length) + 1;
      return {
        nodes: nodes.map(({ machine, zone, fault }, i) => ({
          id: i + 1,
          machine: machine === 0 ? '' : `m${machine}`,
          zone: labelName('z', machine === 0 ? zone : (zones[machine] ?? 0)), // All nodes of a machine share a zone.
          remainsInCluster: fault !== 'leaving',
          isHealthy: fault === 'none',
        })),
        shards: shards.map((spec, i) => {
          const nodeIds = [...new Set(spec.nodeIndexes.map(idOf))];
          return {
            group: i + 1,
            nodes: nodeIds,
            leader: nodeIds[spec.leader],
            pinned: spec.pinned?.map(idOf) ?? null,
          };
        }),
        replicas,
      };
    });
}

const labelName = (prefix: string, number: number): string => (number === 0 ? '' : `${prefix}${number}`);

/**
 * Returns the layout after the plan has been executed. If the plan removes a shard's leader and names no new one, the
 * shard has no leader.
 */
export function applyPlan({ nodes, shards, replicas }: Layout, plan: Plan): Layout {
  const after = shards.map((shard) => {
    const nodeIds = plan.placements.get(shard.group) ?? shard.nodes;
    const leader = plan.leaders.get(shard.group) ?? shard.leader;
    return { ...shard, nodes: nodeIds, leader: nodeIds.find((id) => id === leader) };
  });
  return { nodes, shards: after, replicas };
}

/** Makes the first node of each leaderless shard its leader. */
export function withLeaders({ nodes, shards, replicas }: Layout): Layout {
  const shardsWithLeaders = shards.map((shard) => ({ ...shard, leader: shard.leader ?? shard.nodes[0] }));
  return { nodes, shards: shardsWithLeaders, replicas };
}

/** Pairs each shard of `before` with the same shard of `after`. */
export function pairShards(
  before: Layout,
  after: Layout,
): { readonly oldShard: PlanShard; readonly newShard: PlanShard }[] {
  return before.shards.flatMap((oldShard) =>
    after.shards.filter(({ group }) => group === oldShard.group).map((newShard) => ({ oldShard, newShard })),
  );
}

/** Returns the id of the receiving node for each replica that must be copied. */
export function copyTargets(before: Layout, after: Layout): number[] {
  return pairShards(before, after).flatMap(({ oldShard, newShard }) =>
    newShard.nodes.filter((id) => !oldShard.nodes.includes(id)),
  );
}

export function subsets<T>(items: readonly T[], size: number): T[][] {
  if (size === 0) return [[]];
  return items.flatMap((item, i) => subsets(items.slice(i + 1), size - 1).map((rest) => [item, ...rest]));
}

/** A node without a machine label counts as its own machine, and a machine without a zone label as its own zone. */
const machineOf = (node: PlanNode): string => node.machine || `node ${node.id}`;
const zoneOf = (node: PlanNode): string => node.zone || machineOf(node);

/** Counts the distinct machines and zones of the nodes. */
export function countFailureDomains(nodes: readonly PlanNode[]): { readonly machines: number; readonly zones: number } {
  return { machines: new Set(nodes.map(machineOf)).size, zones: new Set(nodes.map(zoneOf)).size };
}

/**
 * Scores the pairs of nodes that would fail together. One pair on the same machine outweighs any number of pairs in the
 * same zone.
 */
export function colocationPenalty(nodes: readonly PlanNode[]): number {
  const pairs = subsets(nodes, 2);
  const pairsSharing = (label: (node: PlanNode) => string): number =>
    pairs.filter(([a, b]) => a !== undefined && b !== undefined && label(a) === label(b)).length;
  return 1_000 * pairsSharing(machineOf) + pairsSharing(zoneOf);
}

export interface Optimum {
  /**
   * The sum of the squared per-node counts, where a node's count is the number of shards assigned to it. Lower is more
   * balanced.
   */
  readonly sumOfSquares: number;
  /** The fewest moves (changes from the current assignment) that reach this balance. */
  readonly moves: number;
}

export const sumOfSquares = (counts: readonly number[]): number => counts.reduce((sum, count) => sum + count ** 2, 0);

/**
 * Finds the most balanced per-node counts by exhaustive search, and the fewest moves that reach them.
 *
 * @param choices - For each shard, the node sets that it may be assigned to, each with its cost in moves.
 */
export function findOptimum(nodes: readonly number[], choices: readonly (readonly Choice[])[]): Optimum {
  // Adds one shard at a time. A key is the per-node counts so far, joined by commas.
  let fewestMovesByCounts = new Map([[nodes.map(() => 0).join(), 0]]);
  for (const shardChoices of choices) {
    const next = new Map<string, number>();
    for (const [key, moves] of fewestMovesByCounts) {
      const counts = key.split(',').map(Number);
      for (const { ids, cost } of shardChoices) {
        const nextKey = counts.map((count, i) => count + Number(ids.includes(nodes[i] ?? 0))).join();
        next.set(nextKey, Math.min(next.get(nextKey) ?? Number.POSITIVE_INFINITY, moves + cost));
      }
    }
    fewestMovesByCounts = next;
  }
  const outcomes = [...fewestMovesByCounts].map(([key, moves]) => ({
    sumOfSquares: sumOfSquares(key.split(',').map(Number)),
    moves,
  }));
  // The lowest sum of squares wins, and fewer moves break a tie.
  return outcomes.reduce((a, b) => ((b.sumOfSquares - a.sumOfSquares || b.moves - a.moves) < 0 ? b : a));
}

/** One possible assignment of a shard: a set of node ids, and the number of moves needed to reach it. */
export interface Choice {
  readonly ids: readonly number[];
  readonly cost: number;
}
