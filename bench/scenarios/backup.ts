import type { Client } from '../../ts/client.js';
import { BenchError } from '../lib/errors.js';
import { DEFAULT_GATES, defineScenario, keysOption, P50, type StartSystem } from '../runner/scenario.js';
import { startFilledCluster } from '../systems/driver.js';
import type { EraftCluster } from '../systems/eraft-cluster.js';
import type { Load } from '../systems/load.js';

/** A backup that does not work costs nothing, so each measurement must be followed by a restore point without gaps. */
async function waitForRestorePoint(cluster: EraftCluster, client: Client): Promise<void> {
  const nowMs = Date.now();
  await cluster.process(1).waitUntil(async () => {
    const status = await client.cluster.backupStatus();
    if (status === null || status.gaps.length > 0 || status.problem !== undefined)
      throw new BenchError(`the backup has a gap or a problem: ${JSON.stringify(status)}`);
    return (status.newestPointMs ?? 0) > nowMs;
  }, 300_000);
}

const start =
  (hasBackup: boolean): StartSystem<Load, 'keys'> =>
  async (context) => {
    const target = context.workspace.child().dir;
    const { cluster, driver } = await startFilledCluster(context, { keys: context.options.keys, valueBytes: 256 });
    if (!hasBackup) return (load, ofCase) => driver.measure(load, ofCase);
    const client = await cluster.connect();
    await client.cluster.setBackup({ target });
    await waitForRestorePoint(cluster, client);
    return async (load, ofCase) => {
      const sample = await driver.measure(load, ofCase);
      await waitForRestorePoint(cluster, client);
      return sample;
    };
  };

export default defineScenario({
  summary: 'puts on three nodes, with and without continuous backup to a directory',
  rounds: 3,
  seconds: 10,
  gates: [...DEFAULT_GATES, P50],
  options: { keys: keysOption(100_000) },
  cases: {
    'put, 512 callers': { operation: 'put', callers: 512, connections: 8 },
    'put, 5000 per second': { operation: 'put', callers: 512, connections: 8, rate: 5_000 },
  } as Record<string, Load>,
  systems: { 'with backup': start(true), without: start(false) },
});
