// Measures nodes with many idle groups: their CPU and memory cost, and their recovery time after a node fails or
// restarts.
import { setTimeout as delay } from 'node:timers/promises';
import { prefillKeys } from '../../ts/cli/bench/load.js';
import type { BenchContext } from '../lib/command.js';
import type { EraftCluster } from '../lib/eraft-cluster.js';
import { BenchError } from '../lib/errors.js';
import { rssBytesOf, untilQuiet } from '../lib/processes.js';
import { figure } from '../lib/report.js';
import { median } from '../lib/rounds.js';
import { type Row, rowOf } from './goals.js';
import { fillPlan, MIB, VALUE_BYTES } from './plans.js';
import { divide, NODES, processorOf, withStore } from './store.js';

export interface CrowdOptions {
  readonly groups: number;
  readonly seconds: number;
  /** Seconds to wait before memory is measured. V8 releases its startup memory gradually while a process is idle. */
  readonly rest: number;
  /** The size of the log on the node that is restarted. */
  readonly megabytes: number;
}

const KEYS = 1_000_000;
const ELECTION_MS = 1_000;
const LOOK_MS = 10;
const LEAD_MS_MAX = 60_000;
/** After a start, it takes a while until all groups are quiescent. */
const REST_MS_MAX = 120_000;

export function idle({ groups, seconds, rest }: CrowdOptions, context: BenchContext): Promise<Row[]> {
  return withStore(context, 'idle', async (store) => {
    const one = await atRest(store.cluster, seconds, rest);
    await divide(store, groups, KEYS, context.note);
    const many = await atRest(store.cluster, seconds, rest);
    const memory = [many, one].map(({ rssBytes }) => `${figure(rssBytes / MIB)} MiB`);
    return [
      rowOf('idleProcessor', many.processor, `${figure(one.processor)} % with one group`),
      rowOf('idleMemory', (many.rssBytes - one.rssBytes) / groups / 1_024, memory.join(' vs ')),
    ];
  });
}

/**
 * Restarts the nodes, so that earlier work does not inflate their memory, and measures their idle CPU and memory usage.
 */
async function atRest(
  cluster: EraftCluster,
  seconds: number,
  rest: number,
): Promise<{ processor: number; rssBytes: number }> {
  await Promise.all(NODES.map((node) => cluster.stopReplica(node)));
  await Promise.all(NODES.map((node) => cluster.startReplica(node)));
  await cluster.leaderId();
  await untilQuiet(cluster.pids, { patienceMs: REST_MS_MAX });
  const processor = await processorOf(cluster.pids, seconds);
  await delay(rest * 1_000);
  return { processor, rssBytes: median(cluster.pids.map(rssBytesOf)) };
}

/** Kills the node that leads the meta group, and measures the time until every group has a leader again. */
export function death({ groups }: CrowdOptions, context: BenchContext): Promise<Row[]> {
  const flags = ['--election-timeout-ms', String(ELECTION_MS)];
  const kill = async (cluster: EraftCluster): Promise<Row[]> => {
    const victim = await cluster.leaderId();
    const others = NODES.filter((node) => node !== victim).map((node) => cluster.endpoints[node - 1] ?? '');
    const led = (await ledBy(cluster.endpoints)) - (await ledBy(others));
    const started = performance.now();
    await cluster.killReplica(victim);
    while ((await ledBy(others)) < groups) {
      if (performance.now() - started > LEAD_MS_MAX) throw new BenchError('some groups still have no leader after 60 s');
      await delay(LOOK_MS);
    }
    const ms = performance.now() - started;
    return [rowOf('death', ms / ELECTION_MS, `${figure(ms)} ms; the killed node led ${led} of ${groups} groups`)];
  };
  const work = async (store: Parameters<typeof divide>[0]): Promise<Row[]> => {
    await divide(store, groups, KEYS, context.note);
    return await kill(store.cluster);
  };
  return withStore(context, 'death', work, flags);
}

/** Returns the total number of shards that these nodes lead, according to their own metrics. */
async function ledBy(endpoints: readonly string[]): Promise<number> {
  const counts = endpoints.map(async (endpoint) => {
    const metrics = await (await fetch(`http://${endpoint}/metrics`)).text();
    return Number(/^eraft_shards_led(?:\{.*\})? (\d+)/m.exec(metrics)?.[1] ?? Number.NaN);
  });
  return (await Promise.all(counts)).reduce((sum, count) => sum + count, 0);
}

/**
 * Measures the restart time of a node with many groups and a long log. Another node is down, so the log is retained.
 */
export function restart({ groups, megabytes }: CrowdOptions, context: BenchContext): Promise<Row[]> {
  const work = async (store: Parameters<typeof divide>[0]): Promise<Row[]> => {
    const { cluster, client } = store;
    const plan = fillPlan(megabytes);
    await divide(store, groups, plan.keys, context.note);
    const [absent, restarted] = NODES;
    await cluster.killReplica(absent);
    context.note(`restart: writing ${megabytes} MB in values of ${VALUE_BYTES} B`);
    await prefillKeys(plan, [client], () => undefined);
    const logBytes = (await cluster.facts()).find(({ id }) => id === restarted)?.logBytes ?? Number.NaN;
    await cluster.killReplica(restarted);
    const started = performance.now();
    await cluster.startReplica(restarted);
    const seconds = (performance.now() - started) / 1_000;
    return [rowOf('restart', seconds, `${groups} groups, ${figure(logBytes / MIB)} MiB of log`)];
  };
  return withStore(context, 'restart', work, ['--max-log-bytes', '-1']);
}
