// Decides at the end of a soak run whether memory, disk usage or latency has drifted upwards.
import { KiB, MiB } from '../../ts/base/limits.js';
import { median } from '../lib/rounds.js';
import { theilSen } from './slope.js';

/** The minimum number of points for a verdict. Three or four points would often increase by chance. */
export const POINTS_MIN = 5;

export type SeriesKind = 'rss' | 'disk' | 'p99';

/**
 * The growth over the whole series that counts as noise: a fraction of the median or an absolute amount, whichever is
 * larger.
 */
const TOLERANCE: Readonly<Record<SeriesKind, { readonly fraction: number; readonly amount: number }>> = {
  rss: { fraction: 0.05, amount: 16 * MiB },
  disk: { fraction: 0.1, amount: 64 * MiB }, // One WAL segment.
  p99: { fraction: 0.25, amount: 1 }, // Milliseconds.
};

export interface Series {
  readonly name: string;
  readonly kind: SeriesKind;
  /** One value per period after the warm-up, in bytes or milliseconds. */
  readonly values: readonly number[];
}

export interface SeriesVerdict {
  readonly name: string;
  readonly kind: SeriesKind;
  readonly verdict: 'steady' | 'drift' | 'too short';
  readonly median: number;
  /** The growth per period. `slopeLow` is the lower bound of its 95% confidence interval. */
  readonly slope: number;
  readonly slopeLow: number;
  /** The growth over the whole series, computed from the slope. Growth up to `tolerance` counts as noise. */
  readonly growth: number;
  readonly tolerance: number;
}

/** Reports drift if the growth is statistically significant and also exceeds the tolerance. */
export function detectDrift({ name, kind, values }: Series): SeriesVerdict {
  const medianValue = values.length === 0 ? Number.NaN : median(values);
  const { fraction, amount } = TOLERANCE[kind];
  const tolerance = Math.max(fraction * medianValue, amount);
  if (values.length < POINTS_MIN) {
    const unknown = { slope: Number.NaN, slopeLow: Number.NaN, growth: Number.NaN };
    return { name, kind, verdict: 'too short', median: medianValue, ...unknown, tolerance };
  }
  const { estimate, low } = theilSen(values.map((y, x) => ({ x, y })));
  const growth = estimate * (values.length - 1);
  const verdict = low > 0 && growth > tolerance ? 'drift' : 'steady';
  return { name, kind, verdict, median: medianValue, slope: estimate, slopeLow: low, growth, tolerance };
}

export type Verdict = 'steady' | 'drift' | 'too short' | 'load not sustained';

export interface AchievedLoad {
  /** The operations per second in each period after the warm-up. */
  readonly perSecond: readonly number[];
  readonly targetRate: number;
  readonly errors: number;
}

const SUSTAINED_FRACTION_MIN = 0.95;

/**
 * Returns the verdict for the whole run. Without drift, a run that missed its target rate or had errors is
 * inconclusive.
 */
export function overallVerdict(series: readonly SeriesVerdict[], load: AchievedLoad): Verdict {
  if (series.some(({ verdict }) => verdict === 'drift')) return 'drift';
  if (load.errors > 0 || load.perSecond.some((rate) => rate < SUSTAINED_FRACTION_MIN * load.targetRate))
    return 'load not sustained';
  return series.some(({ verdict }) => verdict === 'too short') ? 'too short' : 'steady';
}

/** Formats a value of a series: bytes as MiB, and latency as milliseconds. */
export function formatAmount(kind: SeriesKind, value: number): string {
  if (!Number.isFinite(value)) return '-';
  return kind === 'p99' ? `${value.toFixed(2)} ms` : `${(value / KiB / KiB).toFixed(1)} MiB`;
}
