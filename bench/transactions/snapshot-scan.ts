// Measures how long writes pause while a scan takes a cross-shard snapshot: a point-in-time view of all shards, for
// which each shard briefly blocks its writes.
import { setTimeout as delay } from 'node:timers/promises';
import type { BenchContext, CommonOptions } from '../lib/command.js';
import { BenchError } from '../lib/errors.js';
import { formatNumber } from '../lib/report.js';
import { measureInterleaved } from '../lib/rounds.js';
import { type ShardedCluster, splitEvenly } from '../shards/cluster.js';
import { type GoalResult, goal } from '../shards/goals.js';
import { steadyPlan } from '../shards/plans.js';
import { SteadyLoad } from '../soak/steady-load.js';

export interface SnapshotScanOptions extends CommonOptions {
  readonly shards: number;
  readonly rate: number;
}

const WARM_UP_MS = 3_000;
/** The wait after each scan, so that the puts that it delayed can complete. */
const DRAIN_MS = 250;
const SCANS_PER_SECOND = 3;

/** Reports the latency of the slowest put as the pause. Interleaved scans without a snapshot provide the baseline. */
export async function measureSnapshotPause(
  shardedCluster: ShardedCluster,
  options: SnapshotScanOptions,
  { logProgress }: BenchContext,
): Promise<GoalResult> {
  const { shards, rate, rounds, seconds } = options;
  const plan = steadyPlan(rate);
  await splitEvenly(shardedCluster, shards, plan.keys, logProgress);
  let longestMs = 0;
  let firstError: unknown;
  const load = new SteadyLoad(plan, [shardedCluster.client], {
    recordSuccess: (_, ns) => {
      longestMs = Math.max(longestMs, ns / 1e6);
    },
    recordError: (error) => {
      firstError ??= error;
    },
  });
  const scan = async (snapshot: boolean): Promise<{ longestMs: number; scanMs: number }> => {
    longestMs = 0;
    const started = performance.now();
    for await (const _ of shardedCluster.client.scan({ snapshot, pageBytes: 1_024 })) break;
    const scanMs = performance.now() - started;
    await delay(DRAIN_MS);
    return { longestMs, scanMs };
  };
  try {
    await delay(WARM_UP_MS);
    await scan(true);
    const systems = [
      { name: 'plain', measure: () => scan(false) },
      { name: 'withSnapshot', measure: () => scan(true) },
    ];
    const { plain, withSnapshot } = await measureInterleaved(systems, rounds * seconds * SCANS_PER_SECOND);
    if (firstError !== undefined) throw new BenchError(`a put failed: ${firstError}`);
    if (plain === undefined || withSnapshot === undefined) throw new BenchError('no measurements were taken');
    const worst = (results: typeof withSnapshot): number => Math.max(...results.rounds.map((round) => round.longestMs));
    const details = [
      `worst of ${withSnapshot.rounds.length} snapshots, median ${formatNumber(withSnapshot.median.longestMs)} ms`,
      `without a snapshot: worst ${formatNumber(worst(plain))} ms, median ${formatNumber(plain.median.longestMs)} ms`,
      `first page after ${formatNumber(withSnapshot.median.scanMs)} ms`,
    ].join('; ');
    return {
      ...goal('snapshot', `${shards} shards, ${rate} puts/s: slowest put`, ' ms', 100, 20),
      value: worst(withSnapshot),
      details,
    };
  } finally {
    await load.stop();
  }
}
