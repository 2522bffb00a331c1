// The validated options of `eraft bench`.
export const WORKLOADS = ['put', 'get', 'mixed'] as const;
export type Workload = (typeof WORKLOADS)[number];
export const DISTRIBUTIONS = ['uniform', 'zipf', 'sequential'] as const;
export type Distribution = (typeof DISTRIBUTIONS)[number];

export interface BenchPlan {
  readonly workload: Workload;
  readonly endpoints: readonly string[];
  readonly timeoutMs: number;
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
  /** The warm-up also lasts until this many operations have succeeded. Default: 0. */
  readonly warmupOperations?: number;
  /** The number of distinct keys. */
  readonly keys: number;
  readonly keyBytes: number;
  readonly valueBytes: number;
  readonly distribution: Distribution;
  /** If true, the first character of the keys cycles through 0-9 and a-z, which spreads the load across shards. */
  readonly spread?: boolean;
  /** The percentage of reads in the `mixed` workload. */
  readonly readPercent: number;
  readonly consistency: 'linearizable' | 'stale';
  /** If true, every key is written once before a workload that reads. */
  readonly fill: boolean;
  readonly seed: number;
}
