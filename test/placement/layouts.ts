// Small random clusters for the planner, and the best plan for them, found by trying everything.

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
  /** Some nodes are unfit, some leave. */
  readonly troubles?: boolean;
  readonly pins?: boolean;
  readonly nodesMax?: number;
  readonly shardsMax?: number;
}

/** Shards stand anywhere at first, on nodes that nobody knows, too, where there are troubles. */
export function layouts({ labels, troubles, pins, nodesMax = 5, shardsMax = 5 }: Kinds): fc.Arbitrary<Layout> {
  const label = fc.nat(labels ? 3 : 0);
  const node = fc.record({
    machine: label,
    zone: label,
    trouble: troubles ? fc.constantFrom('none', 'none', 'none', 'unfit', 'leaves') : fc.constant('none'),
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
          zone: named('z', machine === 0 ? zone : (zones[machine] ?? 0)), // a machine is in one zone
          stays: trouble !== 'leaves',
          isFit: trouble === 'none',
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

/** The cluster when all of a plan is done. Where the leader had to go and nobody took over, nobody leads. */
export function carriedOut({ nodes, shards, replicas }: Layout, plan: Plan): Layout {
  const after = shards.map((shard) => {
    const holders = plan.placements.get(shard.group) ?? shard.nodes;
    const leader = plan.leaders.get(shard.group) ?? shard.leader;
    return { ...shard, nodes: holders, leader: holders.includes(leader) ? leader : 0 };
  });
  return { nodes, shards: after, replicas };
}

/** Where nobody led, the first node does. */
export function elected({ nodes, shards, replicas }: Layout): Layout {
  const led = shards.map((shard) => ({ ...shard, leader: shard.leader || (shard.nodes[0] ?? 0) }));
  return { nodes, shards: led, replicas };
}

/** Each shard before and after. */
export function changes(before: Layout, after: Layout): { readonly was: PlanShard; readonly is: PlanShard }[] {
  return before.shards.flatMap((was) =>
    after.shards.filter(({ group }) => group === was.group).map((is) => ({ was, is })),
  );
}

/** Replicas that have to be copied, as the ids of the nodes that get them. */
export function copies(before: Layout, after: Layout): number[] {
  return changes(before, after).flatMap(({ was, is }) => is.nodes.filter((id) => !was.nodes.includes(id)));
}

export function subsets<T>(items: readonly T[], size: number): T[][] {
  if (size === 0) return [[]];
  return items.flatMap((item, i) => subsets(items.slice(i + 1), size - 1).map((rest) => [item, ...rest]));
}

/** Who has no label is alone; a machine without a zone is one. */
const machineOf = (node: PlanNode): string => node.machine || `node ${node.id}`;
const zoneOf = (node: PlanNode): string => node.zone || machineOf(node);

/** How many machines, and how many zones. */
export function reach(nodes: readonly PlanNode[]): { readonly machines: number; readonly zones: number } {
  return { machines: new Set(nodes.map(machineOf)).size, zones: new Set(nodes.map(zoneOf)).size };
}

/** Pairs that would fail together: on one machine, which is worse than any number in one zone, and in one zone. */
export function closePairs(nodes: readonly PlanNode[]): number {
  const pairs = subsets(nodes, 2);
  const alike = (label: (node: PlanNode) => string): number =>
    pairs.filter(([a, b]) => a !== undefined && b !== undefined && label(a) === label(b)).length;
  return 1_000 * alike(machineOf) + alike(zoneOf);
}

export interface Best {
  /** The sum of the squares of the counts: the lower, the more even. */
  readonly squares: number;
  /** The least that it costs. */
  readonly moves: number;
}

export const squares = (counts: readonly number[]): number => counts.reduce((sum, count) => sum + count ** 2, 0);

/**
 * The most even counts that there are, and the fewest moves to them.
 *
 * @param choices - of each shard, the sets of nodes that it may be given to, each with what that costs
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
