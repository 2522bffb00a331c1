// Measures idle nodes over a long time. V8 occasionally compacts an idle heap, and one such collection would dominate
// the CPU time of a short measurement.
import { setTimeout as delay } from 'node:timers/promises';
import { MiB } from '../../ts/base/limits.js';
import { privateBytesOf, trackCores } from '../lib/usage.js';
import { type Context, defineScenario, type Sample } from '../runner/scenario.js';
import { EraftCluster } from '../systems/eraft-cluster.js';
import { EtcdCluster } from '../systems/etcd-cluster.js';

const CORE_SHARE = 'CPU per node, % of a core';
const MEMORY = 'Private memory, MiB';

async function measure(pids: readonly number[], { seconds }: Context): Promise<Sample> {
  await delay((1_000 * seconds) / 2); // A new process compiles code, and later shrinks its heap.
  const cores = trackCores(pids);
  await delay(1_000 * seconds);
  const memory = Math.max(...pids.map(privateBytesOf)) / MiB;
  return { figures: { [CORE_SHARE]: (100 * cores()) / pids.length, [MEMORY]: memory } };
}

export default defineScenario({
  summary: 'the CPU time and memory of three idle nodes, beside etcd',
  rounds: 1,
  seconds: 45,
  gates: [CORE_SHARE, MEMORY],
  options: {},
  cases: { 'no data': null },
  systems: {
    eraft: async () => async (_, ofCase) => measure((await EraftCluster.start(ofCase, { nodes: 3 })).pids, ofCase),
  },
  competitors: { etcd: async () => async (_, ofCase) => measure((await EtcdCluster.start(ofCase)).pids, ofCase) },
});
