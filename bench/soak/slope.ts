// Estimates the trend of a noisy series in a way that is robust against outliers.

export interface Point {
  readonly x: number;
  readonly y: number;
}

export interface Slope {
  /** The median of the slopes of all pairs of points. */
  readonly estimate: number;
  /** `low` and `high` bound the 95% confidence interval of the slope, assuming independent points. */
  readonly low: number;
  readonly high: number;
}

const Z_95 = 1.96;

/**
 * The Theil–Sen estimator with Sen's confidence bounds. It tolerates up to 29% outliers.
 * Source: Sen, Estimates of the Regression Coefficient Based on Kendall's Tau, JASA 63, 1968.
 *
 * @param points - At least two points, with distinct x values.
 */
export function theilSen(points: readonly Point[]): Slope {
  const slopes: number[] = [];
  for (const [i, a] of points.entries()) {
    for (const b of points.slice(i + 1)) slopes.push((b.y - a.y) / (b.x - a.x));
  }
  if (slopes.length === 0) throw new RangeError('a slope requires at least two points');
  slopes.sort((a, b) => a - b);
  const n = points.length;
  // The square root is the standard deviation of Kendall's S if there is no trend.
  const margin = Z_95 * Math.sqrt((n * (n - 1) * (2 * n + 5)) / 18);
  const slopeAt = (rank: number): number => slopes[Math.min(slopes.length - 1, Math.max(0, rank))] ?? Number.NaN;
  const medianSlope = (slopeAt((slopes.length - 1) >> 1) + slopeAt(slopes.length >> 1)) / 2;
  const low = Math.floor((slopes.length - margin) / 2) - 1;
  return { estimate: medianSlope, low: slopeAt(low), high: slopeAt(slopes.length - 1 - low) };
}
