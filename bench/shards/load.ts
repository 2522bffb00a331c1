// Compares the same load on a cluster with many shards and on a cluster with one shard.
import type { BenchContext } from '../lib/command.js';
import { type EraftLoadOptions, type LoadMetrics, runEraftLoad } from '../lib/eraft-load.js';
import { BenchError } from '../lib/errors.js';
import { formatNumber } from '../lib/report.js';
import { type Measurable, measureInterleaved } from '../lib/rounds.js';
import { KEY_BYTES, type ShardedCluster, splitEvenly, withCluster } from './cluster.js';
import { type GoalResult, goalResult } from './goals.js';

export interface LoadOptions {
  readonly shards: number;
  readonly rate: number;
  readonly rounds: number;
  readonly seconds: number;
}

const KEYS = 10_000;

/** Measures puts in a closed loop, where each response triggers the next put, and then at a fixed rate. */
export function measureLoad(options: LoadOptions, context: BenchContext): Promise<GoalResult[]> {
  return withCluster(context, 'one', (one) =>
    withCluster(context, 'many', async (many) => {
      await splitEvenly(many, options.shards, KEYS, context.logProgress);
      const { rate, seconds } = options;
      const closedLoop = { connections: 8, inFlight: 64, seconds };
      const saturated = await compare(one, many, closedLoop, options, context);
      const steady = await compare(one, many, { ...closedLoop, rate }, options, context);
      const formatPair = (a: number, b: number, unit: string): string =>
        `${formatNumber(a)} vs ${formatNumber(b)} ${unit}`;
      const throughput = (name: 'loadSteady' | 'loadThroughput', results: typeof saturated): GoalResult =>
        goalResult(
          name,
          results.many.opsPerSecond / results.one.opsPerSecond,
          formatPair(results.many.opsPerSecond, results.one.opsPerSecond, 'puts/s'),
        );
      return [
        throughput('loadSteady', steady),
        goalResult(
          'loadP99',
          steady.one.p99Ms / steady.many.p99Ms,
          formatPair(steady.one.p99Ms, steady.many.p99Ms, 'ms'),
        ),
        throughput('loadThroughput', saturated),
      ];
    }),
  );
}

async function compare(
  one: ShardedCluster,
  many: ShardedCluster,
  loadShape: Pick<EraftLoadOptions, 'connections' | 'inFlight' | 'seconds' | 'rate'>,
  { rounds }: LoadOptions,
  { workspace, logProgress }: BenchContext,
): Promise<{ readonly one: LoadMetrics; readonly many: LoadMetrics }> {
  const loadOptions = {
    workload: 'put',
    warmupSeconds: 1,
    keys: KEYS,
    keyBytes: KEY_BYTES,
    valueBytes: 256,
    ...loadShape,
  } as const;
  const system = (name: string, { cluster }: ShardedCluster): Measurable<LoadMetrics> => {
    return { name, measure: () => runEraftLoad(workspace, cluster, loadOptions) };
  };
  const results = await measureInterleaved([system('one', one), system('many', many)], rounds, (name, round, metrics) =>
    logProgress(
      `load, ${name}, round ${round}: ${formatNumber(metrics.opsPerSecond)}/s, p99 ${formatNumber(metrics.p99Ms)} ms`,
    ),
  );
  if (results.one === undefined || results.many === undefined) throw new BenchError('no measurements were taken');
  return { one: results.one.median, many: results.many.median };
}
