// Runs eraft and etcd through a common interface.
import type { BenchContext } from '../lib/command.js';
import { EraftCluster } from '../lib/eraft-cluster.js';
import { fillEraft, type LoadMetrics, runEraftLoad, warmUpEraft } from '../lib/eraft-load.js';
import { EtcdCluster } from './etcd-cluster.js';
import type { EtcdPrograms } from './etcd-programs.js';
import { EtcdTool } from './etcd-tool.js';
import { GrpcLoad } from './grpc-load.js';
import { isPut, KEY_BYTES, type Scenario, VALUE_BYTES } from './workloads.js';

export type SystemName = 'eraft' | 'eraftOnUws' | 'etcd';
/** The library with which eraft serves WebSocket clients: uWebSockets.js, or the `ws` package. */
export type HttpBackendName = 'uws' | 'ws';

export interface SystemUnderTest {
  readonly name: SystemName;
  readonly pids: readonly number[];
  /** Ensures that the system holds at least `keys` keys. */
  fill(keys: number): Promise<void>;
  /** Runs puts or gets until V8 has optimized the servers' code. etcd is compiled ahead of time, so `fill` suffices. */
  warmUp?(scenario: Scenario, operations: number): Promise<void>;
  load(scenario: Scenario, seconds: number): Promise<LoadMetrics>;
}

export async function startEraft(
  { workspace, logProgress }: BenchContext,
  name: SystemName,
  backend: HttpBackendName,
): Promise<SystemUnderTest> {
  const cluster = await EraftCluster.start(workspace, { nodes: 3, name, flags: ['--server', backend] });
  const sizes = { keyBytes: KEY_BYTES, valueBytes: VALUE_BYTES };
  const warmWorkloads = new Set<'put' | 'get'>();
  return {
    name,
    pids: cluster.pids,
    fill: fillOnce(name, (keys) => fillEraft(workspace, cluster, keys, sizes), logProgress),
    warmUp: async (scenario, operations) => {
      const workload = isPut(scenario) ? 'put' : 'get';
      if (warmWorkloads.has(workload)) return;
      warmWorkloads.add(workload);
      logProgress(`warming up ${name} with ${operations} ${workload}s`);
      await warmUpEraft(workspace, cluster, { ...sizes, workload, keys: scenario.keys }, operations);
    },
    load: (scenario, seconds) =>
      runEraftLoad(workspace, cluster, {
        ...sizes,
        workload: isPut(scenario) ? 'put' : 'get',
        connections: scenario.connections,
        inFlight: scenario.inFlight / scenario.connections,
        seconds,
        keys: scenario.keys,
        rate: scenario.rate ?? 0,
        consistency: scenario.workload === 'get-stale' ? 'stale' : 'linearizable',
      }),
  };
}

export async function startEtcd(
  { workspace, logProgress }: BenchContext,
  programs: EtcdPrograms,
): Promise<SystemUnderTest> {
  const cluster = await EtcdCluster.start(workspace, programs.server);
  const { loadTool } = programs;
  const load = loadTool === undefined ? new GrpcLoad(workspace, cluster) : new EtcdTool(workspace, cluster, loadTool);
  return {
    name: 'etcd',
    pids: cluster.pids,
    fill: fillOnce('etcd', (keys) => load.fill(keys), logProgress),
    load: (scenario, seconds) => load.load(scenario, seconds),
  };
}

/**
 * Wraps `fill` to skip redundant calls. Keys are numbered from zero, so a count identifies the keys that are already
 * written.
 */
function fillOnce(name: SystemName, fill: (keys: number) => Promise<void>, logProgress: BenchContext['logProgress']) {
  let filledKeys = 0;
  return async (keys: number): Promise<void> => {
    if (keys <= filledKeys) return;
    logProgress(`filling ${name} with ${keys} keys`);
    await fill(keys);
    filledKeys = keys;
  };
}
