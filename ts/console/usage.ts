// Turns the cumulative counters in two consecutive statuses into rates.
import type { ClusterStatus } from '../proto/status.js';
import type { ShardUsage } from '../proto/vitals.js';

export type ShardFigures = ShardUsage & { readonly opsPerSecond: number | undefined };

export interface Usage {
  /** By node id. 100 stands for one fully used core. */
  readonly cpuPercent: ReadonlyMap<number, number | undefined>;
  /** By shard id. */
  readonly shards: ReadonlyMap<number, ShardFigures>;
}

export function computeUsage(previous: ClusterStatus | undefined, current: ClusterStatus): Usage {
  const cpuPercent = new Map<number, number | undefined>();
  const shards = new Map<number, ShardFigures>();
  for (const { id, vitals, shardUsage = [] } of current.nodes) {
    if (vitals === undefined) continue;
    // A restart resets the counters.
    const before = previous?.nodes.find((node) => node.id === id && node.vitals?.startedMs === vitals.startedMs);
    const elapsedMs = vitals.uptimeMs - (before?.vitals?.uptimeMs ?? 0);
    const increasePer = (periodMs: number, from: number | undefined, to: number): number | undefined =>
      from === undefined || to < from || elapsedMs <= 0 ? undefined : Math.round(((to - from) * periodMs) / elapsedMs);
    // The milliseconds of CPU time per 100 ms are a percentage.
    cpuPercent.set(id, increasePer(100, before?.vitals?.cpuMs, vitals.cpuMs));
    const operationsBefore = new Map(before?.shardUsage?.map(({ shard, operations }) => [shard, operations]));
    for (const usage of shardUsage) {
      const opsPerSecond = increasePer(1_000, operationsBefore.get(usage.shard), usage.operations);
      shards.set(usage.shard, { ...usage, opsPerSecond });
    }
  }
  return { cpuPercent, shards };
}
