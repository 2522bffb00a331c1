// Load plans for filling shards and for probing their write availability.
import type { BenchPlan } from '../../ts/cli/bench/plan.js';
import { KEY_BYTES } from './cluster.js';

export const MIB = 1024 * 1024;
export const VALUE_BYTES = 4_096;

/** Returns a plan that puts small values at `rate` per second. */
export function steadyPlan(rate: number): BenchPlan {
  return {
    workload: 'put',
    endpoints: [],
    timeoutMs: 30_000,
    connections: 1,
    inFlight: 100_000,
    rate,
    seconds: 0,
    warmupSeconds: 0,
    keys: 10_000,
    keyBytes: KEY_BYTES,
    valueBytes: 256,
    distribution: 'uniform',
    readPercent: 0,
    consistency: 'linearizable',
    fill: false,
    seed: 1,
  };
}

/** Returns a plan whose keys hold `megabytes` of data after each has been written once. */
export function fillPlan(megabytes: number): BenchPlan {
  return { ...steadyPlan(0), keys: Math.ceil((megabytes * MIB) / VALUE_BYTES), valueBytes: VALUE_BYTES };
}
