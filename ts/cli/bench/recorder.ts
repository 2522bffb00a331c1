// Records the results of a benchmark: latencies by operation kind, and error counts by code.
import { createHistogram, type Histogram, type RecordableHistogram } from 'node:perf_hooks';
import { EraftError } from '../../base/errors.js';

export const OPERATION_KINDS = ['put', 'get', 'insert', 'scan', 'read-modify-write'] as const;
export type OperationKind = (typeof OPERATION_KINDS)[number];

export const PERCENTILES = [50, 90, 95, 99, 99.9, 99.99] as const;

export interface LatencySummary {
  readonly minUs: number;
  readonly meanUs: number;
  readonly maxUs: number;
  /** `p50`, `p99`, `p99.9`, … in microseconds. */
  readonly percentilesUs: Readonly<Record<string, number>>;
}

export interface OperationSummary {
  readonly operations: number;
  readonly perSecond: number;
  /** Measured from the time at which the operation was due. In a closed loop, that is the time at which it was sent. */
  readonly latency: LatencySummary | null;
  /** Only in an open loop: measured from sending, so it excludes the time that the operation waited in the generator. */
  readonly serviceLatency?: LatencySummary;
}

/** Converts nanoseconds to microseconds, rounded to two decimals. */
const toMicros = (ns: number): number => Math.round(ns / 10) / 100;

/** Rounds a latency in nanoseconds to a positive integer, which Node's HDR histogram requires. */
export const toSample = (ns: number): number => Math.max(1, Math.round(ns));

function summarize(histogram: Histogram): LatencySummary | null {
  if (histogram.count === 0) return null;
  const percentiles = PERCENTILES.map((percent) => [`p${percent}`, toMicros(histogram.percentile(percent))] as const);
  return {
    minUs: toMicros(histogram.min),
    meanUs: toMicros(histogram.mean),
    maxUs: toMicros(histogram.max),
    percentilesUs: Object.fromEntries(percentiles),
  };
}

type HistogramsByKind = Record<OperationKind, RecordableHistogram>;

function createHistograms(): HistogramsByKind {
  return Object.fromEntries(OPERATION_KINDS.map((kind) => [kind, createHistogram()])) as HistogramsByKind;
}

export class Recorder {
  /** Recording is a large part of the generator's cost, so a latency is recorded once, here, and merged on demand. */
  readonly #unmerged = createHistograms();
  readonly #histograms = createHistograms();
  readonly #serviceHistograms = createHistograms();
  readonly #errors = new Map<string, number>();
  readonly #recent = createHistogram();
  #errorCount = 0;
  #misses = 0;

  /**
   * @param ns - The time from the operation's scheduled start to its response.
   * @param serviceNs - In an open loop, the time from sending the operation to its response.
   */
  recordSuccess(kind: OperationKind, ns: number, serviceNs?: number): void {
    this.#unmerged[kind].record(toSample(ns));
    if (serviceNs !== undefined) this.#serviceHistograms[kind].record(toSample(serviceNs));
  }

  /** Counts a successful operation that read a key which does not exist. */
  recordMiss(): void {
    this.#misses += 1;
  }

  get misses(): number {
    return this.#misses;
  }

  recordError(error: unknown): void {
    const code = EraftError.is(error) ? error.code : error instanceof Error ? error.name : 'unknown';
    this.#errors.set(code, (this.#errors.get(code) ?? 0) + 1);
    this.#errorCount += 1;
  }

  get operations(): number {
    return OPERATION_KINDS.reduce((sum, kind) => sum + this.#histograms[kind].count + this.#unmerged[kind].count, 0);
  }

  get errors(): number {
    return this.#errorCount;
  }

  #merge(): void {
    for (const kind of OPERATION_KINDS) {
      const unmerged = this.#unmerged[kind];
      if (unmerged.count === 0) continue;
      this.#histograms[kind].add(unmerged);
      this.#recent.add(unmerged);
      unmerged.reset();
    }
  }

  /** Returns the statistics since the previous call, and resets them. */
  takeRecent(): { readonly operations: number; readonly p50Us: number; readonly p99Us: number } {
    this.#merge();
    const recent = this.#recent;
    const statistics = {
      operations: recent.count,
      p50Us: toMicros(recent.percentile(50)),
      p99Us: toMicros(recent.percentile(99)),
    };
    recent.reset();
    return statistics;
  }

  summary(seconds: number): {
    readonly kinds: Partial<Record<OperationKind, OperationSummary>>;
    readonly errors: Record<string, number>;
  } {
    this.#merge();
    const kinds: Partial<Record<OperationKind, OperationSummary>> = {};
    for (const kind of OPERATION_KINDS) {
      const histogram = this.#histograms[kind];
      if (histogram.count === 0) continue;
      const serviceLatency = summarize(this.#serviceHistograms[kind]);
      kinds[kind] = {
        operations: histogram.count,
        perSecond: Math.round(histogram.count / seconds),
        latency: summarize(histogram),
        ...(serviceLatency && { serviceLatency }),
      };
    }
    return { kinds, errors: Object.fromEntries([...this.#errors].sort()) };
  }
}
