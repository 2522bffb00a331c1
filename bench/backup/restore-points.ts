// Measures how old the newest restore point becomes, and for how long a restore point delays writes.
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Client } from '../../ts/client/client.js';
import type { BenchContext } from '../lib/command.js';
import { BenchError } from '../lib/errors.js';
import { formatNumber } from '../lib/report.js';
import { splitEvenly, withCluster } from '../shards/cluster.js';
import type { GoalResult } from '../shards/goals.js';
import { steadyPlan } from '../shards/plans.js';
import { SteadyLoad } from '../soak/steady-load.js';
import { BackupMonitor } from './backup-monitor.js';
import { goalResult } from './goals.js';

export interface RestorePointOptions {
  readonly shards: number;
  readonly rate: number;
  /** The duration of the warm-up and of the baseline together. */
  readonly seconds: number;
  /** The number of restore points to wait for, after the full backup. */
  readonly points: number;
}

export async function measureRestorePoints(options: RestorePointOptions, context: BenchContext): Promise<GoalResult[]> {
  return [...(await measureCluster({ ...options, shards: 1 }, context)), ...(await measureCluster(options, context))];
}

function measureCluster(
  { shards, rate, seconds, points }: RestorePointOptions,
  context: BenchContext,
): Promise<GoalResult[]> {
  return withCluster(context, `points-${shards}`, async (started) => {
    const { client } = started;
    await splitEvenly(started, shards, steadyPlan(rate).keys, context.logProgress);
    await slowestPutMs(client, rate, () => delay(seconds * 500));
    const baselineMs = await slowestPutMs(client, rate, () => delay(seconds * 500));
    const monitor = await BackupMonitor.enable(client, join(context.workspace.dir, `points-${shards}-backup`));
    const [pauseMs, progress] = await monitor.observe(
      slowestPutMs(client, rate, async () => {
        for (let i = 0; i < points; i++) await monitor.waitForPointAfter(Date.now());
      }),
    );
    const [age, pause] = shards === 1 ? (['ageOfOne', 'pauseOfOne'] as const) : (['ageOfMany', 'pauseOfMany'] as const);
    return [
      goalResult(age, progress.greatestAgeMs / 1_000, `shards: ${shards}, restore points: ${progress.points}`),
      goalResult(pause, pauseMs, `the slowest put; ${formatNumber(baselineMs)} ms without backup`),
    ];
  });
}

/**
 * Puts at a fixed rate while `wait` runs, and returns the highest latency. Unlike the time between two completed puts,
 * that also shows a pause of a single shard.
 */
async function slowestPutMs(client: Client, rate: number, wait: () => Promise<void>): Promise<number> {
  let slowestNanos = 0;
  let failure: unknown;
  const load = new SteadyLoad(steadyPlan(rate), [client], {
    recordSuccess: (_kind, nanos) => {
      slowestNanos = Math.max(slowestNanos, nanos);
    },
    recordError: (error) => {
      failure ??= error;
    },
  });
  await wait().finally(() => load.stop());
  if (failure !== undefined) throw new BenchError(`a put failed: ${failure}`);
  return slowestNanos / 1e6;
}
