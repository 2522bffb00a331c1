// Compares the same calls within one shard and across shards, in interleaved rounds. The cluster has three shards, each
// led by a different node.
import { seededRandom } from '../../ts/base/random.js';
import { Client } from '../../ts/client/client.js';
import type { CommonOptions } from '../lib/command.js';
import { BenchError } from '../lib/errors.js';
import { cpuMicrosOf } from '../lib/processes.js';
import { figure } from '../lib/report.js';
import { measureInTurns, median } from '../lib/rounds.js';
import { goal, type Row } from '../shards/goals.js';
import { NODES, PATIENCE_MS, type ShardedStore } from '../shards/store.js';

export interface CallOptions extends CommonOptions {
  readonly callers: number;
}

const VALUE = 'v'.repeat(256);
const KEYS = 100_000;
const ACCOUNTS = 10;
const RIVALS = 8;
const WARM_UP_SECONDS = 0.5;

/** The distance in shards between consecutive keys of a call: 0 for a single-shard call, 1 for a cross-shard call. */
type Step = 0 | 1;
/** @param n - The sequence number of the call, across all callers. */
type Call = (step: Step, n: number, caller: number) => Promise<unknown>;

interface Figures {
  readonly rate: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** The CPU time of all nodes per call, in microseconds. */
  readonly micros: number;
}

function keyIn(shard: number, name: string): string {
  return `${shard % NODES.length}/${name}`;
}

/** Splits the key space into one shard per node, and makes each node the leader of one shard. */
export async function spread({ client: { cluster } }: ShardedStore): Promise<void> {
  for (let shard = 1; shard < NODES.length; shard++) await cluster.split(keyIn(shard, ''));
  for (const [i, { id }] of (await cluster.shards()).shards.entries()) await cluster.lead(i + 1, { shard: id });
}

export async function latency(store: ShardedStore, options: CallOptions): Promise<Row> {
  const found = await compare(store, options, 1, twoPuts(store));
  return { ...goal('latency', 'transaction: p50, two shards / one', '×', 3, 2), ...ratioOf(found, 'p50Ms', ' ms') };
}

export async function throughput(store: ShardedStore, options: CallOptions): Promise<Row> {
  const found = await compare(store, options, options.callers, twoPuts(store));
  const what = `${options.callers} callers: transactions/s, two shards / one`;
  return { ...goal('throughput', what, '×', 0.25, 0.4), ...ratioOf(found, 'rate', '/s') };
}

/** Reads more distinct keys than the client caches versions for. */
export function getMany(store: ShardedStore, options: CallOptions): Promise<Row> {
  return readInTurn(store, options, 3_000, 'three keys');
}

/** Reads the same few keys repeatedly, so that the client has their versions cached. */
export function getManyAgain(store: ShardedStore, options: CallOptions): Promise<Row> {
  return readInTurn(store, options, NODES.length, 'three recently read keys');
}

async function readInTurn(store: ShardedStore, options: CallOptions, sets: number, what: string): Promise<Row> {
  const { client } = store;
  const keysOf = (step: Step, n: number): string[] => NODES.map((i) => keyIn(n + i * step, `read/${n % sets}/${i}`));
  const all = Array.from({ length: sets }, (_, n) => [...keysOf(0, n), ...keysOf(1, n)]).flat();
  await Promise.all(all.map((key) => client.put(key, VALUE)));
  const made: [number, number] = [0, 0];
  const found = await compare(store, options, 1, (step) => client.getMany(keysOf(step, made[step]++)));
  return { ...goal('getMany', `${what}: p50, three shards / one`, '×', 2.5, 2), ...ratioOf(found, 'p50Ms', ' ms') };
}

/** Measures transfers between a few accounts, by clients that each have one transaction in flight. */
export async function contended(store: ShardedStore, options: CallOptions): Promise<string> {
  const connect = (): Promise<Client> => Client.connect(store.cluster.endpoints, { timeoutMs: PATIENCE_MS });
  const clients = await Promise.all(Array.from({ length: RIVALS }, connect));
  const random = seededRandom(1);
  try {
    const found = await compare(store, options, RIVALS, async (step, _, caller) => {
      const from = Math.floor(random() * ACCOUNTS);
      const to = (from + 1 + Math.floor(random() * (ACCOUNTS - 1))) % ACCOUNTS;
      await clients[caller]?.transact([
        { increment: keyIn(from * step, `account/${from}`), by: -1 },
        { increment: keyIn(to * step, `account/${to}`), by: 1 },
      ]);
    });
    const { value, from } = ratioOf(found, 'rate', '/s');
    const p99 = `p99 ${figure(found.across.p99Ms)} vs ${figure(found.within.p99Ms)} ms`;
    return `${RIVALS} clients, transfers between ${ACCOUNTS} accounts, three shards / one: ${figure(value)}× (${from}; ${p99})`;
  } finally {
    await Promise.all(clients.map((client) => client.close({ timeoutMs: 1_000 })));
  }
}

/** Returns a conflict-free transaction of two puts. The load is spread evenly over the shards with either stride. */
function twoPuts({ client }: ShardedStore): Call {
  return (step, n) =>
    client.transact([
      { put: keyIn(n, `a/${n % KEYS}`), value: VALUE },
      { put: keyIn(n + step, `b/${n % KEYS}`), value: VALUE },
    ]);
}

type Compared = Readonly<Record<'within' | 'across', Figures>>;

function ratioOf({ within, across }: Compared, name: keyof Figures, unit: string): Pick<Row, 'value' | 'from'> {
  const both = (of: keyof Figures): string => `${figure(across[of])} vs ${figure(within[of])}`;
  return { value: across[name] / within[name], from: `${both(name)}${unit}; node CPU ${both('micros')} µs per call` };
}

async function compare(
  { cluster }: ShardedStore,
  options: CallOptions,
  callers: number,
  call: Call,
): Promise<Compared> {
  let made = 0;
  const measure = async (step: Step, seconds: number): Promise<Figures> => {
    const [started, before] = [performance.now(), cpuMicrosOf(cluster.pids)];
    const took: number[] = [];
    const keepCalling = async (caller: number): Promise<void> => {
      for (let at = performance.now(); at < started + seconds * 1_000; at = performance.now()) {
        await call(step, made++, caller);
        took.push(performance.now() - at);
      }
    };
    await Promise.all(Array.from({ length: callers }, (_, caller) => keepCalling(caller)));
    const rate = (took.length * 1_000) / (performance.now() - started);
    const micros = (cpuMicrosOf(cluster.pids) - before) / took.length;
    took.sort((a, b) => a - b);
    return { rate, micros, p50Ms: median(took), p99Ms: took[Math.floor(took.length * 0.99)] ?? 0 };
  };
  for (const step of [0, 1] as const) await measure(step, WARM_UP_SECONDS);
  const systems = [
    { name: 'within', measure: () => measure(0, options.seconds) },
    { name: 'across', measure: () => measure(1, options.seconds) },
  ];
  const { within, across } = await measureInTurns(systems, options.rounds);
  if (within === undefined || across === undefined) throw new BenchError('no measurements were taken');
  return { within: within.median, across: across.median };
}
