// Warms up, measures, and summarizes a load. It knows nothing of the client that sends the operations.
import { setTimeout as sleep } from 'node:timers/promises';
import { type Load, LoadGenerator, type LoadSource, type Operations } from './generator.js';
import { emptyHistogram, type LatencySummary, mergeHistogram, percentilesOf, summarizeLatency } from './histogram.js';
import { sum } from './statistics.js';
import { emptyTally, mergeTally, type Tally } from './tally.js';

const WARMUP_CHECK_INTERVAL_MS = 50;
/** A cluster that is down would never complete the warm-up's operations, so they are waived after failing this long. */
const WARMUP_FAILING_MS_MAX = 5_000;
/** The most periods into which `Measurement.batches` divides a measurement. */
const BATCHES_MAX = 10;

export interface Schedule extends Load {
  /** May be fractional or infinite. */
  readonly seconds: number;
  /** The warm-up lasts until both its seconds and its successful operations are done. Default: 0. */
  readonly warmupSeconds?: number | undefined;
  readonly warmupOperations?: number | undefined;
}

export interface MeasureOptions {
  /** Ends the measurement early. The results so far are returned. */
  readonly signal?: AbortSignal | undefined;
  /** Called when the warm-up has ended. */
  readonly onStart?: (() => void) | undefined;
  readonly onSample?: ((sample: TimelineSample) => void) | undefined;
}

export interface OperationSummary {
  /** The number of successful operations. */
  readonly operations: number;
  readonly perSecond: number;
  readonly failed: number;
  /** Covers the successful operations, from the time at which each was due. A closed loop sends them when due. */
  readonly latency: LatencySummary | null;
  /** Only in an open loop: measured from sending, so it excludes the operation's wait in the generator. */
  readonly serviceLatency?: LatencySummary;
  /** Ranks operations that failed or never started as the slowest. A percentile that falls among them is absent. */
  readonly percentilesOfAllUs: Readonly<Record<string, number>>;
}

/** The figures of the period since the previous sample. It has no latencies if no operation succeeded. */
export interface TimelineSample {
  /** The end of the period, in whole seconds since the start of the measurement. */
  readonly seconds: number;
  readonly perSecond: number;
  readonly errorsPerSecond: number;
  readonly p50Us?: number;
  readonly p99Us?: number;
}

export interface Summary {
  /** Includes the wait for the last responses. Otherwise a stall at the end would leave no trace. */
  readonly seconds: number;
  /** The number of successful operations. */
  readonly operations: number;
  readonly perSecond: number;
  /** The number of failures by error code. */
  readonly errors: Readonly<Record<string, number>>;
  readonly kinds: Readonly<Record<string, OperationSummary>>;
}

export interface Measurement extends Summary {
  /** An ISO 8601 timestamp. */
  readonly startedAt: string;
  readonly endedAt: string;
  /** The user and system CPU time of this whole process. */
  readonly cpuMicros: number;
  /** The event-loop utilization of the generator's busiest thread, from 0 to 1. */
  readonly utilization: number;
  /** In an open loop, the largest number of operations of one thread that were held back by the in-flight limit. */
  readonly backlogMax: number;
  /** In an open loop, the number of operations that were still held back at the end. */
  readonly notStarted: number;
  readonly counters: Readonly<Record<string, number>>;
  readonly warmup: Pick<Summary, 'operations' | 'errors'>;
  readonly interrupted: boolean;
  readonly timeline: readonly TimelineSample[];
  /** Consecutive periods of equal length, whose variation shows the noise of the measurement. */
  readonly batches: readonly Summary[];
}

/** @param rate - Limits the throughput. Operations beyond the target rate were due earlier, such as in the warm-up. */
function summarize(tally: Tally, seconds: number, rate = Infinity): Summary {
  const { operations, notStarted } = tally;
  const rateOf = (count: number): number => Math.round(count / Math.max(seconds, operations / rate));
  const startedCount = Math.max(1, operations + sum(tally.errors.values()));
  const kinds = [...tally.kinds].map(([kind, { latency, serviceLatency, failed }]): [string, OperationSummary] => {
    const fromSending = summarizeLatency(serviceLatency);
    // An operation that never started has no kind yet, so each kind receives its share of them.
    const unanswered = failed + (notStarted * (latency.count + failed)) / startedCount;
    const summary = {
      operations: latency.count,
      perSecond: rateOf(latency.count),
      failed,
      latency: summarizeLatency(latency),
      ...(fromSending && { serviceLatency: fromSending }),
      percentilesOfAllUs: percentilesOf(latency, unanswered),
    };
    return [kind, summary];
  });
  return {
    seconds,
    operations,
    perSecond: rateOf(operations),
    errors: Object.fromEntries([...tally.errors].sort()),
    kinds: Object.fromEntries(kinds.sort(([a], [b]) => a.localeCompare(b))),
  };
}

function sampleOf({ operations, errors, kinds }: Tally, seconds: number, periodMs: number): TimelineSample {
  const all = emptyHistogram();
  for (const { latency } of kinds.values()) mergeHistogram(all, latency);
  const { p50, p99 } = percentilesOf(all);
  const rateOf = (count: number): number => Math.round((count * 1_000) / periodMs);
  return {
    seconds,
    perSecond: rateOf(operations),
    errorsPerSecond: rateOf(sum(errors.values())),
    ...(p50 !== undefined && p99 !== undefined && { p50Us: p50, p99Us: p99 }),
  };
}

/** Resolves with false if `signal` ends the wait. A timer may fire slightly early, which the loop makes up for. */
async function sleepUntil(timeMs: number, signal: AbortSignal | undefined): Promise<boolean> {
  while (signal?.aborted !== true && performance.now() < timeMs)
    await sleep(Math.ceil(timeMs - performance.now()), undefined, { signal }).catch(() => undefined);
  return signal?.aborted !== true;
}

async function warmUp(source: LoadSource, schedule: Schedule, signal: AbortSignal | undefined): Promise<Tally> {
  const { warmupSeconds = 0, warmupOperations = 0 } = schedule;
  const total = emptyTally();
  let lastSuccessMs = performance.now();
  let checkAtMs = lastSuccessMs + warmupSeconds * 1_000;
  if (warmupSeconds === 0 && warmupOperations === 0) return total;
  for (;;) {
    const isAborted = !(await sleepUntil(checkAtMs, signal));
    const recent = await source.take();
    mergeTally(total, recent);
    if (recent.operations > 0) lastSuccessMs = performance.now();
    const isDown = recent.errors.size > 0 && performance.now() - lastSuccessMs >= WARMUP_FAILING_MS_MAX;
    if (isAborted || isDown || total.operations >= warmupOperations) return total;
    checkAtMs = performance.now() + WARMUP_CHECK_INTERVAL_MS;
  }
}

/** Takes a tally every second until the time is up. Only their sums are kept, so a long run needs little memory. */
async function sampleEverySecond(source: LoadSource, seconds: number, { signal, onSample }: MeasureOptions) {
  const startMs = performance.now();
  const batchSeconds = Math.ceil(seconds / BATCHES_MAX);
  const total = emptyTally();
  const timeline: TimelineSample[] = [];
  const batches: Summary[] = [];
  let batch = { tally: emptyTally(), startMs };
  let previousMs = startMs;
  for (let second = 1; second <= seconds && (await sleepUntil(startMs + second * 1_000, signal)); second++) {
    const recent = await source.take();
    const nowMs = performance.now();
    second = Math.max(second, Math.floor((nowMs - startMs) / 1_000)); // A late sample covers its whole period.
    const sample = sampleOf(recent, second, nowMs - previousMs);
    previousMs = nowMs;
    timeline.push(sample);
    onSample?.(sample);
    mergeTally(total, recent);
    mergeTally(batch.tally, recent);
    if (second % batchSeconds !== 0) continue;
    batches.push(summarize(batch.tally, (nowMs - batch.startMs) / 1_000));
    batch = { tally: emptyTally(), startMs: nowMs };
  }
  const interrupted = !(await sleepUntil(startMs + seconds * 1_000, signal));
  return { total, timeline, batches, interrupted };
}

/** Starts the load, warms up, measures for `schedule.seconds`, and stops the load. */
export async function measureSource(
  source: LoadSource,
  schedule: Schedule,
  options: MeasureOptions = {},
): Promise<Measurement> {
  await source.start(schedule);
  const warmup = await warmUp(source, schedule, options.signal);
  const startedAt = new Date().toISOString();
  const startMs = performance.now();
  const cpuAtStart = process.cpuUsage();
  options.onStart?.();
  const { total, ...samples } = await sampleEverySecond(source, schedule.seconds, options);
  await source.stop();
  mergeTally(total, await source.take());
  const elapsedMs = Math.max(1, performance.now() - startMs);
  const { user, system } = process.cpuUsage(cpuAtStart);
  return {
    startedAt,
    endedAt: new Date().toISOString(),
    ...summarize(total, elapsedMs / 1_000, schedule.rate),
    cpuMicros: user + system,
    utilization: Math.min(1, Math.max(...total.busyMs.values()) / elapsedMs),
    backlogMax: total.backlogMax,
    notStarted: total.notStarted,
    counters: Object.fromEntries(total.counters),
    warmup: { operations: warmup.operations, errors: Object.fromEntries(warmup.errors) },
    ...samples,
  };
}

/** Sends `operations` from the calling thread, and resolves once the last of them has completed. */
export function measure(schedule: Schedule, operations: Operations, options?: MeasureOptions): Promise<Measurement> {
  return measureSource(new LoadGenerator(operations), schedule, options);
}
