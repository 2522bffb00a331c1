// Every node has the same small CPU quota, so that it stands for a separate, slow machine. The clusters run one after
// another, and the load never pauses for long, because the placement of leaders follows it.
import { availableParallelism } from 'node:os';
import { limitProcesses } from '../lib/cgroup.js';
import { trackCores } from '../lib/usage.js';
import { defineScenario, RATE, type StartSystem } from '../runner/scenario.js';
import { startFilledCluster } from '../systems/driver.js';
import type { EraftCluster } from '../systems/eraft-cluster.js';
import type { Load } from '../systems/load.js';

const REPLICAS = 3;
/** A node that starts under a quota turns busy polling off by itself, but these get their quota later. */
const FLAGS = ['--poll-micros', '0'];
/** Nine nodes together get at most 60 % of the machine. With more than 0.2 cores each, they outrun the generator. */
const QUOTA_CORES = Math.min(0.2, (0.6 * availableParallelism()) / 9);

/** Waits until no shard is moving, and the nodes' replica counts differ by at most one. */
async function waitUntilBalanced(cluster: EraftCluster): Promise<void> {
  const client = await cluster.connect();
  await cluster.process(1).waitUntil(async () => {
    const { shards } = await client.cluster.shards();
    const counts = cluster.nodes.map((node) => shards.filter(({ nodes }) => nodes.includes(node)).length);
    const isMoving = shards.some(({ nodes, learners }) => nodes.length !== REPLICAS || learners.length > 0);
    return !isMoving && Math.max(...counts) - Math.min(...counts) <= 1;
  }, 300_000);
}

const withNodes =
  (nodes: number): StartSystem<Load, 'shards'> =>
  async () =>
  async (load, context) => {
    const { workspace, seconds, warmup, options } = context;
    const data = { keys: 10_000, valueBytes: 256 };
    const { cluster, driver } = await startFilledCluster(context, data, {
      nodes,
      shards: options.shards,
      flags: FLAGS,
    });
    await waitUntilBalanced(cluster);
    await driver.run(load, { operations: Math.ceil((warmup * nodes) / REPLICAS) });
    limitProcesses(workspace, cluster.pids, { controller: 'cpu', cores: QUOTA_CORES });
    // Leaders move away from saturated nodes, and V8 optimizes the leader's code on their new nodes.
    await driver.run(load, { seconds: 3 * seconds });
    const usages = cluster.pids.map((pid) => trackCores([pid]));
    const rate = (await driver.run(load, { seconds: context.seconds })).figures[RATE] as number;
    const busiest = Math.max(...usages.map((usage) => usage()));
    return {
      figures: {
        [RATE]: rate,
        'Busiest node, CPU µs': (1e6 * busiest) / rate,
        'Busiest node, % of a core': 100 * busiest,
      },
    };
  };

export default defineScenario({
  summary: 'puts on 9, 6 and 3 nodes with the same CPU quota each',
  rounds: 1,
  seconds: 12,
  options: { shards: { description: 'number of shards; 18 divide evenly', default: '18', smoke: '3' } },
  cases: { 'put, 4096 callers': { operation: 'put', callers: 4_096, connections: 2 } as Load },
  systems: { '9 nodes': withNodes(9), '6 nodes': withNodes(6), '3 nodes': withNodes(3) },
});
