// Load from many connections to a cluster's leader, each with one request in flight, for each of eraft's protocols.
import type { Context } from '../runner/scenario.js';
import { Driver, type Outcome, RateEstimates } from './driver.js';
import type { EraftCluster } from './eraft-cluster.js';
import type { DataSet } from './load.js';
import { runValkeyBenchmark } from './redis-servers.js';
import { runWrk } from './wrk.js';

export interface Target {
  readonly cluster: EraftCluster;
  readonly data: DataSet;
  readonly operation: 'get' | 'put';
  readonly connections: number;
}

/** Each function warms the node up, and returns the function that generates the measured load. */
export const PROTOCOLS: Record<string, (target: Target, context: Context) => Promise<() => Promise<Outcome>>> = {
  async native({ cluster, data, operation, connections }, context) {
    const driver = await Driver.connect(context, cluster, data);
    const load = { operation, connections, callers: connections };
    await driver.run(load, { operations: Math.max(3 * connections, Math.ceil(context.warmup / 5)) });
    return () => driver.run(load, { seconds: context.seconds });
  },
  async Redis({ cluster, data: { keys }, operation, connections }, context) {
    const port = await cluster.redisPort(await cluster.leader());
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
    const endpoint = cluster.endpoint(await cluster.leader());
    const method = operation === 'put' ? 'PUT' : 'GET';
    await runWrk({ ...context, seconds: context.seconds / 4 }, endpoint, data, method, Math.min(64, connections));
    return () => runWrk(context, endpoint, data, method, connections);
  },
};
