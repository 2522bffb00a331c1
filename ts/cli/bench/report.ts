// Builds the result of a benchmark, and formats it as text.
import type { BenchPlan } from './plan.js';
import type { Kind, Recorder } from './recorder.js';

/** The measured period, which excludes the prefill and the warm-up, and the CPU time that the client used in it. */
export interface Interval {
  readonly seconds: number;
  /** An ISO 8601 timestamp. */
  readonly startedAt: string;
  readonly endedAt: string;
  /** User and system CPU time of this process only. For the servers' CPU time, use `/proc` or their metrics. */
  readonly cpuMicros: number;
}

export interface BenchResult extends Interval {
  readonly plan: BenchPlan;
  readonly operations: number;
  readonly perSecond: number;
  readonly kinds: ReturnType<Recorder['summary']>['kinds'];
  /** The number of errors by error code. Failed operations are not included in the latencies. */
  readonly errors: Readonly<Record<string, number>>;
  /** In an open loop, the largest number of operations that were due but were held back by the in-flight limit. */
  readonly behindMax: number;
}

/** Starts a measurement. Returns a function that reports the interval from now until it is called. */
export function startInterval(): () => Interval {
  const startedAt = new Date().toISOString();
  const started = process.hrtime.bigint();
  const before = process.cpuUsage();
  return () => {
    const { user, system } = process.cpuUsage(before);
    const seconds = Math.max(0.001, Number(process.hrtime.bigint() - started) / 1e9);
    return { seconds, startedAt, endedAt: new Date().toISOString(), cpuMicros: user + system };
  };
}

export function resultOf(plan: BenchPlan, recorder: Recorder, interval: Interval, behindMax: number): BenchResult {
  const operations = recorder.operations;
  const { seconds } = interval;
  return {
    plan,
    ...interval,
    operations,
    perSecond: Math.round(operations / seconds),
    ...recorder.summary(seconds),
    behindMax,
  };
}

const count = new Intl.NumberFormat('en-US');

export function duration(us: number): string {
  if (us < 1_000) return `${us.toFixed(0)} µs`;
  if (us < 1_000_000) return `${(us / 1_000).toFixed(us < 10_000 ? 2 : 1)} ms`;
  return `${(us / 1_000_000).toFixed(2)} s`;
}

export function renderResult(result: BenchResult): string {
  const { plan } = result;
  const loop = plan.rate > 0 ? `open loop, target ${count.format(plan.rate)}/s` : 'closed loop';
  const lines = [
    `${plan.workload}, ${loop}: ${plan.connections} connections, ${plan.inFlight} in flight each, keys of ${plan.keyBytes} B, values of ${plan.valueBytes} B`,
    `${count.format(result.operations)} operations in ${result.seconds.toFixed(1)} s: ${count.format(result.perSecond)}/s`,
  ];
  for (const kind of ['put', 'get'] as const satisfies readonly Kind[]) {
    const summary = result.kinds[kind];
    if (summary?.latency == null) continue;
    const { minUs, meanUs, maxUs, percentilesUs } = summary.latency;
    const percentiles = Object.entries(percentilesUs).map(([name, value]) => `${name} ${duration(value)}`);
    lines.push(
      `${kind}  ${count.format(summary.perSecond)}/s  min ${duration(minUs)}  mean ${duration(meanUs)}  max ${duration(maxUs)}`,
      `     ${percentiles.join('  ')}`,
    );
  }
  if (result.behindMax > 0)
    lines.push(
      `fell behind schedule: up to ${count.format(result.behindMax)} operations were queued by the in-flight limit (latencies include the wait)`,
    );
  const errors = Object.entries(result.errors).map(([code, times]) => `${code} ${count.format(times)}`);
  lines.push(errors.length === 0 ? 'no errors' : `errors: ${errors.join(', ')}`);
  return `${lines.join('\n')}\n`;
}
