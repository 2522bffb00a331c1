// Each connection has one request in flight. The node has its default settings, so the requests that it rejects are part
// of the result.
import { openFilesOf, sampleDuring } from '../lib/usage.js';
import { defineScenario, FAILED, keysOption, type Sample } from '../runner/scenario.js';
import { measureCpu, type Outcome, startFilledCluster } from '../systems/driver.js';
import { REDIS_FLAGS } from '../systems/eraft-cluster.js';
import { PROTOCOLS } from '../systems/unpipelined.js';

/** Also counts the connections that the node really had, from the growth of its open files since it had none. */
async function measureLoad(pid: number, otherFiles: number, run: () => Promise<Outcome>): Promise<Sample> {
  const measured = measureCpu({ node: [pid] }, run);
  const [{ figures, ...sample }, openFiles] = await sampleDuring(measured, 1_000, () => openFilesOf(pid));
  const connections = Math.max(...openFiles) - otherFiles;
  return { ...sample, figures: { Connections: connections, ...figures, [FAILED]: figures[FAILED] ?? 0 } };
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
      const data = { keys: context.options.keys, valueBytes: 256 };
      const { cluster } = await startFilledCluster(context, data, { nodes: 1, flags: REDIS_FLAGS });
      const { pid } = cluster.process(1);
      const otherFiles = openFilesOf(pid);
      return async ({ prepare, operation, count }, ofCase) => {
        const connections = Math.min(count, context.options.connectionsMax);
        return measureLoad(pid, otherFiles, await prepare({ cluster, data, operation, connections }, ofCase));
      };
    },
  },
});
