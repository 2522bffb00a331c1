// Each connection has one request in flight. The limits on the number of connections are raised, and all others have
// their defaults, so the requests that a node rejects are part of the result.
import { openFilesOf, sampleDuring } from '../lib/usage.js';
import { type Context, defineScenario, FAILED, keysOption, type Sample } from '../runner/scenario.js';
import { Driver, measureCpu, type Outcome, RateEstimates, startFilledCluster } from '../systems/driver.js';
import { type EraftCluster, REDIS_FLAGS } from '../systems/eraft-cluster.js';
import type { DataSet } from '../systems/load.js';
import { runValkeyBenchmark } from '../systems/redis-servers.js';
import { runWrk } from '../systems/wrk.js';

/** Each limit is this much higher than the largest number of connections. */
const LIMIT_MARGINS = { '--connections-max': 1_000, '--redis-connections-max': 1_000, '--sockets-max': 2_000 };

interface Target {
  readonly cluster: EraftCluster;
  readonly data: DataSet;
  readonly operation: 'get' | 'put';
  readonly connections: number;
}

/** Each function warms the node up, and returns the function that generates the measured load. */
const PROTOCOLS: Record<string, (target: Target, context: Context) => Promise<() => Promise<Outcome>>> = {
  async native({ cluster, data, operation, connections }, context) {
    const driver = await Driver.connect(context, cluster, data);
    const load = { operation, connections, callers: connections };
    await driver.run(load, { operations: Math.max(3 * connections, Math.ceil(context.warmup / 5)) });
    return () => driver.run(load, { seconds: context.seconds });
  },
  async Redis({ cluster, data: { keys }, operation, connections }, context) {
    const port = await cluster.redisPort(1);
    const [set, get] = ['SET key:__rand_int__ __data__', 'GET key:__rand_int__'];
    await runValkeyBenchmark(
      context,
      port,
      { command: set, keys, connections: 50, pipeline: 16, isSequential: true },
      keys,
    );
    const load = { command: operation === 'put' ? set : get, keys, connections, pipeline: 1 };
    const run = (count: number) => runValkeyBenchmark(context, port, load, count);
    const count = await new RateEstimates().operationsFor(operation, context.seconds, 400 + 5 * connections, run);
    return () => run(count);
  },
  async HTTP({ cluster, data, operation, connections }, context) {
    const method = operation === 'put' ? 'PUT' : 'GET';
    await runWrk(
      { ...context, seconds: context.seconds / 4 },
      cluster.endpoint(1),
      data,
      method,
      Math.min(64, connections),
    );
    return () => runWrk(context, cluster.endpoint(1), data, method, connections);
  },
};

/** Also counts the node's open files, which shows whether it really had all the connections. */
async function measureLoad(pid: number, run: () => Promise<Outcome>): Promise<Sample> {
  const measured = measureCpu({ node: [pid] }, run);
  const [sample, openFiles] = await sampleDuring(measured, 1_000, () => openFilesOf(pid));
  return {
    ...sample,
    figures: { ...sample.figures, [FAILED]: sample.figures[FAILED] ?? 0, 'Open files': Math.max(...openFiles) },
  };
}

export default defineScenario({
  summary: '64, 1,000 and 10,000 unpipelined connections to one node, for each protocol',
  rounds: 1,
  seconds: 8,
  options: {
    keys: keysOption(100_000),
    connectionsMax: { description: 'limits the connections of every case', default: '10000', smoke: '16' },
  },
  cases: Object.fromEntries(
    Object.entries(PROTOCOLS).flatMap(([protocol, prepare]) =>
      (['get', 'put'] as const).flatMap((operation) =>
        [64, 1_000, 10_000].map((count) => [
          `${protocol} ${operation}, ${count} connections`,
          { prepare, operation, count },
        ]),
      ),
    ),
  ),
  systems: {
    async eraft(context) {
      const { keys, connectionsMax } = context.options;
      const data = { keys, valueBytes: 256 };
      const limits = Object.entries(LIMIT_MARGINS).map(([flag, margin]) => `${flag}=${connectionsMax + margin}`);
      const flags = [...REDIS_FLAGS, ...limits];
      const { cluster } = await startFilledCluster(context, data, { nodes: 1, flags });
      return async ({ prepare, operation, count }, ofCase) => {
        const run = await prepare({ cluster, data, operation, connections: Math.min(count, connectionsMax) }, ofCase);
        return measureLoad(cluster.process(1).pid, run);
      };
    },
  },
});
