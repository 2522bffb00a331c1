// An application that embeds a store is replaced by a new process, as in a deployment. Any other replicas keep running.
import { MiB } from '../../ts/base/limits.js';
import type { StoreOptions } from '../../ts/index.js';
import type { Build } from '../lib/builds.js';
import { privateBytesOf, waitUntilIdle } from '../lib/usage.js';
import { startWorker } from '../lib/worker.js';
import { defineScenario, type Figures, keysOption, type StartSystem } from '../runner/scenario.js';
import { assertSucceeded } from '../systems/driver.js';
import { openStore, optionsOfStores, startApplication } from '../systems/embedded.js';
import { type DataSet, keyAt } from '../systems/load.js';

const START = 'Start to first get, ms';
const MEMORY_AT_START = 'Memory at start, MiB';
const MEMORY_UNDER_LOAD = 'Memory under load, MiB';
const LOAD = { operation: 'get', mixedWith: 'put', callers: 64, rate: 2_000 } as const;

/** The time includes importing eraft. Memory is the growth of the process's private memory since before that import. */
export async function restart(build: Build, options: StoreOptions, data: DataSet) {
  const bytesBefore = privateBytesOf(process.pid);
  const addedMiB = (): number => (privateBytesOf(process.pid) - bytesBefore) / MiB;
  const startedMs = performance.now();
  const store = await openStore(build, options, data);
  await store.get(keyAt(0));
  const atStart = { [START]: performance.now() - startedMs, [MEMORY_AT_START]: addedMiB() };
  return {
    async measure(seconds: number): Promise<Figures> {
      // Random gets, twice as many as there are keys, bring most of the data into the cache.
      assertSucceeded(await store.run({ operation: 'get', callers: 256 }, { operations: 2 * data.keys }));
      assertSucceeded(await store.run(LOAD, { seconds }));
      return { ...atStart, [MEMORY_UNDER_LOAD]: addedMiB() };
    },
  };
}

const withReplicas =
  (count: number): StartSystem<null, 'keys'> =>
  async () =>
  async (_, context) => {
    const { workspace, build, options, seconds } = context;
    const data = { keys: options.keys, valueBytes: 128 };
    const [own, ...others] = (await optionsOfStores(workspace, count)) as [StoreOptions, ...StoreOptions[]];
    const start = (store: StoreOptions) => startApplication(context, store, data);
    const [previous, ...peers] = await Promise.all([start(own), ...others.map(start)]);
    assertSucceeded(await previous.write(data.keys));
    await previous.close();
    await waitUntilIdle([previous, ...peers].map(({ pid }) => pid));
    const application = await startWorker(workspace, import.meta.url, restart, build, own, data);
    return { figures: await application.measure(seconds) };
  };

export default defineScenario({
  summary: 'the start-up time and the memory that an embedded store adds to an application',
  rounds: 3,
  seconds: 5,
  gates: [START, MEMORY_AT_START, MEMORY_UNDER_LOAD],
  options: { keys: keysOption(100_000) },
  cases: { restart: null },
  systems: { standalone: withReplicas(1), follower: withReplicas(3) },
});
