// Generators of small random clusters for the placement planner, and a brute-force oracle for the optimal plan.

import type { Plan } from '../../ts/cluster/plan.js';
import type { PlanNode, PlanShard } from '../../ts/cluster/plan-input.js';
import { fc } from '../support/fast-check.js';

export interface Layout {
  readonly nodes: readonly PlanNode[];
  readonly shards: readonly PlanShard[];
  readonly replicas: number;
}

export interface Kinds {
  readonly labels?: boolean;
  /** Whether some nodes may be unhealthy or leaving the cluster. */
  readonly troubles?: boolean;
  readonly pins?: boolean;
  readonly nodesMax?: number;
  readonly shardsMax?: number;
}

/**
 * Generates clusters with randomly placed shards. With `faults`, a shard can also be on a node that is not in the
 * cluster.
 */
export function layouts({ labels, troubles, pins, nodesMax = 5, shardsMax = 5 }: Kinds): fc.Arbitrary<Layout> {
  const label = fc.nat(labels ? 3 : 0);
  const node = fc.record({
    machine: label,
    zone: label,
    trouble: troubles ? fc.constantFrom('none', 'none', 'none', 'unhealthy', 'leaving') : fc.constant('none'),
  });
  const places = fc.uniqueArray(fc.nat(troubles ? nodesMax : nodesMax - 1), { maxLength: 4 });
  const shard = fc.record({
    places,
    leader: fc.nat(4),
    pinned: pins ? fc.option(places, { freq: 2 }) : fc.constant(null),
  });
  return fc
    .record({
      nodes: fc.array(node, { minLength: troubles ? 0 : 1, maxLength: nodesMax }),
      zones: fc.array(label, { minLength: 4, maxLength: 4 }),
      shards: fc.array(shard, { maxLength: shardsMax }),
      replicas: fc.integer({ min: 1, max: 4 }),
    })
    .map(({ nodes, zones, shards, replicas }) => {
      const idOf = (place: number): number => (troubles ? place : place % nodes.length) + 1;
      return {
        nodes: nodes.map(({ machine, zone, trouble }, i) => ({
          id: i + 1,
          machine: machine === 0 ? '' : `m${machine}`,
          zone: named('z', machine === 0 ? zone : (zones[machine] ?? 0)), // All nodes of a machine share a zone.
          remainsInCluster: trouble !== 'leaving',
          isHealthy: trouble === 'none',
        })),
        shards: shards.map((each, i) => {
          const at = [...new Set(each.places.map(idOf))];
          return { group: i + 1, nodes: at, leader: at[each.leader] ?? 0, pinned: each.pinned?.map(idOf) ?? null };
        }),
        replicas,
      };
    });
}

const named = (prefix: string, number: number): string => (number === 0 ? '' : `${prefix}${number}`);

/**
 * Returns the layout after the plan has been executed. A shard whose leader was removed without a transfer has no
 * leader.
 */
export function carriedOut({ nodes, shards, replicas }: Layout, plan: Plan): Layout {
  const after = shards.map((shard) => {
    const holders = plan.placements.get(shard.group) ?? shard.nodes;
    const leader = plan.leaders.get(shard.group) ?? shard.leader;
    return { ...shard, nodes: holders, leader: holders.includes(leader) ? leader : 0 };
  });
  return { nodes, shards: after, replicas };
}

/** Makes the first node of each leaderless shard its leader. */
export function elected({ nodes, shards, replicas }: Layout): Layout {
  const led = shards.map((shard) => ({ ...shard, leader: shard.leader || (shard.nodes[0] ?? 0) }));
  return { nodes, shards: led, replicas };
}

/** Pairs each shard of `before` with the same shard of `after`. */
export function changes(before: Layout, after: Layout): { readonly was: PlanShard; readonly is: PlanShard }[] {
  return before.shards.flatMap((was) =>
    after.shards.filter(({ group }) => group === was.group).map((is) => ({ was, is })),
  );
}

/** Returns the id of the receiving node for each replica that must be copied. */
export function copies(before: Layout, after: Layout): number[] {
  return changes(before, after).flatMap(({ was, is }) => is.nodes.filter((id) => !was.nodes.includes(id)));
}

export function subsets<T>(items: readonly T[], size: number): T[][] {
  if (size === 0) return [[]];
  return items.flatMap((item, i) => subsets(items.slice(i + 1), size - 1).map((rest) => [item, ...rest]));
}

/** A node without a machine label counts as its own machine, and a machine without a zone label as its own zone. */
const machineOf = (node: PlanNode): string => node.machine || `node ${node.id}`;
const zoneOf = (node: PlanNode): string => node.zone || machineOf(node);

/** Counts the distinct machines and zones of the nodes. */
export function reach(nodes: readonly PlanNode[]): { readonly machines: number; readonly zones: number } {
  return { machines: new Set(nodes.map(machineOf)).size, zones: new Set(nodes.map(zoneOf)).size };
}

/**
 * Scores the pairs of nodes that would fail together. One pair on the same machine outweighs any number of pairs in the
 * same zone.
 */
export function closePairs(nodes: readonly PlanNode[]): number {
  const pairs = subsets(nodes, 2);
  const alike = (label: (node: PlanNode) => string): number =>
    pairs.filter(([a, b]) => a !== undefined && b !== undefined && label(a) === label(b)).length;
  return 1_000 * alike(machineOf) + alike(zoneOf);
}

export interface Best {
  /** The sum of the squared per-node counts. Lower is more balanced. */
  readonly squares: number;
  /** The fewest moves that reach this balance. */
  readonly moves: number;
}

export const squares = (counts: readonly number[]): number => counts.reduce((sum, count) => sum + count ** 2, 0);

/**
 * Finds the most balanced per-node counts by exhaustive search, and the fewest moves that reach them.
 *
 * @param choices - For each shard, the node sets that it may be assigned to, each with its cost in moves.
 */
export function mostEven(nodes: readonly number[], choices: readonly (readonly Choice[])[]): Best {
  let reachable = new Map([[nodes.map(() => 0).join(), 0]]);
  for (const sets of choices) {
    const next = new Map<string, number>();
    for (const [key, moves] of reachable) {
      const counts = key.split(',').map(Number);
      for (const { ids, cost } of sets) {
        const after = counts.map((count, i) => count + Number(ids.includes(nodes[i] ?? 0))).join();
        next.set(after, Math.min(next.get(after) ?? Number.POSITIVE_INFINITY, moves + cost));
      }
    }
    reachable = next;
  }
  const all = [...reachable].map(([key, moves]) => ({ squares: squares(key.split(',').map(Number)), moves }));
  return all.reduce((a, b) => ((b.squares - a.squares || b.moves - a.moves) < 0 ? b : a));
}

export interface Choice {
  readonly ids: readonly number[];
  readonly cost: number;
}
