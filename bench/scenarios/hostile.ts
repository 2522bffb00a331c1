// A well-behaved client reads small keys, alone and beside abusive clients. A failed get ends the run.
import { MiB } from '../../ts/base/limits.js';
import { privateBytesOf, sampleDuring, trackCores } from '../lib/usage.js';
import { startWorker } from '../lib/worker.js';
import { type Context, defineScenario, P99, type Sample } from '../runner/scenario.js';
import { ATTACKS, prepareAttacks, startAttacks } from '../systems/abusive-clients.js';
import { startFilledCluster } from '../systems/driver.js';
import { REDIS_FLAGS } from '../systems/eraft-cluster.js';

const MEMORY = 'Peak private memory, MiB';
const GETS = { operation: 'get', callers: 8, connections: 1 } as const;

async function measure(attacks: string[], context: Context<'clients'>): Promise<Sample> {
  const { workspace, build, options } = context;
  const { cluster, driver } = await startFilledCluster(
    context,
    { keys: 1_000, valueBytes: 100 },
    { flags: REDIS_FLAGS },
  );
  await prepareAttacks(await cluster.connect());
  await driver.warmUp(GETS, Math.ceil(context.warmup / 10));
  const alone = await driver.run(GETS, { seconds: context.seconds / 4 });
  const addressesOf = async (node: number) => ({
    endpoint: cluster.endpoint(node),
    redisPort: await cluster.redisPort(node),
  });
  const [nodes, pids] = [await Promise.all(cluster.nodes.map(addressesOf)), cluster.pids];
  const term = (await cluster.metrics(1))('eraft_term');
  const module = new URL('../systems/abusive-clients.js', import.meta.url).href;
  const attacker = await startWorker(workspace, module, startAttacks, build, nodes, attacks, options.clients);
  const cores = trackCores(pids);
  const [attacked, memory] = await sampleDuring(driver.run(GETS, { seconds: context.seconds }), 100, () =>
    pids.map(privateBytesOf),
  );
  return {
    figures: {
      ...attacked.figures,
      'p99 alone, ms': alone.figures[P99] as number,
      [MEMORY]: Math.max(...memory.flat()) / MiB,
      // An attack that has stopped working shows in these two.
      "Nodes' CPU, cores": cores(),
      'Attack iterations': await attacker.completedIterations(),
      Elections: (await cluster.metrics(1))('eraft_term') - term,
    },
  };
}

export default defineScenario({
  summary: 'how abusive clients affect the gets of another client, and the memory of three nodes',
  rounds: 1,
  seconds: 20,
  gates: [P99, MEMORY],
  options: { clients: { description: 'number of abusive clients', default: '64', smoke: '8' } },
  cases: {
    'all together': Object.keys(ATTACKS),
    ...Object.fromEntries(Object.keys(ATTACKS).map((name) => [name, [name]])),
  },
  systems: { eraft: async () => measure },
});
