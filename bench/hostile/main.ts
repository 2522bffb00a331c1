// npm run bench:hostile: measures how 64 abusive clients affect a well-behaved client.
import { readFileSync } from 'node:fs';
import { createHistogram } from 'node:perf_hooks';
import { fileURLToPath } from 'node:url';
import type { Command } from 'commander';
import { toSample } from '../../ts/cli/bench/recorder.js';
import { Client } from '../../ts/client/client.js';
import {
  type BaseOptions,
  type BenchContext,
  baseCommand,
  integerParser,
  runBench,
  runIfMain,
} from '../lib/command.js';
import { EraftCluster } from '../lib/eraft-cluster.js';
import { formatNumber, renderTable, writeJson } from '../lib/report.js';
import {
  APPEND_KEY,
  ATTACK_KINDS,
  LARGE_KEY,
  RANGE_PREFIX,
  SCRIPT_SHARD_PREFIX,
  SMALL_KEYS,
  SMALL_PREFIX,
  SPLIT_KEY,
} from './keys.js';

const ATTACKER_SCRIPT = fileURLToPath(new URL('./attacker.js', import.meta.url));
const MIB = 1024 * 1024;
const VALUE_BYTES = 100;
/** The number of closed-loop callers of the well-behaved client. */
const CALLERS = 8;
/** The initial size of the value that the `appends` attack extends. */
const APPENDED_VALUE_BYTES = 900_000;
const RANGE_KEYS = 20_000;

/** The memory limit per node that docs/how-to/deploy/production-checklist.md promises under load. */
const MEMORY_MIB_MAX = 600;
/** The highest acceptable factor by which the attack may raise the p99 latency. */
const SLOWDOWN_MAX = 20;

interface HostileOptions extends BaseOptions {
  readonly seconds: number;
  readonly clients: number;
  readonly only?: readonly string[];
}

export interface GetMetrics {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
  readonly errors: number;
}

export interface HostileResult {
  readonly baseline: GetMetrics;
  readonly underAttack: GetMetrics;
  /** Gets in the shard of the scripts, under attack. They have no goal, because a script blocks its own shard. */
  readonly inScriptShard: GetMetrics;
  /** The peak resident memory of each node that is still running. */
  readonly peakMemoryMib: readonly number[];
  readonly elections: number;
}

function hostileCommand(): Command {
  const description = 'measure how abusive clients affect a well-behaved client of a three-node cluster';
  return baseCommand('hostile', description, ATTACK_KINDS)
    .option('--seconds <number>', 'duration of each of the three measurements', integerParser(1, 3_600), 20)
    .option('--clients <number>', 'number of abusive clients', integerParser(1, 1_024), 64);
}

async function fill(client: Client): Promise<void> {
  const value = 'v'.repeat(VALUE_BYTES);
  const keys = [
    ...Array.from({ length: SMALL_KEYS }, (_, i) => `${SMALL_PREFIX}${i}`),
    ...Array.from({ length: SMALL_KEYS }, (_, i) => `${SCRIPT_SHARD_PREFIX}${i}`),
    ...Array.from({ length: RANGE_KEYS }, (_, i) => `${RANGE_PREFIX}${i}`),
  ];
  await Promise.all(keys.map((key) => client.put(key, value)));
  await client.put(LARGE_KEY, new Uint8Array(MIB));
  await client.put(APPEND_KEY, new Uint8Array(APPENDED_VALUE_BYTES));
}

/** Runs small gets in a closed loop for `seconds`. */
async function measure(client: Client, seconds: number, prefix = SMALL_PREFIX): Promise<GetMetrics> {
  const latencies = createHistogram();
  const end = performance.now() + seconds * 1_000;
  let errors = 0;
  const runCaller = async (caller: number): Promise<void> => {
    for (let n = caller; performance.now() < end; n += CALLERS) {
      const started = performance.now();
      await client.get(`${prefix}${n % SMALL_KEYS}`).catch(() => {
        errors += 1;
      });
      latencies.record(toSample((performance.now() - started) * 1e6));
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, (_, caller) => runCaller(caller)));
  const percentileMs = (percent: number): number => latencies.percentile(percent) / 1e6;
  return {
    perSecond: latencies.count / seconds,
    p50Ms: percentileMs(50),
    p99Ms: percentileMs(99),
    maxMs: latencies.max / 1e6,
    errors,
  };
}

/** Returns the peak resident memory of a process. */
function peakMibOf(pid: number): number {
  return Number(/^VmHWM:\s+(\d+) kB/m.exec(readFileSync(`/proc/${pid}/status`, 'latin1'))?.[1]) / 1024;
}

async function highestTerm(cluster: EraftCluster): Promise<number> {
  return Math.max(...(await cluster.nodeSummaries()).map(({ term }) => term ?? 0));
}

async function measureUnderAttack(
  { seconds, clients, only = ATTACK_KINDS }: HostileOptions,
  { workspace, logProgress }: BenchContext,
): Promise<HostileResult> {
  const cluster = await EraftCluster.start(workspace, { nodes: 3, flags: ['--redis-listen', '127.0.0.1:0'] });
  const client = await Client.connect(cluster.endpoints, { timeoutMs: 10_000 });
  try {
    await client.cluster.split(SPLIT_KEY);
    await fill(client);
    await measure(client, 1);
    logProgress(`baseline: small gets for ${seconds} s`);
    const baseline = await measure(client, seconds);
    const term = await highestTerm(cluster);
    logProgress(`under attack: small gets with ${clients} abusive clients`);
    const attacker = workspace.start(process.execPath, [
      ATTACKER_SCRIPT,
      String(clients),
      only.join(),
      ...cluster.endpoints,
    ]);
    await measure(client, 1);
    const underAttack = await measure(client, seconds);
    logProgress('under attack: small gets in the shard of the scripts');
    const inScriptShard = await measure(client, seconds, SCRIPT_SHARD_PREFIX);
    if (!attacker.running) throw attacker.createError('exited during the measurement');
    const peakMemoryMib = cluster.pids.map(peakMibOf);
    await attacker.stop();
    return { baseline, underAttack, inScriptShard, peakMemoryMib, elections: (await highestTerm(cluster)) - term };
  } finally {
    await client.close({ timeoutMs: 1_000 });
    await cluster.stop();
  }
}

/** Returns one table row per goal: its name, the measured value, the limit, and 'met' or 'missed'. */
export function evaluateGoals({
  baseline,
  underAttack,
  peakMemoryMib,
  elections,
}: HostileResult): readonly (readonly string[])[] {
  const slowdown = underAttack.p99Ms / baseline.p99Ms;
  const memory = Math.max(...peakMemoryMib);
  const goal = (name: string, value: string, limit: string, met: boolean) => [
    name,
    value,
    limit,
    met ? 'met' : 'missed',
  ];
  return [
    goal('p99 slowdown of small gets', `${formatNumber(slowdown)}×`, `${SLOWDOWN_MAX}×`, slowdown <= SLOWDOWN_MAX),
    goal('peak memory per node, MiB', formatNumber(memory), formatNumber(MEMORY_MIB_MAX), memory <= MEMORY_MIB_MAX),
    goal('nodes that exited', String(3 - peakMemoryMib.length), '0', peakMemoryMib.length === 3),
    goal('elections', String(elections), '0', elections === 0),
  ];
}

async function run(options: HostileOptions, context: BenchContext): Promise<number> {
  const result = await measureUnderAttack(options, context);
  const row = (name: string, metrics: GetMetrics): string[] => {
    const numbers = [metrics.perSecond, metrics.p50Ms, metrics.p99Ms, metrics.maxMs].map(formatNumber);
    return [name, ...numbers, String(metrics.errors)];
  };
  const rows = [
    row('baseline', result.baseline),
    row('under attack', result.underAttack),
    row("under attack, in the scripts' shard", result.inScriptShard),
  ];
  process.stdout.write(renderTable(['small gets', 'gets/s', 'p50 ms', 'p99 ms', 'max ms', 'errors'], rows));
  const goalRows = evaluateGoals(result);
  process.stdout.write(`\n${renderTable(['goal', 'measured', 'limit', ''], goalRows)}`);
  writeJson(options.json, { ...context.report, ...result, rows: goalRows });
  return goalRows.every((goal) => goal.at(-1) === 'met') ? 0 : 1;
}

export function main(argv: readonly string[]): Promise<number> {
  return runBench<HostileOptions>(hostileCommand(), argv, run);
}

await runIfMain(import.meta.url, main);
