// Generates load on eraft by running `eraft bench` in a child process.
import { Option } from 'commander';
import type { BenchResult } from '../../ts/cli/bench/report.js';
import { integerParser } from './command.js';
import { cleanEnvironment, ERAFT_COMMAND, type EraftCluster } from './eraft-cluster.js';
import { BenchError } from './errors.js';
import { CpuMeter } from './processes.js';
import type { Workspace } from './workspace.js';

/** The metrics that the cluster benchmarks report for each system. */
export interface LoadMetrics {
  readonly opsPerSecond: number;
  /** Latencies count from sending, also at a fixed rate, because the tools of etcd and Redis measure that way. */
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** User and system CPU time per operation, summed over the servers and the client. */
  readonly cpuMicrosPerOp: number | undefined;
}

export interface EraftLoadOptions {
  readonly workload: 'put' | 'get';
  readonly connections: number;
  /** Operations in flight per connection. */
  readonly inFlight: number;
  readonly seconds: number;
  /** Operations that precede the measurement. Default: `generatorWarmupOperations`. */
  readonly warmupOperations?: number;
  readonly keys: number;
  readonly keyBytes: number;
  readonly valueBytes: number;
  readonly consistency?: 'linearizable' | 'stale';
  /**
   * Operations per second, as an open loop. By default the load is a closed loop: each response triggers the next
   * request.
   */
  readonly rate?: number;
}

/** Returns the option that sets the length of the warm-up that each new cluster receives. */
export function warmupOption(): Option {
  return new Option('--warmup-ops <number>', 'operations that warm up each new cluster')
    .argParser(integerParser(0))
    .default(400_000);
}

export interface WarmupOptions {
  readonly warmupOps: number;
}

/**
 * Brings a new cluster to its full speed. V8 optimizes a function after a number of calls, and much of a node's code
 * runs once per batch. The warm-up therefore begins with few callers, whose batches are small and frequent.
 */
export async function warmUpEraft(
  workspace: Workspace,
  cluster: EraftCluster,
  load: Pick<EraftLoadOptions, 'workload' | 'keys' | 'keyBytes' | 'valueBytes'>,
  operations: number,
): Promise<void> {
  if (operations === 0) return;
  const fromFewCallers = Math.ceil(operations / 40);
  const phases = [
    { connections: 4, inFlight: 1, warmupOperations: fromFewCallers },
    { connections: 8, inFlight: 128, warmupOperations: operations - fromFewCallers },
  ];
  for (const phase of phases) await runEraftLoad(workspace, cluster, { ...load, ...phase, seconds: 1 });
}

/**
 * Each measurement starts a new load generator, which needs its own warm-up. More callers form larger batches, so they
 * need more operations to run the same code equally often.
 */
export function generatorWarmupOperations(callers: number, rate = 0): number {
  return rate > 0 ? 500 + rate : Math.round(2_000 * Math.sqrt(callers));
}

/** Writes every key once, by running a short `get` benchmark: `eraft bench` writes all keys before it reads them. */
export async function fillEraft(
  workspace: Workspace,
  cluster: EraftCluster,
  keys: number,
  sizes: Pick<EraftLoadOptions, 'keyBytes' | 'valueBytes'>,
): Promise<void> {
  const load = {
    ...sizes,
    workload: 'get',
    keys,
    connections: 10,
    inFlight: 1,
    seconds: 1,
    warmupOperations: 0,
  } as const;
  await runEraftBench(workspace, cluster, load, []);
}

export async function runEraftLoad(
  workspace: Workspace,
  cluster: EraftCluster,
  load: EraftLoadOptions,
): Promise<LoadMetrics> {
  const serverCpu = CpuMeter.of(cluster.pids);
  const result = await runEraftBench(workspace, cluster, load, ['--no-fill']).finally(() => serverCpu.stop());
  return toLoadMetrics('eraft', result, serverCpu);
}

/** @throws BenchError if any operation failed, or if none completed. */
export function toLoadMetrics(system: string, result: BenchResult, serverCpu: CpuMeter): LoadMetrics {
  const errors = Object.entries(result.errors).map(([code, count]) => `${count} × ${code}`);
  if (errors.length > 0) throw new BenchError(`${system} returned errors: ${errors.join(', ')}`);
  const summary = result.kinds.put ?? result.kinds.get;
  const percentiles = (summary?.serviceLatency ?? summary?.latency)?.percentilesUs;
  if (percentiles === undefined) throw new BenchError(`${system} completed no operations`);
  const serverMicros = serverCpu.microsBetween(Date.parse(result.startedAt), Date.parse(result.endedAt));
  return {
    opsPerSecond: result.operations / result.seconds,
    p50Ms: (percentiles.p50 ?? Number.NaN) / 1_000,
    p99Ms: (percentiles.p99 ?? Number.NaN) / 1_000,
    cpuMicrosPerOp: (serverMicros + result.cpuMicros) / result.operations,
  };
}

async function runEraftBench(
  workspace: Workspace,
  cluster: EraftCluster,
  load: EraftLoadOptions,
  extraArgs: readonly string[],
): Promise<BenchResult> {
  const [program, baseArgs] = ERAFT_COMMAND;
  const options = {
    endpoints: await cluster.leaderEndpoint(),
    timeout: 30_000,
    connections: load.connections,
    'in-flight': load.inFlight,
    duration: load.seconds,
    warmup: 0,
    'warmup-ops': load.warmupOperations ?? generatorWarmupOperations(load.connections * load.inFlight, load.rate),
    keys: load.keys,
    'key-size': load.keyBytes,
    'value-size': load.valueBytes,
    consistency: load.consistency ?? 'linearizable',
    rate: load.rate ?? 0,
  };
  const flags = Object.entries(options).flatMap(([name, value]) => [`--${name}`, String(value)]);
  const args = [...baseArgs, 'bench', load.workload, '--json', ...flags, ...extraArgs];
  const { tls, token } = cluster.credentials;
  const env = { ...cleanEnvironment(), ERAFT_TLS_CA: tls?.ca, ERAFT_TOKEN: token };
  const { stdout } = await workspace.run(program, args, { env });
  return JSON.parse(stdout) as BenchResult;
}
