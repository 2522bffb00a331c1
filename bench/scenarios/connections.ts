// Each connection has one request in flight. The limits on the number of connections are raised, and all others have
// their defaults, so the requests that a node rejects are part of the result.
import { descriptorShares } from '../../ts/base/process-limits.js';
import { openFilesOf, sampleDuring } from '../lib/usage.js';
import { type Context, defineScenario, FAILED, keysOption, type Sample } from '../runner/scenario.js';
import { Driver, measureCpu, type Outcome, RateEstimates, startFilledCluster } from '../systems/driver.js';
import { type EraftCluster, REDIS_FLAGS } from '../systems/eraft-cluster.js';
import type { DataSet } from '../systems/load.js';
import { runValkeyBenchmark } from '../systems/redis-servers.js';
import { runWrk } from '../systems/wrk.js';

/** The node's limit is this much higher than the largest number of connections. */
const LIMIT_MARGIN = 1_000;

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

/** Also counts the connections that the node really had, from the growth of its open files since it had none. */
async function measureLoad(pid: number, otherFiles: number, run: () => Promise<Outcome>): Promise<Sample> {
  const measured = measureCpu({ node: [pid] }, run);
  const [{ figures, ...sample }, openFiles] = await sampleDuring(measured, 1_000, () => openFilesOf(pid));
  const connections = Math.max(...openFiles) - otherFiles;
  return { ...sample, figures: { Connections: connections, ...figures, [FAILED]: figures[FAILED] ?? 0 } };
}

/** A node divides its file descriptors evenly among its listeners, so it gets a Redis listener only if it needs one. */
async function startNode(context: Context<'keys' | 'connectionsMax'>, hasRedis: boolean) {
  const { keys, connectionsMax } = context.options;
  const data = { keys, valueBytes: 256 };
  const flags = [...(hasRedis ? REDIS_FLAGS : []), `--connections-max=${connectionsMax + LIMIT_MARGIN}`];
  const { cluster } = await startFilledCluster(context, data, { nodes: 1, flags });
  const possible = Math.floor((0.99 * descriptorShares().clients) / (hasRedis ? 2 : 1));
  if (possible < connectionsMax)
    context.log(`the limit on open files allows only ${possible} connections; raise ulimit -n`);
  const { pid } = cluster.process(1);
  return { cluster, data, pid, otherFiles: openFilesOf(pid), connectionsMax: Math.min(possible, connectionsMax) };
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
      const plain = await startNode(context, false);
      const withRedis = await startNode(context, true);
      return async ({ prepare, operation, count }, ofCase) => {
        const { pid, otherFiles, connectionsMax, ...node } = prepare === PROTOCOLS.Redis ? withRedis : plain;
        const run = await prepare({ ...node, operation, connections: Math.min(count, connectionsMax) }, ofCase);
        return measureLoad(pid, otherFiles, run);
      };
    },
  },
});
