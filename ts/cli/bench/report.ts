// Builds the result of a benchmark, and formats it as text.
import { formatCount } from '../../base/format.js';
import { formatTable } from '../io.js';
import type { BenchPlan } from './plan.js';
import type { LatencySummary, Recorder } from './recorder.js';
import type { TimelineSample } from './timeline.js';

/** The measured period, which excludes the prefill and the warm-up, and the CPU time that the client used in it. */
export interface MeasuredInterval {
  readonly seconds: number;
  /** An ISO 8601 timestamp. */
  readonly startedAt: string;
  readonly endedAt: string;
  /** User and system CPU time of this process only. For the servers' CPU time, use `/proc` or their metrics. */
  readonly cpuMicros: number;
}

export interface BenchResult extends MeasuredInterval {
  readonly plan: BenchPlan;
  readonly operations: number;
  readonly perSecond: number;
  readonly kinds: ReturnType<Recorder['summary']>['kinds'];
  /** The number of errors by error code. Failed operations are not included in the latencies. */
  readonly errors: Readonly<Record<string, number>>;
  /** In an open loop, the largest number of operations that were due but were held back by the in-flight limit. */
  readonly backlogMax: number;
  /** The number of successful operations that read a key which does not exist. */
  readonly misses: number;
  /** True if Ctrl-C ended this measurement early. */
  readonly interrupted?: boolean;
  readonly timeline?: readonly TimelineSample[];
}

/** The result of a single run, or those of the steps of a sweep. */
export type BenchResults = readonly [BenchResult, ...BenchResult[]];

/** Starts a measurement. Returns a function that reports the interval from now until it is called. */
export function startInterval(): () => MeasuredInterval {
  const startedAt = new Date().toISOString();
  const started = process.hrtime.bigint();
  const cpuAtStart = process.cpuUsage();
  return () => {
    const { user, system } = process.cpuUsage(cpuAtStart);
    const seconds = Math.max(0.001, Number(process.hrtime.bigint() - started) / 1e9);
    return { seconds, startedAt, endedAt: new Date().toISOString(), cpuMicros: user + system };
  };
}

export function buildResult(
  plan: BenchPlan,
  recorder: Recorder,
  interval: MeasuredInterval,
  backlogMax: number,
): BenchResult {
  const operations = recorder.operations;
  const { seconds } = interval;
  return {
    plan,
    ...interval,
    operations,
    perSecond: Math.round(operations / seconds),
    ...recorder.summary(seconds),
    backlogMax,
    misses: recorder.misses,
  };
}

const numberFormat = new Intl.NumberFormat('en-US');

export function formatDuration(us: number): string {
  if (us < 1_000) return `${us.toFixed(0)} µs`;
  if (us < 1_000_000) return `${(us / 1_000).toFixed(us < 10_000 ? 2 : 1)} ms`;
  return `${(us / 1_000_000).toFixed(2)} s`;
}

function formatPercentiles({ percentilesUs }: LatencySummary): string {
  return Object.entries(percentilesUs)
    .map(([name, value]) => `${name} ${formatDuration(value)}`)
    .join('  ');
}

export function describeLoop({ rate }: BenchPlan): string {
  return rate > 0 ? `open loop, target ${numberFormat.format(rate)}/s` : 'closed loop';
}

export function describeLoad(plan: BenchPlan): string {
  return `${formatCount(plan.connections, 'connection')}, ${plan.inFlight} in flight each, keys of ${plan.keyBytes} B, values of ${plan.valueBytes} B`;
}

export function describeThroughput({ operations, seconds, perSecond }: BenchResult): string {
  return `${numberFormat.format(operations)} operations in ${seconds.toFixed(1)} s: ${numberFormat.format(perSecond)}/s`;
}

export function describeBacklog({ backlogMax }: BenchResult): string {
  return `fell behind schedule: up to ${numberFormat.format(backlogMax)} operations were queued by the in-flight limit (latencies include the wait)`;
}

export function describeErrors({ errors }: BenchResult): string {
  const counts = Object.entries(errors).map(([code, occurrences]) => `${code} ${numberFormat.format(occurrences)}`);
  return counts.length === 0 ? 'no errors' : `errors: ${counts.join(', ')}`;
}

export function describeMisses({ misses, plan }: BenchResult): string {
  const advice = plan.fill ? 'Check for failed inserts, lagging replicas and other clients' : 'Run without --no-fill';
  return `warning: ${formatCount(misses, 'read')} found no key, which can make the result look too good. ${advice}`;
}

/** Returns the reasons why a result may not represent the planned load. */
export function describeCaveats(result: BenchResult): string[] {
  const { misses, interrupted, seconds, plan } = result;
  return [
    ...(misses > 0 ? [describeMisses(result)] : []),
    ...(interrupted === true ? [`interrupted after ${seconds.toFixed(1)} of ${plan.seconds} s`] : []),
  ];
}

export const SWEEP_INTERRUPTED = 'the sweep was interrupted, so its results are incomplete';

export function renderResult(result: BenchResult): string {
  const { plan } = result;
  const lines = [`${plan.workload}, ${describeLoop(plan)}: ${describeLoad(plan)}`, describeThroughput(result)];
  for (const [kind, summary] of Object.entries(result.kinds)) {
    if (summary.latency === null) continue;
    const { minUs, meanUs, maxUs } = summary.latency;
    lines.push(
      `${kind}  ${numberFormat.format(summary.perSecond)}/s  min ${formatDuration(minUs)}  mean ${formatDuration(meanUs)}  max ${formatDuration(maxUs)}`,
      `     ${formatPercentiles(summary.latency)}`,
    );
    if (summary.serviceLatency) lines.push(`     ${formatPercentiles(summary.serviceLatency)}  (from sending)`);
  }
  if (result.backlogMax > 0) lines.push(describeBacklog(result));
  lines.push(...describeCaveats(result), describeErrors(result));
  return `${lines.join('\n')}\n`;
}

export const SWEEP_PERCENTILES = ['p50', 'p99', 'p99.9'];

/** Returns a heading, and a row for each kind of operation in each step. A step's totals are in its first row. */
export function sweepTable(results: BenchResults): string[][] {
  const rows = results.flatMap(({ plan, perSecond, backlogMax, errors, kinds }) => {
    const errorCount = Object.values(errors).reduce((sum, count) => sum + count, 0);
    const target = plan.rate > 0 ? numberFormat.format(plan.rate) : 'closed loop';
    const totals = [target, ...[perSecond, backlogMax, errorCount].map((count) => numberFormat.format(count))];
    const [first = [], ...others] = Object.entries(kinds).map(([kind, { latency }]) => [
      kind,
      ...SWEEP_PERCENTILES.map((name) => formatDuration(latency?.percentilesUs[name] ?? 0)),
    ]);
    return [[...totals, ...first], ...others.map((cells) => [...totals.map(() => ''), ...cells])];
  });
  return [['target/s', 'achieved/s', 'queued', 'errors', 'operation', ...SWEEP_PERCENTILES], ...rows];
}

export function renderSweep(results: BenchResults, interrupted = false): string {
  const [{ plan }] = results;
  const failures = results
    .filter(({ errors }) => Object.keys(errors).length > 0)
    .map((step) => `${describeLoop(step.plan)}: ${describeErrors(step)}`);
  const caveats = results.flatMap((step) => describeCaveats(step).map((text) => `${describeLoop(step.plan)}: ${text}`));
  if (interrupted) caveats.push(SWEEP_INTERRUPTED);
  const heading = `${plan.workload}, rate sweep: ${describeLoad(plan)}`;
  return `${[heading, ...formatTable(sweepTable(results)), ...failures, ...caveats].join('\n')}\n`;
}
