// Computes the time series for the last hour of a cluster. Each point is derived from two consecutive statuses.
import type { ReplicaStatus } from '../proto/status.js';
import type { Vitals } from '../proto/vitals.js';

export const POINT_EVERY_MS = 5_000;
const TREND_MS = 3_600_000;

/** Measurements aggregated over all nodes that responded. A field is null if nothing was measured. */
export interface Point {
  readonly timeMs: number;
  readonly writesPerSecond: number | null;
  readonly readsPerSecond: number | null;
  readonly writeMsP50: number | null;
  readonly writeMsP99: number | null;
  /** `logBytes` and `storeBytes` are the maximum over the nodes. */
  readonly logBytes: number;
  readonly storeBytes: number;
}

export function pointOf(timeMs: number, before: readonly ReplicaStatus[], replicas: readonly ReplicaStatus[]): Point {
  const pairs = replicas.flatMap(({ id, vitals: now }) => {
    const old = before.find((node) => node.id === id)?.vitals;
    return now && old?.startedMs === now.startedMs && old.uptimeMs < now.uptimeMs ? [{ old, now }] : [];
  });
  const sum = (of: (now: Vitals, old: Vitals) => number): number =>
    pairs.reduce((all, { now, old }) => all + of(now, old), 0);
  const rate = (what: 'writes' | 'reads'): number | null =>
    pairs.length === 0
      ? null
      : short(sum((now, old) => (1000 * (now[what] - old[what])) / (now.uptimeMs - old.uptimeMs)));
  const { bounds = [], counts = [] } = pairs[0]?.now.writeSeconds ?? {};
  const added = counts.map((_, i) =>
    sum((now, old) => (now.writeSeconds.counts[i] ?? 0) - (old.writeSeconds.counts[i] ?? 0)),
  );
  return {
    timeMs,
    writesPerSecond: rate('writes'),
    readsPerSecond: rate('reads'),
    writeMsP50: quantileMs(0.5, bounds, added),
    writeMsP99: quantileMs(0.99, bounds, added),
    logBytes: Math.max(0, ...replicas.map(({ logBytes = 0 }) => logBytes)),
    storeBytes: Math.max(0, ...replicas.map(({ storeBytes = 0 }) => storeBytes)),
  };
}

/**
 * Appends `newer` to `points` and keeps the last hour. If the clock was set back, existing points that now lie in the
 * future are dropped.
 */
export function extended(points: readonly Point[], newer: readonly Point[]): readonly Point[] {
  const [first, last] = [newer[0], newer.at(-1)];
  if (first === undefined || last === undefined) return points;
  const kept = points.filter(({ timeMs }) => timeMs < first.timeMs && timeMs >= last.timeMs - TREND_MS);
  return [...kept, ...newer].slice(-1 - TREND_MS / POINT_EVERY_MS);
}

/** Estimates a quantile from histogram buckets (bounds in seconds), interpolating linearly within a bucket. */
function quantileMs(share: number, bounds: readonly number[], counts: readonly number[]): number | null {
  let rank = share * counts.reduce((all, count) => all + count, 0);
  for (const [i, count] of counts.entries()) {
    const low = bounds[i - 1] ?? 0;
    if (count > 0 && rank <= count) return short(1000 * (low + (((bounds[i] ?? low) - low) * rank) / count));
    rank -= count;
  }
  return null;
}

function short(value: number): number {
  return Number(value.toPrecision(4));
}
