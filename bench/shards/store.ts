// Helpers for benchmarks on a sharded three-node cluster.
import { keyAt } from '../../ts/cli/bench/keys.js';
import { Client } from '../../ts/client/client.js';
import type { BenchContext } from '../lib/command.js';
import { EraftCluster } from '../lib/eraft-cluster.js';
import { cpuMicrosOf, untilQuiet } from '../lib/processes.js';

export const NODES = [1, 2, 3] as const;
export const KEY_BYTES = 8;
/** Long, because the duration of a move or split depends on the amount of data. */
export const PATIENCE_MS = 600_000;
const QUIET = { share: 0.1, patienceMs: 30_000 };

export interface ShardedStore {
  readonly cluster: EraftCluster;
  readonly client: Client;
}

/** Starts a cluster and a client, calls `run`, and then stops both. */
export async function withStore<T>(
  { place }: BenchContext,
  name: string,
  work: (store: ShardedStore) => Promise<T>,
  flags: readonly string[] = [],
): Promise<T> {
  const cluster = await EraftCluster.start(place, { replicas: NODES.length, name, flags });
  try {
    const client = await Client.connect(cluster.endpoints, { timeoutMs: PATIENCE_MS });
    try {
      return await work({ cluster, client });
    } finally {
      await client.close({ timeoutMs: 1_000 });
    }
  } finally {
    await cluster.stop();
  }
}

/** Splits the numbered keys from 0 to `keys` into `shards` equal ranges, and waits until the nodes are idle. */
export async function divide(
  { cluster, client }: ShardedStore,
  shards: number,
  keys: number,
  note: BenchContext['note'],
): Promise<void> {
  const started = performance.now();
  for (let i = 1; i < shards; i++) await client.cluster.split(keyAt(Math.floor((i * keys) / shards), KEY_BYTES));
  const ms = performance.now() - started;
  note(`${shards} shards, ${(ms / Math.max(1, shards - 1)).toFixed(1)} ms per split`);
  await untilQuiet(cluster.pids, QUIET);
}

/** Returns the CPU usage of the busiest process over `seconds`, as a percentage of one core. */
export async function processorOf(pids: readonly number[], seconds: number): Promise<number> {
  const read = (): number[] => pids.map((pid) => cpuMicrosOf([pid]));
  const [before, started] = [read(), performance.now()];
  await new Promise((resolve) => setTimeout(resolve, seconds * 1_000));
  const micros = (performance.now() - started) * 1_000;
  return Math.max(...read().map((after, i) => (100 * (after - (before[i] ?? 0))) / micros));
}
