// The time that a request takes from the leader's Raft thread, which limits a node that has enough cores. Busy polling is
// off, because it would count as work.
import { defineScenario, keysOption, type StartSystem } from '../runner/scenario.js';
import { measureCpu, startFilledCluster } from '../systems/driver.js';
import { REDIS_FLAGS } from '../systems/eraft-cluster.js';
import { PROTOCOLS } from '../systems/unpipelined.js';

const RAFT_THREAD = 'Raft thread, µs';
const LOADS = {
  get: { operation: 'get', leaseMs: null },
  put: { operation: 'put', leaseMs: null },
  'get with leases': { operation: 'get', leaseMs: 1_000 },
} as const;
const CASES = Object.entries(LOADS).flatMap(([name, load]) =>
  Object.entries(PROTOCOLS).map(([protocol, prepare]) => [`${protocol} ${name}`, { ...load, prepare }] as const),
);

const withThreads =
  (threads: number): StartSystem<(typeof CASES)[number][1], 'keys' | 'connections'> =>
  async (context) => {
    const data = { keys: context.options.keys, valueBytes: 256 };
    const flags = [...REDIS_FLAGS, '--poll-micros=0', `--listener-threads=${threads}`];
    const { cluster } = await startFilledCluster(context, data, { flags });
    const client = await cluster.connect();
    return async ({ prepare, operation, leaseMs }, ofCase) => {
      await client.cluster.setReadLease(leaseMs);
      const run = await prepare({ cluster, data, operation, connections: context.options.connections }, ofCase);
      const { figures, threads = {} } = await measureCpu(await cluster.roles(), run);
      return { figures: { [RAFT_THREAD]: threads['leader: main'] ?? 0, ...figures }, threads };
    };
  };

export default defineScenario({
  summary: "the leader's Raft thread with two listener threads and with none, under 1,000 unpipelined connections",
  rounds: 1,
  seconds: 6,
  gates: [RAFT_THREAD],
  options: {
    keys: keysOption(10_000),
    connections: { description: 'number of connections', default: '1000', smoke: '16' },
  },
  cases: Object.fromEntries(CASES),
  systems: { '2 threads': withThreads(2), '0 threads': withThreads(0) },
});
