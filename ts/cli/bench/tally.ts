// What a load generator has recorded in some period. Tallies are plain data, and add up across periods and threads.
import { addCount, emptyHistogram, type LatencyHistogram, mergeHistogram, recordLatency } from './histogram.js';

export interface KindTally {
  /** Measured from the time at which an operation was due. */
  readonly latency: LatencyHistogram;
  /** Measured from sending. Empty in a closed loop. */
  readonly serviceLatency: LatencyHistogram;
  failed: number;
}

export interface Tally {
  /** The number of successful operations. */
  operations: number;
  readonly kinds: Map<string, KindTally>;
  readonly errors: Map<string, number>;
  /** Events that a workload counts, such as reads that found no key. */
  readonly counters: Map<string, number>;
  /** The most operations of one thread that were due, but held back by the in-flight limit. */
  backlogMax: number;
  /** The number of operations that were still held back when the load stopped. */
  notStarted: number;
  /** The time for which the event loop of each thread was busy, by thread id. */
  readonly busyMs: Map<number, number>;
}

export function emptyTally(): Tally {
  const counts = { operations: 0, backlogMax: 0, notStarted: 0 };
  return { ...counts, kinds: new Map(), errors: new Map(), counters: new Map(), busyMs: new Map() };
}

function kindTally({ kinds }: Tally, kind: string): KindTally {
  let found = kinds.get(kind);
  if (found === undefined) {
    found = { latency: emptyHistogram(), serviceLatency: emptyHistogram(), failed: 0 };
    kinds.set(kind, found);
  }
  return found;
}

/** Adds `from` to `into`, and returns `into`. */
export function mergeTally(into: Tally, from: Tally): Tally {
  into.operations += from.operations;
  into.notStarted += from.notStarted;
  into.backlogMax = Math.max(into.backlogMax, from.backlogMax);
  for (const [kind, { latency, serviceLatency, failed }] of from.kinds) {
    const sum = kindTally(into, kind);
    mergeHistogram(sum.latency, latency);
    mergeHistogram(sum.serviceLatency, serviceLatency);
    sum.failed += failed;
  }
  for (const [code, count] of from.errors) addCount(into.errors, code, count);
  for (const [name, count] of from.counters) addCount(into.counters, name, count);
  for (const [thread, ms] of from.busyMs) addCount(into.busyMs, thread, ms);
  return into;
}

export function errorCodeOf(error: unknown): string {
  if (!(error instanceof Error)) return 'unknown';
  return 'code' in error && typeof error.code === 'string' ? error.code : error.name;
}

/** Records into the tally of the current period. */
export class Recorder {
  #tally = emptyTally();

  /** @param serviceMs - In an open loop, the time from sending the operation to its response. */
  recordSuccess(kind: string, ms: number, serviceMs?: number): void {
    this.#tally.operations += 1;
    const { latency, serviceLatency } = kindTally(this.#tally, kind);
    recordLatency(latency, ms * 1_000);
    if (serviceMs !== undefined) recordLatency(serviceLatency, serviceMs * 1_000);
  }

  /** Records the delay of something that is not an operation, and so does not count towards the throughput. */
  recordDelay(kind: string, ms: number): void {
    recordLatency(kindTally(this.#tally, kind).latency, ms * 1_000);
  }

  recordFailure(kind: string, code: string): void {
    kindTally(this.#tally, kind).failed += 1;
    addCount(this.#tally.errors, code);
  }

  count(name: string): void {
    addCount(this.#tally.counters, name);
  }

  /** Ends the period, and returns its tally. */
  take(): Tally {
    const tally = this.#tally;
    this.#tally = emptyTally();
    return tally;
  }
}
