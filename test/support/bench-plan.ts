// A minimal plan for the tests of `eraft bench`.
import type { BenchPlan } from '../../ts/cli/bench/plan.js';

export const PLAN: BenchPlan = {
  workload: 'put',
  endpoints: [],
  timeoutMs: 1_000,
  connections: 1,
  inFlight: 1,
  rate: 0,
  seconds: 1,
  warmupSeconds: 0,
  keys: 100,
  keyBytes: 16,
  valueBytes: 10,
  distribution: 'uniform',
  readPercent: 50,
  consistency: 'linearizable',
  fill: false,
  seed: 1,
};
