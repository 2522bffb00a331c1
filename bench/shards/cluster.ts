// Helpers for benchmarks on a sharded cluster. A shard is a key range that one Raft group serves.
import { keyAt } from '../../ts/cli/bench/keys.js';
import { Client } from '../../ts/client/client.js';
import type { BenchContext } from '../lib/command.js';
import { EraftCluster, type EraftClusterOptions } from '../lib/eraft-cluster.js';
import { trackCpuUsage, waitUntilIdle } from '../lib/processes.js';

export const NODES = [1, 2, 3] as const;
export const KEY_BYTES = 8;
/** Long, because the duration of a move or split depends on the amount of data. */
export const LONG_TIMEOUT_MS = 600_000;
const IDLE_WAIT_OPTIONS = { timeoutMs: 30_000 };

export interface ShardedCluster {
  readonly cluster: EraftCluster;
  readonly client: Client;
}

/** Starts a cluster, by default of three nodes, and a client, calls `run`, and then stops both. */
export async function withCluster<T>(
  { workspace }: BenchContext,
  name: string,
  run: (shardedCluster: ShardedCluster) => Promise<T>,
  options: Partial<Pick<EraftClusterOptions, 'nodes' | 'flags'>> = {},
): Promise<T> {
  const cluster = await EraftCluster.start(workspace, { nodes: NODES.length, name, ...options });
  try {
    const client = await Client.connect(cluster.endpoints, { timeoutMs: LONG_TIMEOUT_MS });
    try {
      return await run({ cluster, client });
    } finally {
      await client.close({ timeoutMs: 1_000 });
    }
  } finally {
    await cluster.stop();
  }
}

/** Splits the numbered keys from 0 to `keys` into `shards` equal ranges, and waits until the nodes are idle. */
export async function splitEvenly(
  { cluster, client }: ShardedCluster,
  shards: number,
  keys: number,
  logProgress: BenchContext['logProgress'],
): Promise<void> {
  const started = performance.now();
  // With more than three nodes, the first split reduces the number of replicas to three, which requires `force`.
  for (let i = 1; i < shards; i++)
    await client.cluster.split(keyAt(Math.floor((i * keys) / shards), KEY_BYTES), { force: true });
  const ms = performance.now() - started;
  logProgress(`${shards} shards, ${(ms / Math.max(1, shards - 1)).toFixed(1)} ms per split`);
  await waitUntilIdle(cluster.pids, IDLE_WAIT_OPTIONS);
}

/** Returns the CPU usage of the busiest process over `seconds`, as a percentage of one core. */
export async function maxCpuPercent(pids: readonly number[], seconds: number): Promise<number> {
  const cpuUsages = pids.map(trackCpuUsage);
  await new Promise((resolve) => setTimeout(resolve, seconds * 1_000));
  return 100 * Math.max(...cpuUsages.map((usage) => usage()));
}
