// Decides whether a noisy series, which has one value per round of the endurance test, has drifted upwards.
import { MiB } from '../../ts/base/limits.js';

/** The minimum number of values for a verdict. Three or four values would often increase by chance. */
export const POINTS_MIN = 5;
const Z_95 = 1.96;

/**
 * The growth over the whole series that counts as noise: a fraction of the median or an absolute amount, whichever is
 * larger.
 */
const TOLERANCES = {
  memory: { fraction: 0.05, amount: 16 * MiB },
  disk: { fraction: 0.1, amount: 64 * MiB },
  // In milliseconds. On two shared cores, the p99 of a healthy cluster differs severalfold between rounds. Linear
  // growth exceeds the median once the latency has tripled.
  latency: { fraction: 1, amount: 100 },
};

export type SeriesKind = keyof typeof TOLERANCES;

export interface Drift {
  /** True if the growth is statistically significant and also exceeds the tolerance. */
  readonly hasDrifted: boolean;
  readonly median: number;
  /** The growth over the whole series, computed from its slope. */
  readonly growth: number;
}

/** @param values - At least `POINTS_MIN` values. */
export function detectDrift(kind: SeriesKind, values: readonly number[]): Drift {
  if (values.length < POINTS_MIN) throw new RangeError(`a verdict needs ${POINTS_MIN} values, not ${values.length}`);
  const { slope, lowerBound } = theilSen(values);
  const growth = slope * (values.length - 1);
  const { fraction, amount } = TOLERANCES[kind];
  const tolerance = Math.max(fraction * median(values), amount);
  return { hasDrifted: lowerBound > 0 && growth > tolerance, median: median(values), growth };
}

/**
 * Returns the Theil–Sen slope of equally spaced values, and the lower bound of its 95% confidence interval. The slope
 * is the median of the slopes of all pairs, so it tolerates up to 29% outliers.
 * Source: Sen, Estimates of the Regression Coefficient Based on Kendall's Tau, JASA 63, 1968.
 */
export function theilSen(values: readonly number[]): { readonly slope: number; readonly lowerBound: number } {
  const slopes = values.flatMap((from, i) => values.slice(i + 1).map((to, j) => (to - from) / (j + 1)));
  slopes.sort((a, b) => a - b);
  const n = values.length;
  // The square root is the standard deviation of Kendall's S if there is no trend.
  const margin = Z_95 * Math.sqrt((n * (n - 1) * (2 * n + 5)) / 18);
  const rank = Math.max(0, Math.floor((slopes.length - margin) / 2) - 1);
  return { slope: median(slopes), lowerBound: slopes[rank] ?? Number.NaN };
}

export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  const [lower, upper] = [sorted[(sorted.length - 1) >> 1], sorted[sorted.length >> 1]];
  if (lower === undefined || upper === undefined) throw new RangeError('cannot compute the median of an empty list');
  return (lower + upper) / 2;
}
