// npm run bench:soak: runs three nodes under a steady load, and checks whether memory, disk usage or latency grows.
import { Command } from 'commander';
import { type BaseOptions, type BenchContext, integerParser, runBench, runIfMain } from '../lib/command.js';
import { UsageError } from '../lib/errors.js';
import { formatNumber, renderTable, writeJson } from '../lib/report.js';
import { type Period, runSoak, type SoakPlan, type SoakResult } from './soak.js';
import {
  detectDrift,
  formatAmount,
  overallVerdict,
  POINTS_MIN,
  type Series,
  type SeriesVerdict,
  type Verdict,
} from './verdict.js';

const MIB = 1024 * 1024;

interface SoakOptions extends BaseOptions, Omit<SoakPlan, 'periodSeconds' | 'warmupPeriods' | 'loadPercent'> {
  readonly period: number;
  readonly warmup?: number;
  readonly load: number;
}

function soakCommand(): Command {
  const KEYS_MAX = 100_000_000; // Keys have 8 digits.
  return new Command('npm run bench:soak --')
    .description(
      'run three nodes under a steady load of reads and writes, and check for growth in memory, disk usage and latency',
    )
    .option('--minutes <number>', 'duration of the run', integerParser(1, 100_000), 20)
    .option('--period <seconds>', 'interval between reported samples', integerParser(1, 3_600), 60)
    .option(
      '--warmup <periods>',
      'initial periods to exclude from the verdict (default: the first quarter)',
      integerParser(0),
    )
    .option(
      '--load <percent>',
      'load as a percentage of the closed-loop capacity, which is measured first',
      integerParser(1, 100),
      70,
    )
    .option('--calibrate-seconds <number>', 'duration of the capacity measurement', integerParser(1, 3_600), 20)
    .option('--rate <number>', 'fixed operations per second; overrides --load', integerParser(0), 0)
    .option(
      '--keys <number>',
      'number of distinct keys, which are overwritten repeatedly',
      integerParser(1, KEYS_MAX),
      100_000,
    )
    .option('--value-bytes <number>', 'size of each value', integerParser(0, MIB), 256)
    .option('--read-percent <number>', 'percentage of operations that are reads', integerParser(0, 100), 50)
    .option('--connections <number>', 'number of clients, each with its own connection', integerParser(1, 1_024), 16)
    .option('--json <file>', 'also write the results to this file as JSON')
    .option('--dir <dir>', 'parent directory for temporary data (default: the user cache directory)')
    .helpOption('-h, --help', 'print this help')
    .allowExcessArguments(false);
}

/** @throws UsageError if no period would remain after the warm-up. */
export function planOf(options: SoakOptions): SoakPlan {
  const { period, warmup, load, ...otherOptions } = options;
  const periods = Math.round((options.minutes * 60) / period);
  if (periods < 1) throw new UsageError(`--period ${period} is longer than --minutes ${options.minutes}`);
  const warmupPeriods = warmup ?? Math.ceil(periods / 4);
  if (warmupPeriods >= periods)
    throw new UsageError(`--warmup ${warmupPeriods} must be less than the number of periods (${periods})`);
  const calibrateSeconds = options.calibrateSeconds;
  return { ...otherOptions, calibrateSeconds, periodSeconds: period, warmupPeriods, loadPercent: load };
}

const COLUMN_WIDTHS = [9, 10, 8, 8, 34, 10, 7] as const;
const HEADER = ['period', 'ops/s', 'p50 ms', 'p99 ms', 'RSS MiB: nodes 1 2 3, client', 'disk MiB', 'errors'];

const mebibytes = (bytes: number): string => (bytes / MIB).toFixed(0);

function renderLine(cells: readonly string[]): string {
  return `${cells.map((cell, i) => cell.padStart(COLUMN_WIDTHS[i] ?? 0)).join(' ')}\n`;
}

function renderPeriod({ period, warm, perSecond, p50Ms, p99Ms, rssBytes, diskBytes, errors }: Period): string {
  const name = warm ? String(period) : `(${period})`;
  const memory = Object.values(rssBytes).map(mebibytes).join(' ');
  const latencies = [p50Ms, p99Ms].map((ms) => ms.toFixed(2));
  return renderLine([name, formatNumber(perSecond), ...latencies, memory, mebibytes(diskBytes), String(errors)]);
}

/** Returns the series that are checked for drift, without the warm-up periods. */
export function seriesOf(periods: readonly Period[]): Series[] {
  const warmPeriods = periods.filter((period) => period.warm);
  const names = Object.keys(periods[0]?.rssBytes ?? {});
  return [
    ...names.map(
      (name): Series => ({
        name: `RSS, ${name}`,
        kind: 'rss',
        values: warmPeriods.map((period) => period.rssBytes[name] ?? Number.NaN),
      }),
    ),
    { name: 'disk, all nodes', kind: 'disk', values: warmPeriods.map((period) => period.diskBytes) },
    { name: 'p99', kind: 'p99', values: warmPeriods.map((period) => period.p99Ms) },
  ];
}

function verdictOf({ periods, targetRate }: SoakResult, series: readonly SeriesVerdict[]): Verdict {
  const warmPeriods = periods.filter((period) => period.warm);
  const errors = warmPeriods.reduce((sum, period) => sum + period.errors, 0);
  return overallVerdict(series, { perSecond: warmPeriods.map((period) => period.perSecond), targetRate, errors });
}

const VERDICT_DESCRIPTIONS: Readonly<Record<Verdict, string>> = {
  steady: 'no series grew by more than its tolerance',
  drift: 'at least one series grew by more than its tolerance',
  'too short': `a verdict requires at least ${POINTS_MIN} periods after the warm-up`,
  'load not sustained': 'the target rate was missed or operations failed, so the run is inconclusive',
};

function renderVerdict(series: readonly SeriesVerdict[], verdict: Verdict, result: SoakResult): string {
  const rows = series.map(({ name, kind, verdict: seriesVerdict, median, slope, slopeLow, growth, tolerance }) => [
    ...[name, ...[median, slope, slopeLow, growth, tolerance].map((value) => formatAmount(kind, value)), seriesVerdict],
  ]);
  const header = ['series', 'median', 'slope per period', 'lower bound', 'growth', 'tolerance', 'verdict'];
  const errors = Object.entries(result.errors).map(([code, count]) => `${code} ${count}`);
  const errorLine = errors.length === 0 ? '' : `errors: ${errors.join(', ')}\n`;
  return `\n${renderTable(header, rows)}\n${errorLine}verdict: ${verdict}: ${VERDICT_DESCRIPTIONS[verdict]}\n`;
}

async function run(options: SoakOptions, context: BenchContext): Promise<number> {
  const plan = planOf(options);
  process.stdout.write(renderLine(HEADER));
  const result = await runSoak(plan, context, (period) => void process.stdout.write(renderPeriod(period)));
  const series = seriesOf(result.periods).map(detectDrift);
  const verdict = verdictOf(result, series);
  process.stdout.write(renderVerdict(series, verdict, result));
  const { periods, ...summary } = result;
  writeJson(options.json, { ...context.report, plan, ...summary, rows: periods, series, verdict });
  return verdict === 'drift' || verdict === 'load not sustained' ? 1 : 0;
}

export function main(argv: readonly string[]): Promise<number> {
  return runBench<SoakOptions>(soakCommand(), argv, run);
}

await runIfMain(import.meta.url, main);
