// Microbenchmarks of the placement planner on a large cluster: 1,000 nodes and 100,000 shards with three replicas each.
import { planPlacement } from '../../ts/cluster/plan.js';
import type { PlanNode, PlanShard } from '../../ts/cluster/plan-input.js';
import { pureSubject, type Work } from './work.js';

const NODES = 1_000;
const SHARDS = 100_000;
const REPLICAS = 3;

function nodesIn(zones: number): PlanNode[] {
  return Array.from({ length: NODES }, (_, i) => {
    return { id: i + 1, machine: '', zone: zones === 0 ? '' : `zone-${i % zones}`, remainsInCluster: true, isHealthy: true };
  });
}

/** Places the replicas on random nodes, with a fixed seed. */
function scatteredShards(): PlanShard[] {
  let state = 1;
  const anyNode = (): number => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return Math.floor((state / 2 ** 32) * NODES) + 1;
  };
  return Array.from({ length: SHARDS }, (_, i) => {
    const nodes = new Set<number>();
    while (nodes.size < REPLICAS) nodes.add(anyNode());
    return { group: i + 1, nodes: [...nodes], leader: [...nodes][i % REPLICAS] ?? 0, pinned: null };
  });
}

function work(name: string, nodes: readonly PlanNode[], shards: readonly PlanShard[]): Work {
  return { name, unit: 'plan', perCall: 1, call: () => planPlacement(nodes, shards, REPLICAS) };
}

export const placement = pureSubject('placement', () => {
  const [nodes, scattered] = [nodesIn(0), scatteredShards()];
  const { placements, leaders } = planPlacement(nodes, scattered, REPLICAS);
  const even = scattered.map((shard) => ({
    ...shard,
    nodes: placements.get(shard.group) ?? shard.nodes,
    leader: leaders.get(shard.group) ?? shard.leader,
  }));
  const oneGone = nodes.map((node) => ({ ...node, remainsInCluster: node.id !== 1 }));
  return [
    work('100,000 shards on 1,000 nodes: random placement', nodes, scattered),
    work('… random placement, three zones', nodesIn(3), scattered),
    work('… balanced, one node removed', oneGone, even),
    work('… balanced, no moves needed', nodes, even),
  ];
});
