// Generates load on eraft by running `eraft bench` in a child process.
import type { BenchResult } from '../../ts/cli/bench/report.js';
import { cleanEnvironment, ERAFT_COMMAND, type EraftCluster } from './eraft-cluster.js';
import { BenchError } from './errors.js';
import { CpuMeter } from './processes.js';
import type { Workspace } from './workspace.js';

/** The metrics that the cluster benchmarks report for each system. */
export interface LoadMetrics {
  readonly opsPerSecond: number;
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
  readonly warmupSeconds: number;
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

/** Writes every key once, by running a short `get` benchmark: `eraft bench` writes all keys before it reads them. */
export async function fillEraft(
  workspace: Workspace,
  cluster: EraftCluster,
  keys: number,
  sizes: Pick<EraftLoadOptions, 'keyBytes' | 'valueBytes'>,
): Promise<void> {
  const load = { ...sizes, workload: 'get', keys, connections: 10, inFlight: 1, seconds: 1, warmupSeconds: 0 } as const;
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
  const percentiles = (result.kinds.put ?? result.kinds.get)?.latency?.percentilesUs;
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
    warmup: load.warmupSeconds,
    keys: load.keys,
    'key-size': load.keyBytes,
    'value-size': load.valueBytes,
    consistency: load.consistency ?? 'linearizable',
    rate: load.rate ?? 0,
  };
  const flags = Object.entries(options).flatMap(([name, value]) => [`--${name}`, String(value)]);
  const args = [...baseArgs, 'bench', load.workload, '--json', ...flags, ...extraArgs];
  const { stdout } = await workspace.run(program, args, { env: cleanEnvironment() });
  return JSON.parse(stdout) as BenchResult;
}
