// The workloads of `bench:redis`, the interface of its systems, and the system that uses eraft's native protocol.
import type { BenchContext } from '../lib/command.js';
import { EraftCluster } from '../lib/eraft-cluster.js';
import { fillEraft, type LoadMetrics, runEraftLoad, warmUpEraft } from '../lib/eraft-load.js';

export const WORKLOADS = ['put', 'get'] as const;
export type Workload = (typeof WORKLOADS)[number];
export const PIPELINES: readonly number[] = [1, 16];
export const CONNECTIONS = 50;
export const VALUE_BYTES = 256;
/** The same length as the keys of redis-benchmark. */
export const KEY_BYTES = 16;

export interface Scenario {
  readonly workload: Workload;
  /** Operations in flight per connection. */
  readonly pipeline: number;
  readonly keys: number;
}

/** The `-resp` systems use the Redis protocol and are driven by redis-benchmark. The `-3` systems have three nodes. */
export const ERAFT_SYSTEMS = ['eraft', 'eraft-3', 'eraft-resp', 'eraft-3-resp'] as const;
export const SYSTEMS = [...ERAFT_SYSTEMS, 'redis'] as const;
export type SystemName = (typeof SYSTEMS)[number];

export interface RedisBenchSystem {
  readonly name: SystemName;
  readonly pids: readonly number[];
  /** Writes every key once. */
  fill(keys: number): Promise<void>;
  warmUp(workload: Workload, keys: number, operations: number): Promise<void>;
  load(scenario: Scenario, seconds: number): Promise<LoadMetrics>;
}

export async function startEraft(
  { workspace, logProgress }: BenchContext,
  name: 'eraft' | 'eraft-3',
  nodes: number,
): Promise<RedisBenchSystem> {
  const cluster = await EraftCluster.start(workspace, { nodes, name });
  const sizes = { keyBytes: KEY_BYTES, valueBytes: VALUE_BYTES };
  return {
    name,
    pids: cluster.pids,
    fill: (keys) => {
      logProgress(`filling ${name} with ${keys} keys`);
      return fillEraft(workspace, cluster, keys, sizes);
    },
    warmUp: (workload, keys, operations) => warmUpEraft(workspace, cluster, { ...sizes, workload, keys }, operations),
    load: ({ workload, pipeline, keys }, seconds) =>
      runEraftLoad(workspace, cluster, {
        ...sizes,
        workload,
        connections: CONNECTIONS,
        inFlight: pipeline,
        seconds,
        keys,
      }),
  };
}
