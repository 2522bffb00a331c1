// Compares two builds, and decides whether a figure has changed.
//
// A round gives one ratio per figure. Rounds have their own processes, so these ratios are independent, and Student's t
// distribution gives a confidence interval for the mean of their logarithms. Only the figures that a scenario names as
// its *gates* decide the overall verdict.
import { meanInterval } from '../../ts/cli/bench/statistics.js';
import type { Row } from './rounds.js';
import { busyThreads, keysOf, median } from './samples.js';
import { CLIENT_CPU, CPU, type Figures, RATE, type Sample, TOTAL_CPU } from './scenario.js';
import { formatNumber, formatRatio, type Table } from './tables.js';

/** A ratio closer to 1 than this does not count as a change, however certain it is. */
const SMALLEST_CHANGE = 1.05;
/** A figure that is neither better nor worse is inconclusive if its interval reaches this ratio or the inverse. */
const LARGEST_UNDETECTED_CHANGE = 1.2;

export type Verdict = 'worse' | 'better' | 'no change' | 'inconclusive';

/** The geometric mean of after / before, and the limits of its confidence interval. */
interface Ratio {
  readonly mean: number;
  readonly low: number;
  readonly high: number;
}

export interface Change {
  readonly case: string;
  readonly system: string;
  readonly figure: string;
  readonly isGate: boolean;
  /** The medians of the rounds. */
  readonly before: number;
  readonly after: number;
  /** Absent if the figure was zero in any round, as a count of failures usually is. */
  readonly ratio?: Ratio;
  readonly verdict: Verdict;
}

export interface Comparison {
  /** The level of all intervals. */
  readonly confidence: number;
  readonly changes: readonly Change[];
  /** The most serious verdict of any gate. */
  readonly verdict: Verdict;
}

/** @param rows - Each case and system has two: first that of the older build, then that of the newer. */
export function compareBuilds(rows: readonly Row[], gates: readonly string[]): Comparison {
  const series = rows.flatMap((row, i) => (i % 2 === 0 ? seriesOf(row, rows[i + 1] as Row) : []));
  // Every gate is a chance for a false alarm, so many gates need wider intervals (the Bonferroni correction).
  const confidence = Math.max(0.99, 1 - 0.05 / series.filter(({ figure }) => gates.includes(figure)).length);
  const changes = series.map(({ before, after, ...names }) => ({
    ...names,
    isGate: gates.includes(names.figure),
    before: median(before),
    after: median(after),
    ...judge(names.figure, before, after, confidence),
  }));
  const verdicts = changes.filter(({ isGate }) => isGate).map(({ verdict }) => verdict);
  const bySeverity = ['worse', 'inconclusive', 'better', 'no change'] as const;
  return { confidence, changes, verdict: bySeverity.find((each) => verdicts.includes(each)) ?? 'inconclusive' };
}

/** Returns the values of each figure and of each busy thread in every round. A thread that did not exist has zero. */
function seriesOf(older: Row, newer: Row) {
  const samples = [...newer.rounds, ...older.rounds];
  const busy = keysOf(samples.map(({ threads = {} }) => busyThreads(threads))).sort();
  const withThreads = ({ figures, threads }: Sample): Figures => ({
    ...withTotalCpu(figures),
    ...Object.fromEntries(busy.map((name) => [`${name}, µs`, threads?.[name] ?? 0])),
  });
  return keysOf(samples.map(withThreads)).map((figure) => {
    const valuesOf = ({ rounds }: Row): number[] => rounds.map((sample) => withThreads(sample)[figure] ?? 0);
    return { case: newer.case, system: newer.system, figure, before: valuesOf(older), after: valuesOf(newer) };
  });
}

function withTotalCpu(figures: Figures): Figures {
  const { [CPU]: servers, [CLIENT_CPU]: client } = figures;
  return servers === undefined || client === undefined ? figures : { ...figures, [TOTAL_CPU]: servers + client };
}

function judge(figure: string, before: readonly number[], after: readonly number[], confidence: number) {
  const pairs = after.map((value, round) => [before[round] as number, value] as const);
  if (pairs.flat().includes(0)) {
    const { low, high } = meanInterval(
      pairs.map(([older, newer]) => newer - older),
      confidence,
    );
    const hasAppeared = Math.max(...before) === 0 && median(after) > 0;
    return { verdict: hasAppeared || low > 0 ? 'worse' : high < 0 ? 'better' : 'no change' } as const;
  }
  const logarithm = meanInterval(
    pairs.map(([older, newer]) => Math.log(newer / older)),
    confidence,
  );
  const ratio = { mean: Math.exp(logarithm.mean), low: Math.exp(logarithm.low), high: Math.exp(logarithm.high) };
  return { ratio, verdict: verdictOnCost(asCost(figure, ratio)) };
}

/** Returns a ratio for which higher is worse. */
function asCost(figure: string, ratio: Ratio): Ratio {
  return figure === RATE ? { mean: 1 / ratio.mean, low: 1 / ratio.high, high: 1 / ratio.low } : ratio;
}

function verdictOnCost(cost: Ratio): Verdict {
  const { mean, low, high } = cost;
  if (low > 1 && mean >= SMALLEST_CHANGE) return 'worse';
  if (high < 1 && mean <= 1 / SMALLEST_CHANGE) return 'better';
  return excludesLargeChange(cost) ? 'no change' : 'inconclusive';
}

const excludesLargeChange = ({ low, high }: Ratio): boolean =>
  low > 1 / LARGEST_UNDETECTED_CHANGE && high < LARGEST_UNDETECTED_CHANGE;

/**
 * Returns whether there have been enough rounds: one gate is clearly worse, or each is clearly better or has a narrow
 * interval around 1. Every look at the data is another chance for a false alarm, so a change ends the run early only if
 * its whole interval is beyond `SMALLEST_CHANGE`.
 */
export function isDecided({ changes }: Comparison): boolean {
  const costs = changes.flatMap(({ isGate, figure, ratio }) => (isGate && ratio ? [asCost(figure, ratio)] : []));
  if (costs.some(({ low }) => low > SMALLEST_CHANGE)) return true;
  return costs.every((cost) => cost.high < 1 / SMALLEST_CHANGE || excludesLargeChange(cost));
}

export function comparisonTable({ changes, confidence }: Comparison, olderName: string, newerName: string): Table {
  const rows = changes.map(({ ratio, ...change }, i) => {
    const continuesRow = changes[i - 1]?.case === change.case && changes[i - 1]?.system === change.system;
    return [
      ...(continuesRow ? ['', ''] : [change.case, change.system]),
      change.figure,
      ...[change.before, change.after].map(formatNumber),
      ...(ratio ? [formatRatio(ratio.mean), `${formatNumber(ratio.low)} to ${formatNumber(ratio.high)}`] : ['-', '']),
      change.isGate ? change.verdict : '',
    ];
  });
  const interval = `${formatNumber(100 * confidence)} % interval`;
  return [['Case', 'System', 'Figure', olderName, newerName, 'Ratio', interval, 'Verdict'], ...rows];
}
