// Writes a data set that is ten times as large as a node's block cache, and measures gets on it.
//
// RocksDB reads through the operating system's page cache, so a miss in the block cache reaches the disk only if the
// data exceeds the machine's free memory as well. The result includes the disk reads, to show which case was measured.
import { randomFillSync } from 'node:crypto';
import { keyAt } from '../../ts/cli/bench/keys.js';
import type { Client } from '../../ts/client/client.js';
import { type BenchContext, progressLine } from '../lib/command.js';
import type { EraftCluster } from '../lib/eraft-cluster.js';
import { type LoadMetrics, runEraftLoad, type WarmupOptions, warmUpEraft } from '../lib/eraft-load.js';
import { diskReadBytesOf, waitUntilIdle } from '../lib/processes.js';
import { measureInterleaved } from '../lib/rounds.js';
import { KEY_BYTES, type ShardedCluster, withCluster } from '../shards/cluster.js';
import { MIB } from '../shards/plans.js';

/** The cases, each with the fraction of the keys that it reads. */
const KEY_FRACTIONS = { cached: 0.05, uncached: 1 };
export type LargeCase = keyof typeof KEY_FRACTIONS;
export const LARGE_CASES = Object.keys(KEY_FRACTIONS) as readonly LargeCase[];
export const LARGE_DEFAULTS = { cacheMegabytes: 16, cases: LARGE_CASES };

export interface LargeOptions extends WarmupOptions {
  readonly cacheMegabytes: number;
  readonly cases: readonly LargeCase[];
  readonly rounds: number;
  readonly seconds: number;
}

export interface LargeResult {
  readonly cacheBytes: number;
  /** The total size of the values. */
  readonly dataBytes: number;
  /** The size of the smallest of the nodes' stores on disk. */
  readonly storeBytes: number;
  /** The bytes that all nodes read from disk during all rounds. */
  readonly diskReadBytes: number;
  readonly rows: readonly (LoadMetrics & { readonly name: LargeCase })[];
}

const DATA_TO_CACHE_RATIO = 10;
const WRITERS = 512;
const GETS = { workload: 'get', keyBytes: KEY_BYTES, valueBytes: 1_024, connections: 8, inFlight: 64 } as const;

export function measureLargeDataSet(options: LargeOptions, context: BenchContext): Promise<LargeResult> {
  const cacheBytes = options.cacheMegabytes * MIB;
  const dataBytes = DATA_TO_CACHE_RATIO * cacheBytes;
  const keys = dataBytes / GETS.valueBytes;
  const measure = async ({ cluster, client }: ShardedCluster): Promise<LargeResult> => {
    await client.cluster.setSplitLimits({ load: null, size: null });
    context.logProgress(`writing ${dataBytes / MIB} MiB`);
    await writeRandomValues(client, keys);
    await warmUpEraft(context.workspace, cluster, { ...GETS, keys }, options.warmupOps);
    await waitUntilIdle(cluster.pids, { timeoutMs: 60_000 });
    const diskReadBytesBefore = diskReadBytesOf(cluster.pids);
    const rows = await measureGets(cluster, keys, options, context);
    const diskReadBytes = diskReadBytesOf(cluster.pids) - diskReadBytesBefore;
    const storeBytes = Math.min(...(await cluster.nodeSummaries()).map((node) => node.storeBytes));
    return { cacheBytes, dataBytes, storeBytes, diskReadBytes, rows };
  };
  // Memtables serve reads too, so they keep their default proportion to the cache.
  const flags = ['--cache-bytes', String(cacheBytes), '--memtable-bytes', String(cacheBytes / 2)];
  return withCluster(context, 'large', measure, { flags });
}

/** Gives every key a different value, because RocksDB compresses a block in which one random value repeats. */
async function writeRandomValues(client: Client, keys: number): Promise<void> {
  let next = 0;
  const write = async (): Promise<void> => {
    const value = new Uint8Array(GETS.valueBytes);
    while (next < keys) await client.put(keyAt(next++, KEY_BYTES), randomFillSync(value));
  };
  await Promise.all(Array.from({ length: WRITERS }, write));
}

async function measureGets(
  cluster: EraftCluster,
  totalKeys: number,
  { cases, rounds, seconds }: LargeOptions,
  { workspace, logProgress }: BenchContext,
): Promise<LargeResult['rows']> {
  // Enough gets to replace the blocks that the previous case has left in the cache.
  const warmupOperations = Math.ceil((2 * totalKeys) / DATA_TO_CACHE_RATIO);
  const measurables = cases.map((name) => {
    const keys = Math.ceil(totalKeys * KEY_FRACTIONS[name]);
    return { name, measure: () => runEraftLoad(workspace, cluster, { ...GETS, keys, seconds, warmupOperations }) };
  });
  const results = await measureInterleaved(measurables, rounds, (name, round, { opsPerSecond }) =>
    logProgress(progressLine('gets', name, round, rounds, opsPerSecond)),
  );
  return Object.entries(results).map(([name, { median }]) => ({ name: name as LargeCase, ...median }));
}
