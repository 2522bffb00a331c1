// Generates load on etcd with its own `benchmark` tool. The tool takes an operation count instead of a duration, so the
// count is estimated from the previous run.
import type { LoadMetrics } from '../lib/eraft-load.js';
import { BenchError } from '../lib/errors.js';
import { CpuMeter } from '../lib/processes.js';
import type { Workspace } from '../lib/workspace.js';
import type { EtcdCluster } from './etcd-cluster.js';
import { isPut, KEY_BYTES, type Scenario, VALUE_BYTES } from './workloads.js';

/** The summary that the tool prints after a run. */
export interface ToolResult {
  readonly opsPerSecond: number;
  readonly seconds: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

/** @throws BenchError if the output reports errors or has an unexpected format. */
export function parseToolOutput(text: string): ToolResult {
  const errors = /Error distribution:\s*([\s\S]*)$/.exec(text)?.[1]?.trim();
  if (errors !== undefined && errors !== '') throw new BenchError(`etcd returned errors: ${errors}`);
  const extractNumber = (pattern: RegExp): number => {
    const value = Number(pattern.exec(text)?.[1]);
    if (!(value > 0))
      throw new BenchError(`the output of etcd's benchmark tool does not match ${pattern.source}:\n${text}`);
    return value;
  };
  return {
    opsPerSecond: extractNumber(/Requests\/sec:\s*(\S+)/),
    seconds: extractNumber(/Total:\s*(\S+) secs/),
    p50Ms: extractNumber(/ 50% in (\S+) secs/) * 1_000,
    p99Ms: extractNumber(/ 99% in (\S+) secs/) * 1_000,
  };
}

/**
 * The tool reads a single key repeatedly. The keys that it writes are binary and cannot be passed as an argument, so
 * this key is written separately.
 */
const READ_KEY = 'the-key!';
const FILL_CLIENTS = 1_000;
const FILL_CONNECTIONS = 100;
const CALIBRATION_SECONDS_MIN = 0.5;

export class EtcdTool {
  readonly #workspace: Workspace;
  readonly #cluster: EtcdCluster;
  readonly #tool: string;
  /** The operations per second of each scenario's last run, used to size its next run. */
  readonly #lastRates = new Map<string, number>();

  constructor(workspace: Workspace, cluster: EtcdCluster, tool: string) {
    this.#workspace = workspace;
    this.#cluster = cluster;
    this.#tool = tool;
  }

  /** Writes every key once. */
  async fill(keys: number): Promise<void> {
    await this.#cluster.put(READ_KEY, new Uint8Array(VALUE_BYTES).fill(118));
    const keyArgs = [`--total=${keys}`, `--key-space-size=${keys}`, '--sequential-keys'];
    await this.#run(FILL_CLIENTS, FILL_CONNECTIONS, ['put', ...PUT_SIZE_ARGS, ...keyArgs]);
  }

  /** Measures for approximately `seconds`. The calibration also serves as the warm-up of a scenario. */
  async load(scenario: Scenario, seconds: number): Promise<LoadMetrics> {
    const name = `${scenario.workload} ${scenario.inFlight}`;
    const estimatedRate = this.#lastRates.get(name) ?? (await this.#calibrate(scenario));
    const { metrics } = await this.#runScenario(scenario, estimatedRate * seconds);
    this.#lastRates.set(name, metrics.opsPerSecond);
    return metrics;
  }

  /** Estimates the operations per second with increasingly long runs, until one is long enough to be reliable. */
  async #calibrate(scenario: Scenario): Promise<number> {
    for (let operations = 100 + 20 * scenario.inFlight; ; operations *= 4) {
      const { seconds, metrics } = await this.#runScenario(scenario, operations);
      if (seconds >= CALIBRATION_SECONDS_MIN) return metrics.opsPerSecond;
    }
  }

  async #runScenario(
    scenario: Scenario,
    operations: number,
  ): Promise<{ readonly seconds: number; readonly metrics: LoadMetrics }> {
    const operationCount = Math.max(scenario.inFlight, Math.round(operations));
    const serverCpu = CpuMeter.of(this.#cluster.pids);
    const args = [...toolArguments(scenario), `--total=${operationCount}`];
    const result = await this.#run(scenario.inFlight, scenario.connections, args).finally(() => serverCpu.stop());
    const { opsPerSecond, seconds, p50Ms, p99Ms } = parseToolOutput(result.stdout);
    const cpuMicros = serverCpu.microsBetween(result.startedMs, result.endedMs) + result.cpuMicros;
    return { seconds, metrics: { opsPerSecond, p50Ms, p99Ms, cpuMicrosPerOp: cpuMicros / operationCount } };
  }

  async #run(clients: number, connections: number, args: readonly string[]) {
    const endpoint = await this.#cluster.leaderEndpoint();
    const commonArgs = [`--endpoints=${endpoint}`, `--clients=${clients}`, `--conns=${connections}`, '--precise'];
    return this.#workspace.run(this.#tool, [...commonArgs, ...args]);
  }
}

const PUT_SIZE_ARGS = [`--key-size=${KEY_BYTES}`, `--val-size=${VALUE_BYTES}`];

export function toolArguments(scenario: Scenario): string[] {
  const rate = scenario.rate === undefined ? [] : [`--rate=${scenario.rate}`];
  if (isPut(scenario)) return ['put', ...PUT_SIZE_ARGS, `--key-space-size=${scenario.keys}`, ...rate];
  return ['range', READ_KEY, `--consistency=${scenario.workload === 'get-stale' ? 's' : 'l'}`];
}
