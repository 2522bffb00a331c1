// One soak run: fills the store, measures its capacity, and then applies a steady load and records metrics for each
// period.
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { LoadGenerator, prefillKeys } from '../../ts/cli/bench/load-generator.js';
import type { BenchPlan } from '../../ts/cli/bench/plan.js';
import { Recorder } from '../../ts/cli/bench/recorder.js';
import { Client } from '../../ts/client/client.js';
import type { BenchContext } from '../lib/command.js';
import { EraftCluster } from '../lib/eraft-cluster.js';
import { ResourceSampler, type ResourceUsage } from './resource-sampler.js';
import { SteadyLoad } from './steady-load.js';

const NODE_COUNT = 3;
const CLUSTER_DIR = 'eraft';

export interface SoakPlan {
  readonly minutes: number;
  readonly periodSeconds: number;
  /** The number of initial periods that are excluded from the verdict. */
  readonly warmupPeriods: number;
  /** The load as a percentage of the measured capacity. */
  readonly loadPercent: number;
  readonly calibrateSeconds: number;
  /** Operations per second. If zero, the rate is derived from the capacity and `loadPercent`. */
  readonly rate: number;
  readonly keys: number;
  readonly valueBytes: number;
  readonly readPercent: number;
  readonly connections: number;
}

/** The metrics of one period. */
export interface Period extends ResourceUsage {
  /** The period's number, starting at 1. */
  readonly period: number;
  /** True if the period is after the warm-up. */
  readonly warm: boolean;
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly errors: number;
}

export interface SoakResult {
  /** Operations per second in a closed loop. Undefined if the plan has a fixed rate. */
  readonly capacity: number | undefined;
  readonly targetRate: number;
  readonly periods: readonly Period[];
  readonly errors: Readonly<Record<string, number>>;
}

/** The total over all connections. It is enough to saturate the nodes in a closed loop. */
const CALLERS = 1_024;

function benchPlanOf(plan: SoakPlan, endpoints: readonly string[], rate: number): BenchPlan {
  return {
    workload: 'mixed',
    endpoints,
    timeoutMs: 5_000,
    connections: plan.connections,
    inFlight: Math.ceil(CALLERS / plan.connections),
    rate,
    seconds: plan.minutes * 60,
    warmupSeconds: 0,
    keys: plan.keys,
    keyBytes: 8,
    valueBytes: plan.valueBytes,
    distribution: 'uniform',
    readPercent: plan.readPercent,
    consistency: 'linearizable',
    fill: true,
    seed: 1,
  };
}

/** @param onPeriod - Called at the end of each period. */
export async function runSoak(
  plan: SoakPlan,
  context: BenchContext,
  onPeriod: (period: Period) => void,
): Promise<SoakResult> {
  const cluster = await EraftCluster.start(context.workspace, { nodes: NODE_COUNT, name: CLUSTER_DIR });
  const connect = (): Promise<Client> => Client.connect(cluster.endpoints, { timeoutMs: 5_000 });
  const clients = await Promise.all(Array.from({ length: plan.connections }, connect));
  try {
    const closedLoopPlan = benchPlanOf(plan, cluster.endpoints, 0);
    context.logProgress(`filling ${plan.keys} keys`);
    await prefillKeys(closedLoopPlan, clients, () => undefined);
    const capacity =
      plan.rate > 0 ? undefined : await measureCapacity(closedLoopPlan, clients, plan.calibrateSeconds, context);
    const targetRate = capacity === undefined ? plan.rate : Math.round((capacity * plan.loadPercent) / 100);
    context.logProgress(`steady load: ${targetRate} operations per second for ${plan.minutes} min`);
    const nodePids = cluster.pids.map((pid, i) => [`node ${i + 1}`, pid] as const);
    const pids = { ...Object.fromEntries(nodePids), client: process.pid };
    const sampler = new ResourceSampler(pids, join(context.workspace.dir, CLUSTER_DIR));
    const result = await runSteadyLoad(
      plan,
      benchPlanOf(plan, cluster.endpoints, targetRate),
      clients,
      sampler,
      onPeriod,
    );
    return { capacity, targetRate, ...result };
  } finally {
    await Promise.all(clients.map((client) => client.close({ timeoutMs: 1_000 })));
    await cluster.stop();
  }
}

/** Runs a closed loop for `seconds`, and returns its operations per second. The first quarter is a warm-up. */
async function measureCapacity(
  plan: BenchPlan,
  clients: readonly Client[],
  seconds: number,
  { logProgress }: BenchContext,
): Promise<number> {
  const load = new LoadGenerator(plan, clients, new Recorder());
  const running = load.run();
  await delay((seconds * 1_000) / 4);
  const recorder = new Recorder();
  load.setRecorder(recorder);
  const started = performance.now();
  await delay((seconds * 1_000 * 3) / 4);
  const perSecond = (recorder.operations * 1_000) / (performance.now() - started);
  load.stop();
  await running;
  logProgress(`capacity (closed loop, ${CALLERS} callers): ${Math.round(perSecond)} operations per second`);
  return perSecond;
}

async function runSteadyLoad(
  plan: SoakPlan,
  openLoopPlan: BenchPlan,
  clients: readonly Client[],
  sampler: ResourceSampler,
  onPeriod: (period: Period) => void,
): Promise<Pick<SoakResult, 'periods' | 'errors'>> {
  const recorder = new Recorder();
  const load = new SteadyLoad(openLoopPlan, clients, recorder);
  const periods: Period[] = [];
  const periodCount = Math.round((plan.minutes * 60) / plan.periodSeconds);
  const started = performance.now();
  let periodStart = started;
  let errors = 0;
  try {
    for (let period = 1; period <= periodCount; period++) {
      await delay(started + period * plan.periodSeconds * 1_000 - performance.now());
      const { operations, p50Us, p99Us } = recorder.takeRecent();
      const now = performance.now();
      const sample = {
        period,
        warm: period > plan.warmupPeriods,
        perSecond: (operations * 1_000) / (now - periodStart),
        p50Ms: p50Us / 1_000,
        p99Ms: p99Us / 1_000,
        errors: recorder.errors - errors,
        ...sampler.takeMedians(),
      };
      periodStart = now;
      errors = recorder.errors;
      periods.push(sample);
      onPeriod(sample);
    }
  } finally {
    sampler.stop();
    await load.stop();
  }
  return { periods, errors: recorder.summary(1).errors };
}
