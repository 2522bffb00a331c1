// A minimal plan and result for the tests of `eraft bench`.
import { measureSource } from '../../ts/cli/bench/measure.js';
import type { BenchPlan } from '../../ts/cli/bench/plan.js';
import type { BenchResult } from '../../ts/cli/bench/report.js';
import { Recorder } from '../../ts/cli/bench/tally.js';
import { judge } from '../../ts/cli/bench/thresholds.js';

export const PLAN: BenchPlan = {
  workload: 'put',
  endpoints: [],
  timeoutMs: 1_000,
  threads: 1,
  connections: 1,
  inFlight: 1,
  rate: 0,
  seconds: 1,
  warmupSeconds: 0,
  warmupOperations: 0,
  prefix: 'bench/',
  keys: 100,
  keyBytes: 16,
  valueBytes: 10,
  compressibility: 0,
  distribution: 'uniform',
  spread: false,
  readPercent: 50,
  txnKeys: 2,
  contentionPercent: 0,
  watchers: 1,
  consistency: 'linearizable',
  fill: false,
  keep: false,
  seed: 1,
};

/** Thresholds that allow no errors, and set no other limit. */
export const NO_ERRORS = { errors: { unit: 'count', value: 0 }, throughput: undefined, latencies: [] } as const;

/** Returns the result of one second of puts. Each element of `outcomes` is a latency in milliseconds, or an error code. */
export async function resultOf(outcomes: readonly (number | string)[], notStarted = 0): Promise<BenchResult> {
  const recorder = new Recorder();
  for (const outcome of outcomes) {
    if (typeof outcome === 'number') recorder.recordSuccess('put', outcome);
    else recorder.recordFailure('put', outcome);
  }
  const source = {
    start: async () => {},
    stop: async () => {},
    take: async () => ({ ...recorder.take(), notStarted }),
  };
  const measured = await measureSource(source, { callers: 1, seconds: 0 });
  const measurement = { ...measured, seconds: 1, perSecond: measured.operations, utilization: 0.5 };
  const cluster = { versions: ['1.2.3'], nodes: [{ id: 1, address: 'node:1' }], shards: 1 };
  const thresholds = judge(measurement, /* rate */ 0, NO_ERRORS);
  return { ...measurement, plan: PLAN, cluster, servers: { nodes: [] }, misses: 0, thresholds };
}
