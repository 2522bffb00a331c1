// npm run bench:soak: runs three nodes under a steady load, and checks whether memory, disk usage or latency grows.
import { Command } from 'commander';
import { type BenchContext, type PlaceOptions, runBench, startedAs, wholeNumber } from '../lib/command.js';
import { UsageError } from '../lib/errors.js';
import { figure, table, writeJson } from '../lib/report.js';
import { type Period, type Soaked, type SoakPlan, soak } from './soak.js';
import { amountOf, judge, overall, POINTS_MIN, type Series, type SeriesVerdict, type Verdict } from './verdict.js';

const MIB = 1024 * 1024;

interface SoakOptions extends PlaceOptions, Omit<SoakPlan, 'periodSeconds' | 'warmupPeriods' | 'loadPercent'> {
  readonly period: number;
  readonly warmup?: number;
  readonly load: number;
}

function soakCommand(): Command {
  const KEYS_MAX = 100_000_000; // Keys have 8 digits.
  return new Command('npm run bench:soak --')
    .description('run three nodes under a steady load of reads and writes, and check for growth in memory, disk usage and latency')
    .option('--minutes <number>', 'duration of the run', wholeNumber(1, 100_000), 20)
    .option('--period <seconds>', 'interval between reported samples', wholeNumber(1, 3_600), 60)
    .option('--warmup <periods>', 'initial periods to exclude from the verdict (default: the first quarter)', wholeNumber(0))
    .option('--load <percent>', 'load as a percentage of the closed-loop capacity, which is measured first', wholeNumber(1, 100), 70)
    .option('--calibrate-seconds <number>', 'duration of the capacity measurement', wholeNumber(1, 3_600), 20)
    .option('--rate <number>', 'fixed operations per second; overrides --load', wholeNumber(0), 0)
    .option('--keys <number>', 'number of distinct keys, which are overwritten repeatedly', wholeNumber(1, KEYS_MAX), 100_000)
    .option('--value-bytes <number>', 'size of each value', wholeNumber(0, MIB), 256)
    .option('--read-percent <number>', 'percentage of operations that are reads', wholeNumber(0, 100), 50)
    .option('--connections <number>', 'number of clients, each with its own connection', wholeNumber(1, 1_024), 16)
    .option('--json <file>', 'also write the results to this file as JSON')
    .option('--dir <folder>', 'parent directory for temporary data (default: the user cache directory)')
    .helpOption('-h, --help', 'print this help')
    .allowExcessArguments(false);
}

/** @throws UsageError if no period would remain after the warm-up. */
export function planOf(options: SoakOptions): SoakPlan {
  const { period, warmup, load, ...rest } = options;
  const periods = Math.round((options.minutes * 60) / period);
  if (periods < 1) throw new UsageError(`--period ${period} is longer than --minutes ${options.minutes}`);
  const warmupPeriods = warmup ?? Math.ceil(periods / 4);
  if (warmupPeriods >= periods) throw new UsageError(`--warmup ${warmupPeriods} must be less than the number of periods (${periods})`);
  const calibrateSeconds = options.calibrateSeconds;
  return { ...rest, calibrateSeconds, periodSeconds: period, warmupPeriods, loadPercent: load };
}

const COLUMNS = [9, 10, 8, 8, 34, 10, 7] as const;
const HEADER = ['period', 'ops/s', 'p50 ms', 'p99 ms', 'RSS MiB: nodes 1 2 3, client', 'disk MiB', 'errors'];

const mebibytes = (bytes: number): string => (bytes / MIB).toFixed(0);

function line(cells: readonly string[]): string {
  return `${cells.map((cell, i) => cell.padStart(COLUMNS[i] ?? 0)).join(' ')}\n`;
}

function renderPeriod({ period, warm, perSecond, p50Ms, p99Ms, rssBytes, diskBytes, errors }: Period): string {
  const name = warm ? String(period) : `(${period})`;
  const memory = Object.values(rssBytes).map(mebibytes).join(' ');
  const latencies = [p50Ms, p99Ms].map((ms) => ms.toFixed(2));
  return line([name, figure(perSecond), ...latencies, memory, mebibytes(diskBytes), String(errors)]);
}

/** Returns the series that are checked for drift, without the warm-up periods. */
export function seriesOf(periods: readonly Period[]): Series[] {
  const warm = periods.filter((each) => each.warm);
  const names = Object.keys(periods[0]?.rssBytes ?? {});
  return [
    ...names.map(
      (name): Series => ({
        name: `RSS, ${name}`,
        kind: 'rss',
        values: warm.map((p) => p.rssBytes[name] ?? Number.NaN),
      }),
    ),
    { name: 'disk, all nodes', kind: 'disk', values: warm.map((p) => p.diskBytes) },
    { name: 'p99', kind: 'p99', values: warm.map((p) => p.p99Ms) },
  ];
}

function verdictOf({ periods, asked }: Soaked, series: readonly SeriesVerdict[]): Verdict {
  const warm = periods.filter((each) => each.warm);
  const errors = warm.reduce((sum, each) => sum + each.errors, 0);
  return overall(series, { perSecond: warm.map((each) => each.perSecond), asked, errors });
}

const EXPLAINED: Readonly<Record<Verdict, string>> = {
  steady: 'no series grew by more than its tolerance',
  drift: 'at least one series grew by more than its tolerance',
  'too short': `a verdict requires at least ${POINTS_MIN} periods after the warm-up`,
  'load not sustained': 'the target rate was missed or operations failed, so the run is inconclusive',
};

function renderVerdict(series: readonly SeriesVerdict[], verdict: Verdict, soaked: Soaked): string {
  const rows = series.map(({ name, kind, verdict: of, median, slope, slopeLow, growth, tolerance }) => [
    ...[name, ...[median, slope, slopeLow, growth, tolerance].map((value) => amountOf(kind, value)), of],
  ]);
  const header = ['series', 'median', 'slope per period', 'lower bound', 'growth', 'tolerance', 'verdict'];
  const errors = Object.entries(soaked.errors).map(([code, times]) => `${code} ${times}`);
  const met = errors.length === 0 ? '' : `errors: ${errors.join(', ')}\n`;
  return `\n${table(header, rows)}\n${met}verdict: ${verdict}: ${EXPLAINED[verdict]}\n`;
}

async function run(options: SoakOptions, context: BenchContext): Promise<number> {
  const plan = planOf(options);
  process.stdout.write(line(HEADER));
  const soaked = await soak(plan, context, (period) => void process.stdout.write(renderPeriod(period)));
  const series = seriesOf(soaked.periods).map(judge);
  const verdict = verdictOf(soaked, series);
  process.stdout.write(renderVerdict(series, verdict, soaked));
  const { periods, ...more } = soaked;
  writeJson(options.json, { ...context.report, plan, ...more, rows: periods, series, verdict });
  return verdict === 'drift' || verdict === 'load not sustained' ? 1 : 0;
}

export function main(argv: readonly string[]): Promise<number> {
  return runBench<SoakOptions>(soakCommand(), argv, run);
}

await startedAs(import.meta.url, main);
