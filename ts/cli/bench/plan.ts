// The workloads and the validated options of `eraft bench`.

export type OperationKind = 'put' | 'get' | 'insert' | 'scan' | 'read-modify-write' | 'txn';

export const DISTRIBUTIONS = ['uniform', 'zipf', 'scrambled-zipf', 'latest', 'sequential'] as const;
export type Distribution = (typeof DISTRIBUTIONS)[number];

export interface OperationMix {
  readonly read: OperationKind;
  readonly write: OperationKind;
  readonly readPercent: number;
}

/** The core workloads of YCSB: Cooper et al., Benchmarking Cloud Serving Systems with YCSB, SoCC 2010. */
export const YCSB_WORKLOADS = {
  'ycsb-a': { read: 'get', write: 'put', readPercent: 50, distribution: 'scrambled-zipf' },
  'ycsb-b': { read: 'get', write: 'put', readPercent: 95, distribution: 'scrambled-zipf' },
  'ycsb-c': { read: 'get', write: 'put', readPercent: 100, distribution: 'scrambled-zipf' },
  'ycsb-d': { read: 'get', write: 'insert', readPercent: 95, distribution: 'latest' },
  'ycsb-e': { read: 'scan', write: 'insert', readPercent: 95, distribution: 'scrambled-zipf' },
  'ycsb-f': { read: 'get', write: 'read-modify-write', readPercent: 50, distribution: 'scrambled-zipf' },
} as const satisfies Record<string, OperationMix & { distribution: Distribution }>;
type YcsbWorkload = keyof typeof YCSB_WORKLOADS;

export const WORKLOADS = [
  'put',
  'get',
  'mixed',
  'txn',
  'watch',
  ...(Object.keys(YCSB_WORKLOADS) as YcsbWorkload[]),
] as const;
export type WorkloadName = (typeof WORKLOADS)[number];

export const isYcsb = (workload: WorkloadName): workload is YcsbWorkload => workload in YCSB_WORKLOADS;

export function operationMix({ workload, readPercent }: BenchPlan): OperationMix {
  if (isYcsb(workload)) return YCSB_WORKLOADS[workload];
  const write = workload === 'txn' ? 'txn' : 'put';
  return { read: 'get', write, readPercent: { put: 0, get: 100, mixed: readPercent, txn: 0, watch: 0 }[workload] };
}

/** The `watch` workload reports the delay of its events as if they were operations of this kind. */
export const DELIVERY_KIND = 'delivery';
/** The `watch` workload stores the id of each write in this many leading bytes of the value. */
export const WRITE_ID_BYTES = Float64Array.BYTES_PER_ELEMENT;

/** Threads that shared their keys would repeat each other's sequence, or receive each other's watch events. */
export const needsKeysPerThread = ({ distribution, workload }: BenchPlan): boolean =>
  distribution === 'sequential' || workload === 'watch';

/** Returns the kinds whose latencies a run reports. */
export function kindsOf(plan: BenchPlan): string[] {
  const { read, write, readPercent } = operationMix(plan);
  const kinds = [readPercent > 0 && read, readPercent < 100 && write, plan.workload === 'watch' && DELIVERY_KIND];
  return kinds.filter((kind) => kind !== false);
}

/** The rates to measure. `auto` measures a closed loop first, and then rates up to its throughput. */
export type Sweep = 'auto' | readonly number[];

export interface BenchPlan {
  readonly workload: WorkloadName;
  readonly endpoints: readonly string[];
  readonly timeoutMs: number;
  readonly threads: number;
  /** The total of all threads. */
  readonly connections: number;
  /** The number of operations in flight per connection. If `rate` is not zero, this is only an upper limit. */
  readonly inFlight: number;
  /**
   * Operations per second, across all connections. Zero selects a closed loop, in which each response triggers the next
   * operation.
   */
  readonly rate: number;
  readonly seconds: number;
  readonly warmupSeconds: number;
  /** The warm-up also lasts until this many operations have succeeded. */
  readonly warmupOperations: number;
  readonly prefix: string;
  /** The number of distinct keys, before any inserts. */
  readonly keys: number;
  /** Excludes the prefix. */
  readonly keyBytes: number;
  readonly valueBytes: number;
  /** The fraction of each value that compression can remove. */
  readonly compressibility: number;
  readonly distribution: Distribution;
  /** If true, every shard receives an equal part of the keys. */
  readonly spread: boolean;
  /** The percentage of reads in the `mixed` workload. */
  readonly readPercent: number;
  /** The number of keys that each transaction of the `txn` workload reads and writes. */
  readonly txnKeys: number;
  /** The percentage of the transactions of the `txn` workload that include one common key. */
  readonly contentionPercent: number;
  /** The number of watches that receive each write of the `watch` workload. */
  readonly watchers: number;
  readonly consistency: 'linearizable' | 'stale';
  /** If true, every key is written once before the warm-up, unless an earlier run has done so. */
  readonly fill: boolean;
  /** If true, the keys are not deleted at the end. */
  readonly keep: boolean;
  readonly seed: number;
}
