// Measures how fast a node catches up on missed writes while the other nodes serve a steady load.
import { setTimeout as delay } from 'node:timers/promises';
import { prefillKeys } from '../../ts/cli/bench/load-generator.js';
import type { BenchPlan } from '../../ts/cli/bench/plan.js';
import { Recorder } from '../../ts/cli/bench/recorder.js';
import { Client } from '../../ts/client/client.js';
import type { BenchContext } from '../lib/command.js';
import { EraftCluster } from '../lib/eraft-cluster.js';
import { BenchError } from '../lib/errors.js';
import { SteadyLoad } from '../soak/steady-load.js';

export const CATCH_UP_METHODS = ['log', 'snapshot', 'replacement'] as const;
/**
 * How the lagging node receives the data that it lacks.
 *
 * - `log`: the leader has retained the log, and sends the missing entries.
 * - `snapshot`: the leader has compacted the log, and sends a snapshot.
 * - `replacement`: the node has lost its disk, and a new node replaces it.
 */
export type CatchUpMethod = (typeof CATCH_UP_METHODS)[number];

export interface CatchUpPlan {
  /** The amount of data that the lagging node lacks. */
  readonly megabytes: number;
  /** Puts per second (256 B values), before and during the catch-up. */
  readonly rate: number;
  /** The duration of the baseline measurement before the catch-up. */
  readonly seconds: number;
}

export interface CatchUpResult {
  readonly method: CatchUpMethod;
  readonly megabytes: number;
  /**
   * Time from the start of the process until the node has applied all entries that were committed when it began to
   * serve. For a replacement, until it is a voter.
   */
  readonly seconds: number;
  readonly megabytesPerSecond: number;
  readonly p99BeforeMs: number;
  /** Measured from the moment that the node begins to serve. */
  readonly p99DuringMs: number;
  /** The number of new terms during the catch-up. */
  readonly elections: number;
  readonly errors: number;
  /**
   * Time that the up-to-date follower takes to serve again after a kill, with all of the data still in its log. Only
   * for the `log` method.
   */
  readonly restartSeconds?: number;
  readonly restartLogBytes?: number;
}

const MIB = 1024 * 1024;
const VALUE_BYTES = 4_096;
const CONNECTIONS = 8;
/** A shorter window would contain too few operations for a p99. */
const SAMPLE_WINDOW_MS_MIN = 1_000;
const REPLACE_TIMEOUT_MS = 600_000;
/** The pause after the bulk writes, while RocksDB compaction and the kernel's writeback finish. */
const SETTLE_SECONDS = 15;

/**
 * Returns the `eraft serve` flags that force the catch-up method. For `log`, the whole log is retained (-1 is no
 * limit). Otherwise it is limited to an eighth of the missed data, or to the smallest allowed limit of 256 MiB.
 */
function serveFlags(method: CatchUpMethod, { megabytes }: CatchUpPlan): string[] {
  return ['--max-log-bytes', method === 'log' ? '-1' : String(Math.max(256, megabytes / 8) * MIB)];
}

export async function measureCatchUp(
  method: CatchUpMethod,
  plan: CatchUpPlan,
  { workspace, logProgress }: BenchContext,
): Promise<CatchUpResult> {
  const cluster = await EraftCluster.start(workspace, { nodes: 3, name: method, flags: serveFlags(method, plan) });
  const connect = (): Promise<Client> => Client.connect(cluster.endpoints, { timeoutMs: 30_000 });
  const clients = await Promise.all(Array.from({ length: CONNECTIONS }, connect));
  try {
    const laggingNode = (await cluster.leaderId()) === 3 ? 2 : 3;
    const isReplacement = method === 'replacement';
    if (!isReplacement) await cluster.killNode(laggingNode);
    logProgress(
      `${method}: writing ${plan.megabytes} MB that node ${laggingNode} ${isReplacement ? 'will lose' : 'will miss'}`,
    );
    await prefillKeys(fillPlan(plan, cluster.endpoints), clients, () => undefined);
    if (isReplacement) await cluster.killNode(laggingNode);
    const restartResult = method === 'log' ? await measureRestart(cluster, laggingNode, logProgress) : {};
    return { ...(await measureUnderLoad(method, plan, cluster, clients, laggingNode)), ...restartResult };
  } finally {
    await Promise.all(clients.map((client) => client.close({ timeoutMs: 1_000 })));
    await cluster.stop();
  }
}

async function measureUnderLoad(
  method: CatchUpMethod,
  plan: CatchUpPlan,
  cluster: EraftCluster,
  clients: readonly Client[],
  laggingNode: number,
): Promise<CatchUpResult> {
  const recorder = new Recorder();
  const load = new SteadyLoad(loadPlan(plan, cluster.endpoints), clients, recorder);
  try {
    await delay(Math.min(SETTLE_SECONDS, plan.seconds) * 1_000);
    recorder.takeRecent();
    await delay(plan.seconds * 1_000);
    const before = recorder.takeRecent();
    const termBefore = await highestTerm(cluster);
    const started = performance.now();
    if (method === 'replacement') await cluster.startReplacement(laggingNode);
    else await cluster.startNode(laggingNode);
    const servingSince = performance.now();
    recorder.takeRecent(); // Discard the samples from process startup, whose CPU cost is unrelated to the catch-up.
    if (method === 'replacement') await replaceNode(clients[0], laggingNode);
    else await cluster.waitForCatchUp(laggingNode);
    const seconds = (performance.now() - started) / 1_000;
    await delay(Math.max(0, servingSince + SAMPLE_WINDOW_MS_MIN - performance.now()));
    const during = recorder.takeRecent();
    return {
      method,
      megabytes: plan.megabytes,
      seconds,
      megabytesPerSecond: plan.megabytes / seconds,
      p99BeforeMs: before.p99Us / 1_000,
      p99DuringMs: during.p99Us / 1_000,
      elections: (await highestTerm(cluster)) - termBefore,
      errors: recorder.errors,
    };
  } finally {
    await load.stop();
  }
}

/** Replaces `laggingNode` with the newest node. Resolves when the new node is a voter, and therefore has all data. */
async function replaceNode(client: Client | undefined, laggingNode: number): Promise<void> {
  const nodes = (await client?.cluster.nodes()) ?? [];
  const newNode = Math.max(...nodes.map(({ id }) => id));
  await client?.cluster.replace(laggingNode, newNode, { timeoutMs: REPLACE_TIMEOUT_MS });
}

/** Kills and restarts the up-to-date follower. Its log is long because it is retained for the lagging node. */
async function measureRestart(
  cluster: EraftCluster,
  laggingNode: number,
  logProgress: (text: string) => void,
): Promise<Pick<CatchUpResult, 'restartSeconds' | 'restartLogBytes'>> {
  const leader = await cluster.leaderId();
  const follower = [1, 2, 3].find((id) => id !== laggingNode && id !== leader) ?? 0;
  const logBytes = (await cluster.nodeSummaries()).find(({ id }) => id === follower)?.logBytes ?? Number.NaN;
  logProgress(`log: restarting node ${follower} with ${Math.round(logBytes / MIB)} MiB of log`);
  await cluster.killNode(follower);
  const started = performance.now();
  await cluster.startNode(follower);
  return { restartSeconds: (performance.now() - started) / 1_000, restartLogBytes: logBytes };
}

async function highestTerm(cluster: EraftCluster): Promise<number> {
  const summaries = await cluster.nodeSummaries();
  if (summaries.length === 0) throw new BenchError('cannot fetch the cluster status');
  return Math.max(...summaries.map(({ term }) => term ?? 0));
}

/** Returns the plan of the bulk writes that the lagging node misses. */
function fillPlan(plan: CatchUpPlan, endpoints: readonly string[]): BenchPlan {
  const keys = Math.ceil((plan.megabytes * MIB) / VALUE_BYTES);
  return { ...loadPlan(plan, endpoints), keys, valueBytes: VALUE_BYTES };
}

/** Returns the plan of the steady load whose latency is measured. */
function loadPlan(plan: CatchUpPlan, endpoints: readonly string[]): BenchPlan {
  return {
    workload: 'put',
    endpoints,
    timeoutMs: 30_000,
    connections: CONNECTIONS,
    inFlight: 128,
    rate: plan.rate,
    seconds: plan.seconds,
    warmupSeconds: 0,
    keys: 10_000,
    keyBytes: 8,
    valueBytes: 256,
    distribution: 'uniform',
    readPercent: 0,
    consistency: 'linearizable',
    fill: true,
    seed: 1,
  };
}
