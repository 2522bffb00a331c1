// Computes the time series for the web console's charts of the last hour. Each point is the difference between the
// `vitals` in two consecutive statuses of the cluster.
import type { NodeStatus } from '../proto/status.js';
import type { Vitals } from '../proto/vitals.js';

export const SAMPLE_INTERVAL_MS = 5_000;
const TREND_WINDOW_MS = 3_600_000;

/** Measurements aggregated over all nodes that responded. A field is null if nothing was measured. */
export interface TrendPoint {
  readonly timeMs: number;
  readonly writesPerSecond: number | null;
  readonly readsPerSecond: number | null;
  readonly writeMsP50: number | null;
  readonly writeMsP99: number | null;
  /** `logBytes` and `storeBytes` are the maximum over the nodes. */
  readonly logBytes: number;
  readonly storeBytes: number;
}

/**
 * A node that restarted between the two statuses is left out of rates and latencies, because its counters were reset.
 */
export function computeTrendPoint(
  timeMs: number,
  previousNodes: readonly NodeStatus[],
  currentNodes: readonly NodeStatus[],
): TrendPoint {
  const vitalsPairs = currentNodes.flatMap(({ id, vitals: current }) => {
    const previous = previousNodes.find((node) => node.id === id)?.vitals;
    return current && previous?.startedMs === current.startedMs && previous.uptimeMs < current.uptimeMs
      ? [{ previous, current }]
      : [];
  });
  const sum = (select: (current: Vitals, previous: Vitals) => number): number =>
    vitalsPairs.reduce((total, { current, previous }) => total + select(current, previous), 0);
  const rate = (counter: 'writes' | 'reads'): number | null =>
    vitalsPairs.length === 0
      ? null
      : toFourSignificantDigits(
          sum(
            (current, previous) =>
              (1000 * (current[counter] - previous[counter])) / (current.uptimeMs - previous.uptimeMs),
          ),
        );
  // `writeSeconds` is a histogram of write latencies, with the same bucket bounds on every node.
  const { bounds = [], counts = [] } = vitalsPairs[0]?.current.writeSeconds ?? {};
  const bucketDeltas = counts.map((_, i) =>
    sum((current, previous) => (current.writeSeconds.counts[i] ?? 0) - (previous.writeSeconds.counts[i] ?? 0)),
  );
  return {
    timeMs,
    writesPerSecond: rate('writes'),
    readsPerSecond: rate('reads'),
    writeMsP50: quantileMs(0.5, bounds, bucketDeltas),
    writeMsP99: quantileMs(0.99, bounds, bucketDeltas),
    logBytes: Math.max(0, ...currentNodes.map(({ logBytes = 0 }) => logBytes)),
    storeBytes: Math.max(0, ...currentNodes.map(({ storeBytes = 0 }) => storeBytes)),
  };
}

/**
 * Appends `newer` to `points` and keeps the last hour. If the clock was set back, existing points that now lie in the
 * future are dropped.
 */
export function appendTrendPoints(points: readonly TrendPoint[], newer: readonly TrendPoint[]): readonly TrendPoint[] {
  const [first, last] = [newer[0], newer.at(-1)];
  if (first === undefined || last === undefined) return points;
  const kept = points.filter(({ timeMs }) => timeMs < first.timeMs && timeMs >= last.timeMs - TREND_WINDOW_MS);
  // The window has a point at both of its ends, hence one more point than intervals.
  return [...kept, ...newer].slice(-1 - TREND_WINDOW_MS / SAMPLE_INTERVAL_MS);
}

/** Estimates a quantile from histogram buckets (bounds in seconds), interpolating linearly within a bucket. */
function quantileMs(quantile: number, bounds: readonly number[], counts: readonly number[]): number | null {
  let rank = quantile * counts.reduce((total, count) => total + count, 0);
  for (const [i, count] of counts.entries()) {
    const low = bounds[i - 1] ?? 0;
    if (count > 0 && rank <= count)
      return toFourSignificantDigits(1000 * (low + (((bounds[i] ?? low) - low) * rank) / count));
    rank -= count;
  }
  return null;
}

function toFourSignificantDigits(value: number): number {
  return Number(value.toPrecision(4));
}
