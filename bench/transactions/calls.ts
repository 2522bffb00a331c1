// Compares the same calls within one shard and across shards, in interleaved rounds. The cluster has three shards, each
// led by a different node. Also compares callback transactions with hand-written ones.
import { seededRandom } from '../../ts/base/random.js';
import { Client } from '../../ts/client/client.js';
import type { CommonOptions } from '../lib/command.js';
import { BenchError } from '../lib/errors.js';
import { cpuMicrosOf } from '../lib/processes.js';
import { formatNumber } from '../lib/report.js';
import { measureInterleaved, median } from '../lib/rounds.js';
import { LONG_TIMEOUT_MS, NODES, type ShardedCluster } from '../shards/cluster.js';
import { type GoalResult, goal } from '../shards/goals.js';

export interface CallOptions extends CommonOptions {
  readonly callers: number;
}

const VALUE = 'v'.repeat(256);
const KEYS = 100_000;
const ACCOUNTS = 10;
const CONTENDING_CLIENTS = 8;
const WARM_UP_SECONDS = 0.5;

/** The distance in shards between consecutive keys of a call: 0 for a single-shard call, 1 for a cross-shard call. */
type ShardStride = 0 | 1;
/**
 * @param variant - 0 for the baseline, and 1 for the candidate. Most cases use it as their `ShardStride`.
 * @param n - The sequence number of the call, across all callers.
 */
type Call = (variant: 0 | 1, n: number, caller: number) => Promise<unknown>;

interface CallMetrics {
  readonly rate: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** The CPU time of all nodes per call, in microseconds. */
  readonly cpuMicros: number;
}

function keyIn(shard: number, name: string): string {
  return `${shard % NODES.length}/${name}`;
}

/** Splits the key space into one shard per node, and makes each node the leader of one shard. */
export async function spreadLeaders({ client: { cluster } }: ShardedCluster): Promise<void> {
  for (let shard = 1; shard < NODES.length; shard++) await cluster.split(keyIn(shard, ''));
  for (const [i, { id }] of (await cluster.shards()).shards.entries()) await cluster.lead(i + 1, { shard: id });
}

export async function measureLatency(shardedCluster: ShardedCluster, options: CallOptions): Promise<GoalResult> {
  const results = await compare(shardedCluster, options, 1, twoPuts(shardedCluster));
  return { ...goal('latency', 'transaction: p50, two shards / one', '×', 3, 2), ...ratioOf(results, 'p50Ms', ' ms') };
}

export async function measureThroughput(shardedCluster: ShardedCluster, options: CallOptions): Promise<GoalResult> {
  const results = await compare(shardedCluster, options, options.callers, twoPuts(shardedCluster));
  const label = `${options.callers} callers: transactions/s, two shards / one`;
  return { ...goal('throughput', label, '×', 0.25, 0.4), ...ratioOf(results, 'rate', '/s') };
}

/**
 * Measures `getMany` on more distinct keys than fit in the client's cache of key versions, which speeds up cross-shard
 * reads.
 */
export function measureGetMany(shardedCluster: ShardedCluster, options: CallOptions): Promise<GoalResult> {
  return measureKeySetReads(shardedCluster, options, 3_000, 'three keys');
}

/** Measures `getMany` on the same few keys repeatedly, so that the client has their versions cached. */
export function measureRepeatedGetMany(shardedCluster: ShardedCluster, options: CallOptions): Promise<GoalResult> {
  return measureKeySetReads(shardedCluster, options, NODES.length, 'three recently read keys');
}

async function measureKeySetReads(
  shardedCluster: ShardedCluster,
  options: CallOptions,
  keySets: number,
  label: string,
): Promise<GoalResult> {
  const { client } = shardedCluster;
  const keysOf = (stride: ShardStride, n: number): string[] =>
    NODES.map((i) => keyIn(n + i * stride, `read/${n % keySets}/${i}`));
  const allKeys = Array.from({ length: keySets }, (_, n) => [...keysOf(0, n), ...keysOf(1, n)]).flat();
  await Promise.all(allKeys.map((key) => client.put(key, VALUE)));
  const callCount: [number, number] = [0, 0];
  const results = await compare(shardedCluster, options, 1, (stride) =>
    client.getMany(keysOf(stride, callCount[stride]++)),
  );
  return { ...goal('getMany', `${label}: p50, three shards / one`, '×', 2.5, 2), ...ratioOf(results, 'p50Ms', ' ms') };
}

/** Measures transfers between a few accounts, by clients that each have one transaction in flight. */
export async function measureContention(shardedCluster: ShardedCluster, options: CallOptions): Promise<string> {
  const connect = (): Promise<Client> =>
    Client.connect(shardedCluster.cluster.endpoints, { timeoutMs: LONG_TIMEOUT_MS });
  const clients = await Promise.all(Array.from({ length: CONTENDING_CLIENTS }, connect));
  const random = seededRandom(1);
  try {
    const results = await compare(shardedCluster, options, CONTENDING_CLIENTS, async (stride, _, caller) => {
      const from = Math.floor(random() * ACCOUNTS);
      const to = (from + 1 + Math.floor(random() * (ACCOUNTS - 1))) % ACCOUNTS;
      await clients[caller]?.transact([
        { increment: keyIn(from * stride, `account/${from}`), by: -1 },
        { increment: keyIn(to * stride, `account/${to}`), by: 1 },
      ]);
    });
    const { value, details } = ratioOf(results, 'rate', '/s');
    const p99 = `p99 ${formatNumber(results.candidate.p99Ms)} vs ${formatNumber(results.baseline.p99Ms)} ms`;
    return `${CONTENDING_CLIENTS} clients, transfers between ${ACCOUNTS} accounts, three shards / one: ${formatNumber(value)}× (${details}; ${p99})`;
  } finally {
    await Promise.all(clients.map((client) => client.close({ timeoutMs: 1_000 })));
  }
}

/** Compares `transaction` with the equivalent `getEntry` and `transact`, on one key per caller and without conflicts. */
export async function measureCallback(shardedCluster: ShardedCluster, options: CallOptions): Promise<GoalResult[]> {
  const kv = shardedCluster.client.as('utf8', 'utf8');
  const byHand = async (key: string): Promise<void> => {
    const entry = await kv.getEntry(key);
    const when = [{ key, revision: entry?.revision ?? 0 }];
    const { ok } = await kv.transact([{ put: key, value: entry?.value ?? VALUE }], { when });
    if (!ok) throw new BenchError(`unexpected conflict on ${key}`);
  };
  const withCallback = (key: string): Promise<void> =>
    kv.transaction(async (tx) => {
      tx.put(key, (await tx.get(key)) ?? VALUE);
    });
  const call: Call = (variant, _, caller) => (variant === 0 ? byHand : withCallback)(keyIn(caller, `update/${caller}`));
  // The expected difference is small, so it takes more rounds to show.
  const longer = { ...options, rounds: 2 * options.rounds };
  const alone = await compare(shardedCluster, longer, 1, call);
  const { baseline, candidate } = await compare(shardedCluster, longer, options.callers, call);
  return [
    { ...goal('callback', 'p50, callback / by hand', '×', 1.1, 1), ...ratioOf(alone, 'p50Ms', ' ms') },
    {
      ...goal('callback', `${options.callers} callers: transactions/s, by hand / callback`, '×', 1.1, 1),
      ...ratioOf({ baseline: candidate, candidate: baseline }, 'rate', '/s'),
    },
  ];
}

/** Returns a conflict-free transaction of two puts. The load is spread evenly over the shards with either stride. */
function twoPuts({ client }: ShardedCluster): Call {
  return (stride, n) =>
    client.transact([
      { put: keyIn(n, `a/${n % KEYS}`), value: VALUE },
      { put: keyIn(n + stride, `b/${n % KEYS}`), value: VALUE },
    ]);
}

type Comparison = Readonly<Record<'baseline' | 'candidate', CallMetrics>>;

function ratioOf(
  { baseline, candidate }: Comparison,
  name: keyof CallMetrics,
  unit: string,
): Pick<GoalResult, 'value' | 'details'> {
  const formatPair = (metric: keyof CallMetrics): string =>
    `${formatNumber(candidate[metric])} vs ${formatNumber(baseline[metric])}`;
  return {
    value: candidate[name] / baseline[name],
    details: `${formatPair(name)}${unit}; node CPU ${formatPair('cpuMicros')} µs per call`,
  };
}

async function compare(
  { cluster }: ShardedCluster,
  options: CallOptions,
  callers: number,
  call: Call,
): Promise<Comparison> {
  let callCount = 0;
  const measure = async (variant: 0 | 1, seconds: number): Promise<CallMetrics> => {
    const [started, cpuBefore] = [performance.now(), cpuMicrosOf(cluster.pids)];
    const latenciesMs: number[] = [];
    const runCaller = async (caller: number): Promise<void> => {
      for (let callStart = performance.now(); callStart < started + seconds * 1_000; callStart = performance.now()) {
        await call(variant, callCount++, caller);
        latenciesMs.push(performance.now() - callStart);
      }
    };
    await Promise.all(Array.from({ length: callers }, (_, caller) => runCaller(caller)));
    const rate = (latenciesMs.length * 1_000) / (performance.now() - started);
    const cpuMicros = (cpuMicrosOf(cluster.pids) - cpuBefore) / latenciesMs.length;
    latenciesMs.sort((a, b) => a - b);
    return {
      rate,
      cpuMicros,
      p50Ms: median(latenciesMs),
      p99Ms: latenciesMs[Math.floor(latenciesMs.length * 0.99)] ?? 0,
    };
  };
  for (const variant of [0, 1] as const) await measure(variant, WARM_UP_SECONDS);
  const systems = [
    { name: 'baseline', measure: () => measure(0, options.seconds) },
    { name: 'candidate', measure: () => measure(1, options.seconds) },
  ];
  const { baseline, candidate } = await measureInterleaved(systems, options.rounds);
  if (baseline === undefined || candidate === undefined) throw new BenchError('no measurements were taken');
  return { baseline: baseline.median, candidate: candidate.median };
}
