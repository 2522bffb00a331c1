// Microbenchmarks of the placement planner, which assigns each shard's replicas and leader to nodes. The cluster is
// large: 1,000 nodes and 100,000 shards with three replicas each.
import { planPlacement } from '../../ts/placement/plan.js';
import type { PlanNode, PlanShard } from '../../ts/placement/plan-input.js';
import { type BenchCase, statelessSuite } from './suite.js';

const NODES = 1_000;
const SHARDS = 100_000;
const REPLICAS = 3;

function makeNodes(zoneCount: number): PlanNode[] {
  return Array.from({ length: NODES }, (_, i) => {
    return {
      id: i + 1,
      machine: '',
      zone: zoneCount === 0 ? '' : `zone-${i % zoneCount}`,
      remainsInCluster: true,
      isHealthy: true,
    };
  });
}

/** Places the replicas on random nodes, with a fixed seed. */
function randomlyPlacedShards(): PlanShard[] {
  let state = 1;
  const randomNode = (): number => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return Math.floor((state / 2 ** 32) * NODES) + 1;
  };
  return Array.from({ length: SHARDS }, (_, i) => {
    const nodes = new Set<number>();
    while (nodes.size < REPLICAS) nodes.add(randomNode());
    return { group: i + 1, nodes: [...nodes], leader: [...nodes][i % REPLICAS] ?? 0, pinned: null };
  });
}

function planCase(name: string, nodes: readonly PlanNode[], shards: readonly PlanShard[]): BenchCase {
  return { name, unit: 'plan', unitsPerCall: 1, call: () => planPlacement(nodes, shards, REPLICAS) };
}

export const placementSuite = statelessSuite('placement', () => {
  const [nodes, scattered] = [makeNodes(0), randomlyPlacedShards()];
  const { placements, leaders } = planPlacement(nodes, scattered, REPLICAS);
  const balanced = scattered.map((shard) => ({
    ...shard,
    nodes: placements.get(shard.group) ?? shard.nodes,
    leader: leaders.get(shard.group) ?? shard.leader,
  }));
  const withOneRemoved = nodes.map((node) => ({ ...node, remainsInCluster: node.id !== 1 }));
  return [
    planCase('100,000 shards on 1,000 nodes: random placement', nodes, scattered),
    planCase('… random placement, three zones', makeNodes(3), scattered),
    planCase('… balanced, one node removed', withOneRemoved, balanced),
    planCase('… balanced, no moves needed', nodes, balanced),
  ];
});
