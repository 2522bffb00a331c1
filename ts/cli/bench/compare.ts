// Compares saved results, and tells a regression from noise.
import { readFile } from 'node:fs/promises';
import { UsageError } from '../exit.js';
import { formatTable } from '../io.js';
import type { Summary } from './measure.js';
import type { BenchPlan } from './plan.js';
import { type BenchResult, describeCaveats, describeClusterOf, formatLatency, formatNumber } from './report.js';
import { meanInterval, sum } from './statistics.js';
import { failuresOf } from './thresholds.js';

const CONFIDENCE = 0.95;
/** With fewer samples, a gap between two sets of them would often be chance. */
const GAP_SAMPLES_MIN = 3;
/** These parts of a plan do not change the load. */
const IGNORED_FIELDS: readonly string[] = [
  'endpoints',
  'timeoutMs',
  'prefix',
  'keep',
  'fill',
  'seed',
  'seconds',
  'warmupSeconds',
  'warmupOperations',
] satisfies (keyof BenchPlan)[];

interface Metric {
  readonly name: string;
  readonly unit: 'per second' | 'microseconds';
  /** If true, the figure can be missing for reasons other than unanswered operations. */
  readonly isOptional?: boolean;
  /** Returns undefined if the period has no such figure. */
  of(period: Summary & Partial<BenchResult>): number | undefined;
}

export interface Difference {
  readonly rate: number;
  readonly name: string;
  readonly unit: Metric['unit'] | 'percent';
  readonly baseline: number | undefined;
  readonly candidate: number | undefined;
  readonly changePercent?: number;
  /** The confidence interval of the change. Absent without enough samples. */
  readonly intervalPercent?: readonly [low: number, high: number];
  readonly verdict: 'regression' | 'improvement' | 'within tolerance' | 'inconclusive';
}

export interface RunComparison {
  readonly clusters: { readonly baseline: string; readonly candidate: string };
  readonly differences: readonly Difference[];
  readonly warnings: readonly string[];
}

/** The steps of one saved run. */
type Run = readonly BenchResult[];

/** The results of one step in repeated runs. */
type Repetitions = readonly BenchResult[];

/** @throws UsageError unless the file has the complete output of `eraft bench --json`. */
export async function readRun(path: string): Promise<Run> {
  const refuse = (reason: string) =>
    new UsageError(`cannot compare ${path}`, reason, 'save a complete run with eraft bench WORKLOAD --json > FILE');
  const saved = await readFile(path, 'utf8')
    .then(JSON.parse)
    .catch((error: Error) => Promise.reject(refuse(error.message)));
  const steps: Run = Array.isArray(saved?.steps) ? saved.steps : [saved];
  if (steps.length === 0 || !steps.every((step) => step?.plan && step.batches && step.thresholds))
    throw refuse('it is not a result of this version of eraft bench');
  if (saved.interrupted) throw refuse('that run was interrupted');
  return steps;
}

function planDifferences(first: Run, other: Run): string[] {
  if (first.length !== other.length) return [`steps ${first.length} and ${other.length}`];
  return first.flatMap(({ plan }, step) =>
    Object.entries(plan).flatMap(([field, value]) => {
      const otherValue = other[step]?.plan[field as keyof BenchPlan];
      return IGNORED_FIELDS.includes(field) || value === otherValue ? [] : `${field} ${value} and ${otherValue}`;
    }),
  );
}

function metricsOf({ kinds }: BenchResult): Metric[] {
  const latency = (kind: string, percentile: string): Metric => ({
    name: `${kind} ${percentile}`,
    unit: 'microseconds',
    of: (period) => period.kinds[kind]?.percentilesOfAllUs[percentile],
  });
  return [
    {
      name: 'throughput',
      unit: 'per second',
      // The target rate caps the throughput, except in a closed loop (rate 0). A throughput of 0 has no logarithm.
      of: ({ operations, seconds, plan }) => Math.min(operations / seconds, plan?.rate || Infinity) || undefined,
    },
    ...Object.keys(kinds).flatMap((kind) => [latency(kind, 'p50'), latency(kind, 'p99')]),
    {
      name: 'server CPU per operation',
      unit: 'microseconds',
      isOptional: true,
      of: ({ servers }) => servers?.cpuMicrosPerOperation,
    },
  ];
}

/**
 * Returns the mean logarithm of a metric, and its margin of error. Logarithms make the noise relative.
 *
 * The margin comes from the variation between runs. A single run has only its batches. These longer periods are less
 * correlated than single seconds (the method of batch means), but cannot show what differs from one run to the next.
 *
 * The mean is NaN if a run lacks the figure, and the margin is NaN with fewer than two samples.
 */
function estimate(metric: Metric, runs: Repetitions): { mean: number; margin: number; samples: number[] } {
  const logarithmsOf = (periods: readonly Summary[]) => periods.map((period) => Math.log(metric.of(period) ?? NaN));
  const samples = logarithmsOf(runs.length > 1 ? runs : (runs[0]?.batches ?? [])).filter(Number.isFinite);
  const interval = samples.length > 1 ? meanInterval(samples, CONFIDENCE) : undefined;
  const margin = interval ? interval.high - interval.mean : NaN;
  return { mean: sum(logarithmsOf(runs)) / runs.length, margin, samples };
}

/**
 * Returns the gap between two sets of samples, or zero if they overlap. One very bad sample widens the margin of error
 * enough to hide any change, but does not narrow this gap.
 */
function gapBetween(a: readonly number[], b: readonly number[]): number {
  if (Math.min(a.length, b.length) < GAP_SAMPLES_MIN) return 0;
  return Math.max(0, Math.min(...a) - Math.max(...b), Math.min(...b) - Math.max(...a));
}

function compareMetric(metric: Metric, baseline: Repetitions, candidate: Repetitions, tolerancePercent: number) {
  const [before, after] = [estimate(metric, baseline), estimate(metric, candidate)];
  const toValue = (logarithm: number) => (Number.isNaN(logarithm) ? undefined : Math.exp(logarithm));
  const values = {
    name: metric.name,
    unit: metric.unit,
    baseline: toValue(before.mean),
    candidate: toValue(after.mean),
  };
  const change = after.mean - before.mean;
  const margin = Math.hypot(before.margin, after.margin);
  if (Number.isNaN(change)) {
    // A figure that only the baseline has means that too few of the candidate's operations succeeded.
    const isLost = values.baseline !== undefined && metric.isOptional !== true;
    return { ...values, verdict: isLost ? 'regression' : 'inconclusive' } as const;
  }
  const toPercent = (logarithm: number): number => 100 * Math.expm1(logarithm);
  const isWorse = metric.unit === 'per second' ? change < 0 : change > 0;
  const isTolerated = (percent: number): boolean => Math.abs(percent) <= tolerancePercent;
  const isCertain = Math.abs(change) > margin || !isTolerated(toPercent(gapBetween(before.samples, after.samples)));
  const intervalPercent = [toPercent(change - margin), toPercent(change + margin)] as const;
  let verdict: Difference['verdict'];
  if (intervalPercent.every(isTolerated)) verdict = 'within tolerance';
  else if (!isCertain || isTolerated(toPercent(change))) verdict = 'inconclusive';
  else verdict = isWorse ? 'regression' : 'improvement';
  return { ...values, changePercent: toPercent(change), ...(!Number.isNaN(margin) && { intervalPercent }), verdict };
}

/** Failures are not noise, so any increase beyond the tolerance is a regression. */
function compareFailures(baselineRuns: Repetitions, candidateRuns: Repetitions, tolerancePercent: number) {
  const percentOf = (runs: Repetitions): number => sum(runs.map((run) => failuresOf(run).percent)) / runs.length;
  const [baseline, candidate] = [percentOf(baselineRuns), percentOf(candidateRuns)];
  const verdict = candidate > baseline * (1 + tolerancePercent / 100) ? 'regression' : 'within tolerance';
  return { name: 'errors', unit: 'percent', baseline, candidate, verdict } as const;
}

/** Copies of a run do not vary, so they would make any change look certain. */
function rejectDuplicates(runs: readonly Run[]): void {
  const startTimes = runs.map(([first]) => first?.startedAt);
  const repeated = startTimes.find((time, i) => startTimes.indexOf(time) !== i);
  if (repeated === undefined) return;
  const reason = `several results started at ${repeated}`;
  throw new UsageError(
    'the same run is given more than once',
    reason,
    'name each run once, and add runs by repeating the benchmark',
  );
}

/** @throws UsageError if a run is given twice, or if the runs have different loads and `force` is not set. */
export function compareRuns(
  baselines: readonly Run[],
  candidates: readonly Run[],
  { tolerancePercent, force }: { tolerancePercent: number; force: boolean },
): RunComparison {
  rejectDuplicates([...baselines, ...candidates]);
  const [first = []] = baselines;
  const mismatch = [...new Set([...baselines, ...candidates].flatMap((run) => planDifferences(first, run)))].join(', ');
  if (mismatch !== '' && !force)
    throw new UsageError('the runs have different loads', mismatch, 'repeat a run with equal options, or add --force');
  const differences = first.flatMap((result, step) => {
    const resultsOf = (runs: readonly Run[]): Repetitions => runs.flatMap((run) => run[step] ?? []);
    const sides = [resultsOf(baselines), resultsOf(candidates), tolerancePercent] as const;
    const rows = [...metricsOf(result).map((metric) => compareMetric(metric, ...sides)), compareFailures(...sides)];
    return rows.map((row) => ({ rate: result.plan.rate, ...row }));
  });
  const clusterOf = (runs: readonly Run[]): string => [...new Set(runs.flat().map(describeClusterOf))].join('; ');
  const caveatOf = (side: string, runs: readonly Run[]): string[] =>
    runs
      .flat()
      .flatMap(describeCaveats)
      .slice(0, 1)
      .map((text) => `a ${side} run had this ${text}`);
  const warnings = [
    ...caveatOf('baseline', baselines),
    ...caveatOf('candidate', candidates),
    ...(differences.some(({ verdict }) => verdict === 'inconclusive')
      ? ['an inconclusive row may hide a regression. Add runs, make them longer, or use quieter machines']
      : []),
    ...(mismatch === '' ? [] : [`the runs have different loads: ${mismatch}`]),
    ...(baselines.length > 1 && candidates.length > 1
      ? []
      : ['the noise within a single run understates the noise between runs. Compare three or more runs on each side']),
  ];
  return { clusters: { baseline: clusterOf(baselines), candidate: clusterOf(candidates) }, differences, warnings };
}

export function renderComparison({ clusters, differences, warnings }: RunComparison): string {
  const formatChange = (percent: number): string => `${percent < 0 ? '' : '+'}${percent.toFixed(1)}%`;
  const rows = differences.map(({ rate, name, unit, baseline, candidate, changePercent, intervalPercent, verdict }) => {
    const format = (value: number | undefined): string => {
      if (value === undefined || unit === 'microseconds') return formatLatency(value);
      return unit === 'percent' ? `${formatNumber(value)}%` : `${formatNumber(Math.round(value))}/s`;
    };
    const change = changePercent === undefined ? '-' : formatChange(changePercent);
    const interval = intervalPercent?.map(formatChange).join(' to ') ?? '-';
    const load = rate > 0 ? `${formatNumber(rate)}/s` : 'closed loop';
    return [load, name, format(baseline), format(candidate), change, interval, verdict];
  });
  const heading = ['load', 'metric', 'baseline', 'candidate', 'change', `${CONFIDENCE * 100}% interval`, 'verdict'];
  const lines = [
    `baseline:  ${clusters.baseline}`,
    `candidate: ${clusters.candidate}`,
    ...formatTable([heading, ...rows]),
    ...warnings.map((text) => `warning: ${text}`),
  ];
  return `${lines.join('\n')}\n`;
}
