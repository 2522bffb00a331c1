// Measures nodes with many idle Raft groups (one per shard): their CPU and memory cost, and their recovery time after a
// node fails or restarts.
import { setTimeout as delay } from 'node:timers/promises';
import { prefillKeys } from '../../ts/cli/bench/load-generator.js';
import type { BenchContext } from '../lib/command.js';
import type { EraftCluster } from '../lib/eraft-cluster.js';
import { BenchError } from '../lib/errors.js';
import { privateBytesOf, waitUntilIdle } from '../lib/processes.js';
import { formatNumber } from '../lib/report.js';
import { median } from '../lib/rounds.js';
import { maxCpuPercent, NODES, splitEvenly, withCluster } from './cluster.js';
import { type GoalResult, goalResult } from './goals.js';
import { fillPlan, MIB, VALUE_BYTES } from './plans.js';

export interface ManyGroupsOptions {
  readonly groups: number;
  readonly seconds: number;
  /** Seconds to wait before the idle cost is measured. V8 releases its startup memory gradually while a process is idle. */
  readonly settleSeconds: number;
  /** The size of the log on the node that is restarted. */
  readonly megabytes: number;
}

const KEYS = 1_000_000;
const ELECTION_TIMEOUT_MS = 1_000;
const POLL_MS = 10;
const FAILOVER_TIMEOUT_MS = 60_000;
/** After a start, it takes a while until all idle groups have stopped ticking and sending heartbeats (quiesced). */
const QUIESCE_TIMEOUT_MS = 120_000;

export function measureIdleCost(
  { groups, seconds, settleSeconds }: ManyGroupsOptions,
  context: BenchContext,
): Promise<GoalResult[]> {
  return withCluster(context, 'idle', async (shardedCluster) => {
    const oneGroup = await measureIdleUsage(shardedCluster.cluster, seconds, settleSeconds);
    await splitEvenly(shardedCluster, groups, KEYS, context.logProgress);
    const manyGroups = await measureIdleUsage(shardedCluster.cluster, seconds, settleSeconds);
    const memory = [manyGroups, oneGroup].map(({ privateBytes }) => `${formatNumber(privateBytes / MIB)} MiB`);
    return [
      goalResult('idleCpu', manyGroups.cpuPercent, `${formatNumber(oneGroup.cpuPercent)} % with one group`),
      goalResult('idleMemory', (manyGroups.privateBytes - oneGroup.privateBytes) / groups / 1_024, memory.join(' vs ')),
    ];
  });
}

/**
 * Restarts the nodes, so that earlier work does not inflate their memory, and measures their idle CPU and memory usage.
 */
async function measureIdleUsage(
  cluster: EraftCluster,
  seconds: number,
  settleSeconds: number,
): Promise<{ cpuPercent: number; privateBytes: number }> {
  await Promise.all(NODES.map((node) => cluster.stopNode(node)));
  await Promise.all(NODES.map((node) => cluster.startNode(node)));
  await cluster.leaderId();
  await waitUntilIdle(cluster.pids, { timeoutMs: QUIESCE_TIMEOUT_MS });
  await delay(settleSeconds * 1_000);
  const cpuPercent = await maxCpuPercent(cluster.pids, seconds);
  return { cpuPercent, privateBytes: median(cluster.pids.map(privateBytesOf)) };
}

/** Kills the node that leads the most groups, and measures the time until every group has a leader again. */
export function measureFailover({ groups }: ManyGroupsOptions, context: BenchContext): Promise<GoalResult[]> {
  const flags = ['--election-timeout-ms', String(ELECTION_TIMEOUT_MS)];
  const killAndMeasure = async (cluster: EraftCluster): Promise<GoalResult[]> => {
    const counts = await Promise.all(cluster.endpoints.map((endpoint) => countLeaders([endpoint])));
    const ledByVictim = Math.max(...counts);
    const victim = counts.indexOf(ledByVictim) + 1;
    const survivors = NODES.filter((node) => node !== victim).map((node) => cluster.endpoints[node - 1] ?? '');
    const started = performance.now();
    await cluster.killNode(victim);
    while ((await countLeaders(survivors)) < groups) {
      if (performance.now() - started > FAILOVER_TIMEOUT_MS)
        throw new BenchError('some groups still have no leader after 60 s');
      await delay(POLL_MS);
    }
    const ms = performance.now() - started;
    return [
      goalResult(
        'failover',
        ms / ELECTION_TIMEOUT_MS,
        `${formatNumber(ms)} ms; the killed node led ${ledByVictim} of ${groups} groups`,
      ),
    ];
  };
  const run = async (shardedCluster: Parameters<typeof splitEvenly>[0]): Promise<GoalResult[]> => {
    await splitEvenly(shardedCluster, groups, KEYS, context.logProgress);
    return await killAndMeasure(shardedCluster.cluster);
  };
  return withCluster(context, 'failover', run, { flags });
}

/** Returns the total number of shards that these nodes lead, according to their own metrics. */
async function countLeaders(endpoints: readonly string[]): Promise<number> {
  const counts = endpoints.map(async (endpoint) => {
    const metrics = await (await fetch(`http://${endpoint}/metrics`)).text();
    return Number(/^eraft_shards_led(?:\{.*\})? (\d+)/m.exec(metrics)?.[1] ?? Number.NaN);
  });
  return (await Promise.all(counts)).reduce((sum, count) => sum + count, 0);
}

/**
 * Measures the restart time of a node with many groups and a long log. Another node is down, so the log is retained.
 */
export function measureRestart({ groups, megabytes }: ManyGroupsOptions, context: BenchContext): Promise<GoalResult[]> {
  const run = async (shardedCluster: Parameters<typeof splitEvenly>[0]): Promise<GoalResult[]> => {
    const { cluster, client } = shardedCluster;
    const plan = fillPlan(megabytes);
    await splitEvenly(shardedCluster, groups, plan.keys, context.logProgress);
    const [downNode, restartedNode] = NODES;
    await cluster.killNode(downNode);
    context.logProgress(`restart: writing ${megabytes} MB in values of ${VALUE_BYTES} B`);
    await prefillKeys(plan, [client], () => undefined);
    const logBytes = (await cluster.nodeSummaries()).find(({ id }) => id === restartedNode)?.logBytes ?? Number.NaN;
    await cluster.killNode(restartedNode);
    const started = performance.now();
    await cluster.startNode(restartedNode);
    const seconds = (performance.now() - started) / 1_000;
    return [goalResult('restart', seconds, `${groups} groups, ${formatNumber(logBytes / MIB)} MiB of log`)];
  };
  return withCluster(context, 'restart', run, { flags: ['--max-log-bytes', '-1'] });
}
