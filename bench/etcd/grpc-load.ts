// Generates load on etcd by running grpc-caller.ts in a child process.
import { fileURLToPath } from 'node:url';
import type { BenchPlan } from '../../ts/cli/bench/plan.js';
import type { BenchResult } from '../../ts/cli/bench/report.js';
import { generatorWarmupOperations, type LoadMetrics, toLoadMetrics } from '../lib/eraft-load.js';
import { CpuMeter } from '../lib/processes.js';
import type { Workspace } from '../lib/workspace.js';
import type { EtcdCluster } from './etcd-cluster.js';
import { isPut, KEY_BYTES, type Scenario, VALUE_BYTES } from './workloads.js';

const CALLER_SCRIPT = fileURLToPath(new URL('./grpc-caller.js', import.meta.url));

export class GrpcLoad {
  readonly #workspace: Workspace;
  readonly #cluster: EtcdCluster;

  constructor(workspace: Workspace, cluster: EtcdCluster) {
    this.#workspace = workspace;
    this.#cluster = cluster;
  }

  /** Writes every key once. */
  async fill(keys: number): Promise<void> {
    await this.#run({ workload: 'get-stale', inFlight: 100, connections: 100, keys }, 1, 0, true);
  }

  async load(scenario: Scenario, seconds: number): Promise<LoadMetrics> {
    const serverCpu = CpuMeter.of(this.#cluster.pids);
    const result = await this.#run(
      scenario,
      seconds,
      generatorWarmupOperations(scenario.inFlight, scenario.rate),
      false,
    ).finally(() => serverCpu.stop());
    return toLoadMetrics('etcd', result, serverCpu);
  }

  async #run(scenario: Scenario, seconds: number, warmupOperations: number, fill: boolean): Promise<BenchResult> {
    const plan: BenchPlan = {
      workload: isPut(scenario) ? 'put' : 'get',
      endpoints: [await this.#cluster.leaderEndpoint()],
      timeoutMs: 30_000,
      connections: scenario.connections,
      inFlight: scenario.inFlight / scenario.connections,
      rate: scenario.rate ?? 0,
      seconds,
      warmupSeconds: 0,
      warmupOperations,
      keys: scenario.keys,
      keyBytes: KEY_BYTES,
      valueBytes: VALUE_BYTES,
      distribution: 'uniform',
      readPercent: 0,
      consistency: scenario.workload === 'get-stale' ? 'stale' : 'linearizable',
      fill,
      seed: 1,
    };
    const { stdout } = await this.#workspace.run(process.execPath, [CALLER_SCRIPT, JSON.stringify(plan)]);
    return JSON.parse(stdout) as BenchResult;
  }
}
