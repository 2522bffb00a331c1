// Measures the impact on writes when a large shard splits or moves, both on that shard and on another one.
import { setTimeout as delay } from 'node:timers/promises';
import { prefillKeys } from '../../ts/cli/bench/load-generator.js';
import { Recorder } from '../../ts/cli/bench/recorder.js';
import type { Client } from '../../ts/client/client.js';
import { WriteGapTracker } from '../failover/write-gap-tracker.js';
import type { BenchContext } from '../lib/command.js';
import { BenchError } from '../lib/errors.js';
import { waitUntilIdle } from '../lib/processes.js';
import { formatNumber } from '../lib/report.js';
import { type LoadTarget, SteadyLoad } from '../soak/steady-load.js';
import { LONG_TIMEOUT_MS, type ShardedCluster, withCluster } from './cluster.js';
import { type GoalResult, goalResult } from './goals.js';
import { fillPlan, steadyPlan } from './plans.js';

export interface SplitMoveOptions {
  readonly megabytes: number;
  /** Total puts per second. Half of them go to the large shard. */
  readonly rate: number;
  /**
   * The duration of the baseline measurement, and the minimum duration of the measurement that starts with the split or
   * move.
   */
  readonly seconds: number;
}

/** The large shard holds the keys with these two prefixes, and is split between them. */
const HALF_PREFIXES = ['a', 'b'] as const;
const OTHER_SHARD_PREFIX = 'c';

const LONG_TIMEOUT = { timeoutMs: LONG_TIMEOUT_MS };

export function measureSplit(options: SplitMoveOptions, context: BenchContext): Promise<GoalResult[]> {
  return withCluster(context, 'split', async (shardedCluster) => {
    const { client } = shardedCluster;
    await client.cluster.split(OTHER_SHARD_PREFIX);
    await fillHalves(shardedCluster, options, context);
    const splitOrMove = (): Promise<unknown> => client.cluster.split(HALF_PREFIXES[1], LONG_TIMEOUT);
    const impact = await measureWriteImpact(client, options, splitOrMove);
    return [
      goalResult('splitGap', impact.gapMs, describeGap(impact)),
      goalResult('splitP99', impact.p99Ms / impact.p99BeforeMs, describeP99(impact)),
    ];
  });
}

/**
 * Moves a shard, and therefore its leader, from node 1 to node 2. The shard has a single replica, because with three
 * replicas on three nodes it would have nowhere to move.
 */
export function measureMove(options: SplitMoveOptions, context: BenchContext): Promise<GoalResult[]> {
  return withCluster(context, 'move', async (shardedCluster) => {
    const { client } = shardedCluster;
    const { shards } = await client.cluster.split(OTHER_SHARD_PREFIX);
    const shard = shards[0]?.id;
    if (shard === undefined) throw new BenchError('the split returned no shards');
    await client.cluster.move(shard, [1], { ...LONG_TIMEOUT, force: true });
    await fillHalves(shardedCluster, options, context);
    const impact = await measureWriteImpact(client, options, () => client.cluster.move(shard, [2], LONG_TIMEOUT));
    return [
      goalResult('moveGap', impact.gapMs, describeGap(impact)),
      goalResult('moveP99', impact.p99Ms / impact.p99BeforeMs, describeP99(impact)),
    ];
  });
}

/**
 * Fills the large shard, and waits for RocksDB compaction to finish so that its cost does not mask that of the split or
 * move.
 */
async function fillHalves(
  { client, cluster }: ShardedCluster,
  { megabytes, seconds }: SplitMoveOptions,
  { logProgress }: BenchContext,
): Promise<void> {
  logProgress(`writing ${megabytes} MB into one shard`);
  const halves = HALF_PREFIXES.map((prefix) => withPrefix(client, prefix));
  await Promise.all(
    halves.map((half) => prefillKeys(fillPlan(megabytes / HALF_PREFIXES.length), [half], () => undefined)),
  );
  await waitUntilIdle(cluster.pids, { windowMs: seconds * 1_000, timeoutMs: 120_000 });
}

/** Wraps `client` so that it prepends `prefix` to every key. */
function withPrefix(client: Client, prefix: string): LoadTarget {
  return {
    put: (key, value) => client.put(`${prefix}${key}`, value),
    get: (key) => client.get(`${prefix}${key}`),
  };
}

interface WriteImpact {
  /** The longest time without a completed write in either half of the large shard. */
  readonly gapMs: number;
  readonly gapBeforeMs: number;
  /** The p99 latency of writes to the other shard. */
  readonly p99Ms: number;
  readonly p99BeforeMs: number;
  /** The duration of the split or move. */
  readonly seconds: number;
  readonly errors: number;
}

const describeGap = ({ gapBeforeMs, seconds, errors }: WriteImpact): string =>
  `baseline ${formatNumber(gapBeforeMs)} ms; finished in ${formatNumber(seconds)} s, ${errors} errors`;
const describeP99 = ({ p99Ms, p99BeforeMs }: WriteImpact): string =>
  `${formatNumber(p99Ms)} vs ${formatNumber(p99BeforeMs)} ms`;

/** Runs `splitOrMove` under a steady write load, and measures write gaps and latency before and during it. */
async function measureWriteImpact(
  client: Client,
  { rate, seconds }: SplitMoveOptions,
  splitOrMove: () => Promise<unknown>,
): Promise<WriteImpact> {
  const trackers = HALF_PREFIXES.map(() => new WriteGapTracker());
  const otherShardRecorder = new Recorder();
  const loads = HALF_PREFIXES.map(
    (prefix, i) =>
      new SteadyLoad(steadyPlan(rate / 4), [withPrefix(client, prefix)], trackers[i] ?? new WriteGapTracker()),
  );
  loads.push(new SteadyLoad(steadyPlan(rate / 2), [withPrefix(client, OTHER_SHARD_PREFIX)], otherShardRecorder));
  const takeLongestGap = (): number => Math.max(...trackers.map((tracker) => tracker.takeStats().longestMs));
  try {
    await delay(WARMUP_MS);
    takeLongestGap();
    otherShardRecorder.takeRecent();
    await delay(seconds * 1_000);
    const [gapBeforeMs, before] = [takeLongestGap(), otherShardRecorder.takeRecent()];
    const started = performance.now();
    await splitOrMove();
    const eventSeconds = (performance.now() - started) / 1_000;
    await delay(Math.max(0, seconds - eventSeconds) * 1_000);
    const halfStats = trackers.map((tracker) => tracker.takeStats());
    return {
      gapMs: Math.max(...halfStats.map(({ longestMs }) => longestMs)),
      gapBeforeMs,
      p99Ms: otherShardRecorder.takeRecent().p99Us / 1_000,
      p99BeforeMs: before.p99Us / 1_000,
      seconds: eventSeconds,
      errors:
        otherShardRecorder.errors +
        halfStats.flatMap(({ errors: codes }) => Object.values(codes)).reduce((a, b) => a + b, 0),
    };
  } finally {
    await Promise.all(loads.map((load) => load.stop()));
  }
}

const WARMUP_MS = 2_000;
