// Builds the result of a benchmark, and formats it as text.
import { formatCount } from '../../base/format.js';
import type { BenchPlan } from './plan.js';
import type { LatencySummary, OperationKind, Recorder } from './recorder.js';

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
}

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

export function renderResult(result: BenchResult): string {
  const { plan } = result;
  const loop = plan.rate > 0 ? `open loop, target ${numberFormat.format(plan.rate)}/s` : 'closed loop';
  const lines = [
    `${plan.workload}, ${loop}: ${formatCount(plan.connections, 'connection')}, ${plan.inFlight} in flight each, keys of ${plan.keyBytes} B, values of ${plan.valueBytes} B`,
    `${numberFormat.format(result.operations)} operations in ${result.seconds.toFixed(1)} s: ${numberFormat.format(result.perSecond)}/s`,
  ];
  for (const kind of ['put', 'get'] as const satisfies readonly OperationKind[]) {
    const summary = result.kinds[kind];
    if (summary?.latency == null) continue;
    const { minUs, meanUs, maxUs } = summary.latency;
    lines.push(
      `${kind}  ${numberFormat.format(summary.perSecond)}/s  min ${formatDuration(minUs)}  mean ${formatDuration(meanUs)}  max ${formatDuration(maxUs)}`,
      `     ${formatPercentiles(summary.latency)}`,
    );
    if (summary.serviceLatency) lines.push(`     ${formatPercentiles(summary.serviceLatency)}  (from sending)`);
  }
  if (result.backlogMax > 0)
    lines.push(
      `fell behind schedule: up to ${numberFormat.format(result.backlogMax)} operations were queued by the in-flight limit (latencies include the wait)`,
    );
  const errors = Object.entries(result.errors).map(
    ([code, occurrences]) => `${code} ${numberFormat.format(occurrences)}`,
  );
  lines.push(errors.length === 0 ? 'no errors' : `errors: ${errors.join(', ')}`);
  return `${lines.join('\n')}\n`;
}
