// Compares two builds, and decides whether a figure has changed.
//
// A round gives one ratio per figure. Rounds have their own processes, so these ratios are independent, and Student's t
// distribution gives a confidence interval for the mean of their logarithms.
import { meanInterval } from '../../ts/cli/bench/statistics.js';
import type { Row } from './rounds.js';
import { busyThreads, keysOf, median } from './samples.js';
import { type Figures, RATE, type Sample } from './scenario.js';
import { formatNumber, formatRatio, type Table } from './tables.js';

/** High, because every case has several figures, and each is a chance for a false alarm. */
export const CONFIDENCE = 0.99;
/** A smaller ratio does not count as a change, however certain it is. */
const CHANGE_MIN = 1.05;
/** "No change" means that the interval excludes a change by this ratio. */
const CHANGE_EXCLUDED = 1.2;
/** More rounds follow while the upper limit of an interval exceeds its estimate by more than this ratio. */
const MARGIN_MAX = 1.1;

export type Verdict = 'worse' | 'better' | 'no change' | 'inconclusive';

export interface Change {
  readonly case: string;
  readonly system: string;
  readonly figure: string;
  readonly isGate: boolean;
  /** The medians of the rounds. */
  readonly before: number;
  readonly after: number;
  /** The geometric mean of after / before. `low` and `high` are the limits of its confidence interval. */
  readonly ratio: number;
  readonly low: number;
  readonly high: number;
  readonly verdict: Verdict;
}

/** @param rows - For each case and system, the row of the older build and then that of the newer, with two or more rounds. */
export function compareBuilds(rows: readonly Row[], gates: readonly string[]): Change[] {
  const changes: Change[] = [];
  for (let i = 0; i < rows.length; i += 2) {
    const pair = rows.slice(i, i + 2) as [Row, Row];
    const [before = [], after = []] = figuresByRound(pair);
    for (const figure of keysOf([...after, ...before])) {
      const valuesIn = (rounds: readonly Figures[]) => rounds.map((figures) => figures[figure] ?? 0);
      const change = compareValues(figure, valuesIn(before), valuesIn(after));
      if (change)
        changes.push({ case: pair[0].case, system: pair[0].system, isGate: gates.includes(figure), ...change });
    }
  }
  return changes;
}

/** Returns the figures of each row and round, together with the threads that are busy in any of them. */
function figuresByRound(rows: readonly Row[]): Figures[][] {
  const busy = keysOf(rows.flatMap(({ rounds }) => rounds.map(({ threads = {} }) => busyThreads(threads)))).sort();
  const withThreads = ({ figures, threads }: Sample): Figures => ({
    ...figures,
    ...Object.fromEntries(busy.map((name) => [`${name}, µs`, threads?.[name] ?? 0])),
  });
  return rows.map(({ rounds }) => rounds.map(withThreads));
}

function compareValues(figure: string, before: readonly number[], after: readonly number[]) {
  const logarithms = after.map((value, round) => Math.log(value / (before[round] ?? 0)));
  if (!logarithms.every(Number.isFinite)) return undefined;
  const interval = meanInterval(logarithms, CONFIDENCE);
  const [ratio, low, high] = [Math.exp(interval.mean), Math.exp(interval.low), Math.exp(interval.high)];
  const verdict = figure === RATE ? verdictOnCost(1 / ratio, 1 / high, 1 / low) : verdictOnCost(ratio, low, high);
  return { figure, before: median(before), after: median(after), ratio, low, high, verdict };
}

function verdictOnCost(ratio: number, low: number, high: number): Verdict {
  if (low > 1 && ratio >= CHANGE_MIN) return 'worse';
  if (high < 1 && ratio <= 1 / CHANGE_MIN) return 'better';
  return high < CHANGE_EXCLUDED && low > 1 / CHANGE_EXCLUDED ? 'no change' : 'inconclusive';
}

/**
 * Returns whether there have been enough rounds. Only the widths of the intervals decide that. Stopping as soon as a
 * difference is significant would make false alarms more frequent than `CONFIDENCE` allows.
 */
export function isPrecise(changes: readonly Change[]): boolean {
  return changes.every(({ isGate, ratio, high }) => !isGate || high / ratio <= MARGIN_MAX);
}

export function overallVerdict(changes: readonly Change[]): Verdict {
  const verdicts = changes.filter(({ isGate }) => isGate).map(({ verdict }) => verdict);
  const bySeverity = ['worse', 'inconclusive', 'better', 'no change'] as const;
  return bySeverity.find((verdict) => verdicts.includes(verdict)) ?? 'inconclusive';
}

export function changesTable(changes: readonly Change[], beforeName: string, afterName: string): Table {
  const rows = changes.map((change, i) => {
    const continuesRow = changes[i - 1]?.case === change.case && changes[i - 1]?.system === change.system;
    return [
      ...(continuesRow ? ['', ''] : [change.case, change.system]),
      change.figure,
      ...[change.before, change.after].map(formatNumber),
      formatRatio(change.ratio),
      `${formatNumber(change.low)} to ${formatNumber(change.high)}`,
      change.isGate ? change.verdict : '',
    ];
  });
  const interval = `${100 * CONFIDENCE} % interval`;
  return [['Case', 'System', 'Figure', beforeName, afterName, 'Ratio', interval, 'Verdict'], ...rows];
}
