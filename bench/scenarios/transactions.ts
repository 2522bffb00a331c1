import { defineScenario, keysOption, type StartSystem } from '../runner/scenario.js';
import { startFilledCluster } from '../systems/driver.js';
import type { Load } from '../systems/load.js';

const withShards =
  (shards: number): StartSystem<Load, 'keys'> =>
  async (context) => {
    const { driver } = await startFilledCluster(context, { keys: context.options.keys, valueBytes: 256 }, { shards });
    // A transaction runs several times as much code as a put.
    return (load, ofCase) => driver.measure(load, { ...ofCase, warmup: Math.ceil(ofCase.warmup / 8) });
  };

export default defineScenario({
  summary: 'transactions on random keys and on one key, with 3 shards and with 1',
  rounds: 3,
  seconds: 5,
  isDivisible: true,
  options: { keys: keysOption(100_000) },
  cases: {
    'two puts, 1 caller': { operation: 'two puts', callers: 1 },
    'two puts, 256 callers': { operation: 'two puts', callers: 256, connections: 8 },
    'callback, 256 callers': { operation: 'read and write', callers: 256, connections: 8 },
    'callback on one key, 16 callers': { operation: 'read and write', callers: 16, connections: 1, keys: 1 },
  } as Record<string, Load>,
  systems: { '3 shards': withShards(3), '1 shard': withShards(1) },
});
