// Every thread of a single node has the same small CPU quota, so that it stands for one core of a larger, slow machine.
import { limitThreads } from '../lib/cgroup.js';
import { defineScenario, keysOption, type StartSystem } from '../runner/scenario.js';
import { startFilledCluster } from '../systems/driver.js';
import { REDIS_FLAGS } from '../systems/eraft-cluster.js';
import { PROTOCOLS } from '../systems/unpipelined.js';

/** Four listener threads and the Raft thread then leave more than one of two cores to the generator and the storage. */
const QUOTA_CORES = 0.15;
const CASES = Object.entries(PROTOCOLS).flatMap(([protocol, prepare]) =>
  (['get', 'put'] as const).map((operation) => [`${protocol} ${operation}`, { operation, prepare }] as const),
);

const withThreads =
  (threads: number): StartSystem<(typeof CASES)[number][1], 'keys' | 'connections'> =>
  async (context) => {
    const data = { keys: context.options.keys, valueBytes: 256 };
    const flags = [...REDIS_FLAGS, '--poll-micros=0', `--listener-threads=${threads}`];
    const { cluster } = await startFilledCluster(context, data, { nodes: 1, flags });
    return async ({ prepare, operation }, ofCase) => {
      const target = { cluster, data, operation, connections: context.options.connections };
      // V8 optimizes the code of each thread separately, which would take too long under the quota.
      await (await prepare(target, { ...ofCase, seconds: ofCase.seconds / 2 }))();
      limitThreads(ofCase.workspace, cluster.process(1).pid, QUOTA_CORES);
      const { figures } = await (await prepare(target, ofCase))();
      return { figures };
    };
  };

export default defineScenario({
  summary: 'four listener threads against none, when each thread has the same small CPU quota',
  rounds: 1,
  seconds: 6,
  options: {
    keys: keysOption(10_000),
    connections: { description: 'number of connections', default: '1000', smoke: '16' },
  },
  cases: Object.fromEntries(CASES),
  systems: { '4 threads': withThreads(4), '0 threads': withThreads(0) },
});
