// Compares the same load on two clusters, of which one has continuous backup.
import { join } from 'node:path';
import type { BenchContext } from '../lib/command.js';
import { type LoadMetrics, runEraftLoad, type WarmupOptions, warmUpEraft } from '../lib/eraft-load.js';
import { BenchError } from '../lib/errors.js';
import { formatNumber } from '../lib/report.js';
import { measureInterleaved } from '../lib/rounds.js';
import { KEY_BYTES, type ShardedCluster, withCluster } from '../shards/cluster.js';
import type { GoalResult } from '../shards/goals.js';
import { BackupMonitor } from './backup-monitor.js';
import { goalResult } from './goals.js';

export interface OverheadOptions extends WarmupOptions {
  readonly rate: number;
  readonly rounds: number;
  readonly seconds: number;
}

export const PUTS = {
  workload: 'put',
  keys: 10_000,
  keyBytes: KEY_BYTES,
  valueBytes: 256,
  connections: 8,
  inFlight: 64,
} as const;

interface Comparison {
  readonly on: LoadMetrics;
  readonly off: LoadMetrics;
  /** What the backup achieved under the load, as text. */
  readonly progress: string;
}

export async function measureThroughput(options: OverheadOptions, context: BenchContext): Promise<GoalResult[]> {
  const { on, off, progress } = await compare('throughput', { ...options, rate: 0 }, context);
  const details = `${formatNumber(on.opsPerSecond)} vs ${formatNumber(off.opsPerSecond)} puts/s; ${progress}`;
  return [goalResult('throughput', on.opsPerSecond / off.opsPerSecond, details)];
}

export async function measureLatency(options: OverheadOptions, context: BenchContext): Promise<GoalResult[]> {
  const { on, off, progress } = await compare('latency', options, context);
  const details = `${formatNumber(on.p99Ms)} vs ${formatNumber(off.p99Ms)} ms; ${progress}`;
  return [goalResult('p99', on.p99Ms / off.p99Ms, details)];
}

function compare(name: string, options: OverheadOptions, context: BenchContext): Promise<Comparison> {
  const { workspace } = context;
  return withCluster(context, `${name}-off`, (off) =>
    withCluster(context, `${name}-on`, async (on) => {
      const monitor = await BackupMonitor.enable(on.client, join(workspace.dir, `${name}-backup`));
      // The warm-up includes the backup's code, so that neither cluster is measured while it is being compiled.
      await Promise.all([on, off].map(({ cluster }) => warmUpEraft(workspace, cluster, PUTS, options.warmupOps)));
      await monitor.waitForPointAfter(Date.now());
      return measureRounds({ on, off }, monitor, options, context);
    }),
  );
}

async function measureRounds(
  clusters: Readonly<Record<'on' | 'off', ShardedCluster>>,
  monitor: BackupMonitor,
  { rate, rounds, seconds }: OverheadOptions,
  { workspace, logProgress }: BenchContext,
): Promise<Comparison> {
  const runLoad = ({ cluster }: ShardedCluster): Promise<LoadMetrics> =>
    runEraftLoad(workspace, cluster, { ...PUTS, rate, seconds });
  const points: number[] = [];
  let greatestAgeMs = 0;
  const runWithBackup = async (): Promise<LoadMetrics> => {
    const [metrics, progress] = await monitor.observe(runLoad(clusters.on));
    points.push(progress.points);
    greatestAgeMs = Math.max(greatestAgeMs, progress.greatestAgeMs);
    // The rest of the upload must not slow the other cluster down, and it may still reveal a gap.
    await monitor.waitForPointAfter(Date.now());
    return metrics;
  };
  const systems = [
    { name: 'off', measure: () => runLoad(clusters.off) },
    { name: 'on', measure: runWithBackup },
  ];
  const { on, off } = await measureInterleaved(systems, rounds, (name, round, { opsPerSecond, p99Ms }) =>
    logProgress(`backup ${name}, round ${round}: ${formatNumber(opsPerSecond)}/s, p99 ${formatNumber(p99Ms)} ms`),
  );
  if (on === undefined || off === undefined) throw new BenchError('no measurements were taken');
  const progress = points.includes(0)
    ? 'INVALID: the backup made no progress during a round'
    : `${points.join(' + ')} restore points, at most ${formatNumber(greatestAgeMs / 1_000)} s old, no gaps`;
  return { on: on.median, off: off.median, progress };
}
