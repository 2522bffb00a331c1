// Measures what watchers cost the writers of their shard.
import { setTimeout as delay } from 'node:timers/promises';
import { Client } from '../../ts/client/client.js';
import type { BenchContext } from '../lib/command.js';
import { cpuMicrosOf } from '../lib/processes.js';
import { formatNumber } from '../lib/report.js';
import { median } from '../lib/rounds.js';
import { LONG_TIMEOUT_MS, type ShardedCluster, withCluster } from '../shards/cluster.js';
import { runClosedLoop, SCATTER_PRIME } from './closed-loop.js';

const ROUNDS = 3;
const KEYS = 10_000;
const VALUE = 'v'.repeat(256);
/** The time for watches to reach the node, and for the background work of the previous trial to end. */
const SETTLE_MS = 1_000;

export interface WatchOptions {
  /** The duration of each trial. */
  readonly seconds: number;
  /** A number of watchers to measure in addition to none and one. */
  readonly watchers?: number;
}

export interface WatchTrial {
  readonly watchers: number;
  readonly putsPerSecond: number;
  /** The CPU time of all nodes. */
  readonly cpuMicrosPerPut: number;
  /** The time to deliver one change to every watcher. */
  readonly deliveryMs: number;
}

export interface WatchResult {
  /** The medians for each number of watchers, in ascending order. */
  readonly medians: readonly WatchTrial[];
  /** Puts per second with one watcher, divided by those without. The median of the rounds. */
  readonly oneWatcherRatio: number;
}

/** Measures puts with idle watchers on the leader, whose prefixes sort between the written keys but match none. */
async function runTrial({ client, cluster }: ShardedCluster, watchers: number, seconds: number): Promise<WatchTrial> {
  await using watchClient = await Client.connect(cluster.endpoints, { timeoutMs: LONG_TIMEOUT_MS });
  const firstEvents = Array.from({ length: watchers }, (_, i) =>
    watchClient
      .watch({ prefix: `${i}/` })
      [Symbol.asyncIterator]()
      .next(),
  );
  await delay(watchers > 1 ? 2 * SETTLE_MS : SETTLE_MS);
  const [end, cpuBefore] = [performance.now() + seconds * 1_000, cpuMicrosOf(cluster.pids)];
  const puts = await runClosedLoop(
    () => performance.now() < end,
    (i) => client.put(`${(i * SCATTER_PRIME) % KEYS}`, VALUE),
  );
  const cpuMicrosPerPut = (cpuMicrosOf(cluster.pids) - cpuBefore) / puts;
  const started = performance.now();
  const matchingPuts = runClosedLoop(
    (i) => i < watchers,
    (i) => client.put(`${i}/`, VALUE),
  );
  await Promise.all([...firstEvents, matchingPuts]);
  return { watchers, putsPerSecond: puts / seconds, cpuMicrosPerPut, deliveryMs: performance.now() - started };
}

function medianTrial(trials: readonly WatchTrial[], watchers: number): WatchTrial {
  const matching = trials.filter((trial) => trial.watchers === watchers);
  const medianOf = (name: keyof WatchTrial): number => median(matching.map((trial) => trial[name]));
  return {
    watchers,
    putsPerSecond: medianOf('putsPerSecond'),
    cpuMicrosPerPut: medianOf('cpuMicrosPerPut'),
    deliveryMs: medianOf('deliveryMs'),
  };
}

async function runRounds(
  unwatched: ShardedCluster,
  watched: ShardedCluster,
  { seconds, watchers }: WatchOptions,
): Promise<WatchResult> {
  // Warm up. This also fills the change log, so that the trials pay for trimming it.
  await runTrial(unwatched, 0, seconds);
  await runTrial(watched, 1, seconds);
  const trials: WatchTrial[] = [];
  const ratios: number[] = [];
  for (let round = 0; round < ROUNDS; round++) {
    const [none, one] = [await runTrial(unwatched, 0, seconds), await runTrial(watched, 1, seconds)];
    ratios.push(one.putsPerSecond / none.putsPerSecond);
    trials.push(none, one);
    if (watchers !== undefined) trials.push(await runTrial(watched, watchers, seconds));
  }
  const counts = new Set(trials.map((trial) => trial.watchers));
  return { medians: [...counts].map((count) => medianTrial(trials, count)), oneWatcherRatio: median(ratios) };
}

/**
 * Measures put throughput with and without watchers. The trials alternate, because the machine's speed fluctuates. That
 * takes two clusters, because a shard records its changes for minutes after its last watcher has left.
 */
export function measureWatchers(context: BenchContext, options: WatchOptions): Promise<WatchResult> {
  return withCluster(context, 'unwatched', (unwatched) =>
    withCluster(context, 'watched', (watched) => runRounds(unwatched, watched, options)),
  );
}

export function describeWatchers({ medians, oneWatcherRatio }: WatchResult): string[] {
  const lines = medians.map(
    ({ watchers, putsPerSecond, cpuMicrosPerPut, deliveryMs }) =>
      `${watchers} watchers on other keys: ${formatNumber(putsPerSecond)} puts/s, ${formatNumber(cpuMicrosPerPut)} µs of node CPU per put; ${formatNumber(deliveryMs)} ms to deliver one change to every watcher`,
  );
  return [...lines, `puts/s with one watcher / without: ${oneWatcherRatio.toFixed(2)}`];
}
