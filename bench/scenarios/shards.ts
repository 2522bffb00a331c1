import { DEFAULT_GATES, defineScenario, keysOption, P50, type StartSystem } from '../runner/scenario.js';
import { startFilledCluster } from '../systems/driver.js';
import type { Load } from '../systems/load.js';

const withShards =
  (shards: number): StartSystem<Load, 'keys'> =>
  async (context) => {
    const { driver } = await startFilledCluster(context, { keys: context.options.keys, valueBytes: 256 }, { shards });
    return (load, ofCase) => driver.measure(load, ofCase);
  };

export default defineScenario({
  summary: 'the same puts and gets on three nodes with 64, 8 and 1 shards',
  rounds: 3,
  seconds: 5,
  isDivisible: true,
  gates: [...DEFAULT_GATES, P50],
  options: { keys: keysOption(100_000) },
  cases: {
    'put, 512 callers': { operation: 'put', callers: 512, connections: 8 },
    'put, 5000 per second': { operation: 'put', callers: 512, connections: 8, rate: 5_000 },
    'get, 512 callers': { operation: 'get', callers: 512, connections: 8 },
  } as Record<string, Load>,
  systems: { '64 shards': withShards(64), '8 shards': withShards(8), '1 shard': withShards(1) },
});
