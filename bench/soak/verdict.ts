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
const TOLERANCE: Readonly<Record<SeriesKind, { readonly share: number; readonly amount: number }>> = {
  rss: { share: 0.05, amount: 16 * MiB },
  disk: { share: 0.1, amount: 64 * MiB }, // One WAL segment.
  p99: { share: 0.25, amount: 1 }, // Milliseconds.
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
export function judge({ name, kind, values }: Series): SeriesVerdict {
  const level = values.length === 0 ? Number.NaN : median(values);
  const { share, amount } = TOLERANCE[kind];
  const tolerance = Math.max(share * level, amount);
  if (values.length < POINTS_MIN) {
    const unknown = { slope: Number.NaN, slopeLow: Number.NaN, growth: Number.NaN };
    return { name, kind, verdict: 'too short', median: level, ...unknown, tolerance };
  }
  const { perX, low } = theilSen(values.map((y, x) => ({ x, y })));
  const growth = perX * (values.length - 1);
  const verdict = low > 0 && growth > tolerance ? 'drift' : 'steady';
  return { name, kind, verdict, median: level, slope: perX, slopeLow: low, growth, tolerance };
}

export type Verdict = 'steady' | 'drift' | 'too short' | 'load not sustained';

export interface Held {
  /** The operations per second in each period after the warm-up. */
  readonly perSecond: readonly number[];
  readonly asked: number;
  readonly errors: number;
}

const HELD_SHARE = 0.95;

/**
 * Returns the verdict for the whole run. Without drift, a run that missed its target rate or had errors is
 * inconclusive.
 */
export function overall(series: readonly SeriesVerdict[], held: Held): Verdict {
  if (series.some(({ verdict }) => verdict === 'drift')) return 'drift';
  if (held.errors > 0 || held.perSecond.some((each) => each < HELD_SHARE * held.asked)) return 'load not sustained';
  return series.some(({ verdict }) => verdict === 'too short') ? 'too short' : 'steady';
}

/** Formats a value of a series: bytes as MiB, and latency as milliseconds. */
export function amountOf(kind: SeriesKind, value: number): string {
  if (!Number.isFinite(value)) return '-';
  return kind === 'p99' ? `${value.toFixed(2)} ms` : `${(value / KiB / KiB).toFixed(1)} MiB`;
}
