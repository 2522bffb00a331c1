// Measures the impact on writes when a large shard splits or moves, both on that shard and on another one.
import { setTimeout as delay } from 'node:timers/promises';
import { prefillKeys } from '../../ts/cli/bench/load.js';
import { Recorder } from '../../ts/cli/bench/recorder.js';
import type { Client } from '../../ts/client/client.js';
import { Watch } from '../failover/watch.js';
import type { BenchContext } from '../lib/command.js';
import { BenchError } from '../lib/errors.js';
import { untilQuiet } from '../lib/processes.js';
import { figure } from '../lib/report.js';
import { SteadyLoad, type Target } from '../soak/steady-load.js';
import { type Row, rowOf } from './goals.js';
import { fillPlan, steadyPlan } from './plans.js';
import { PATIENCE_MS, type ShardedStore, withStore } from './store.js';

export interface BulkOptions {
  readonly megabytes: number;
  /** Total puts per second. Half of them go to the large shard. */
  readonly rate: number;
  /**
   * The duration of the baseline measurement, and the minimum duration of the measurement that starts with the split or
   * move.
   */
  readonly seconds: number;
}

/** The large shard holds the keys with these two prefixes, and is split between them. */
const HALVES = ['a', 'b'] as const;
const OTHERS = 'c';

const PATIENT = { timeoutMs: PATIENCE_MS };

export function split(options: BulkOptions, context: BenchContext): Promise<Row[]> {
  return withStore(context, 'split', async (store) => {
    const { client } = store;
    await client.cluster.split(OTHERS);
    await fillHalves(store, options, context);
    const event = (): Promise<unknown> => client.cluster.split(HALVES[1], PATIENT);
    const seen = await watch(client, options, event);
    return [rowOf('splitGap', seen.gapMs, told(seen)), rowOf('splitP99', seen.p99Ms / seen.p99BeforeMs, p99Told(seen))];
  });
}

/**
 * Moves a shard, and therefore its leader, from node 1 to node 2. The shard has a single replica, because with three
 * replicas on three nodes it would have nowhere to move.
 */
export function move(options: BulkOptions, context: BenchContext): Promise<Row[]> {
  return withStore(context, 'move', async (store) => {
    const { client } = store;
    const { shards } = await client.cluster.split(OTHERS);
    const shard = shards[0]?.id;
    if (shard === undefined) throw new BenchError('the split returned no shards');
    await client.cluster.move(shard, [1], PATIENT);
    await fillHalves(store, options, context);
    const seen = await watch(client, options, () => client.cluster.move(shard, [2], PATIENT));
    return [rowOf('moveGap', seen.gapMs, told(seen)), rowOf('moveP99', seen.p99Ms / seen.p99BeforeMs, p99Told(seen))];
  });
}

/**
 * Fills the large shard, and waits for RocksDB compaction to finish so that its cost does not mask that of the split or
 * move.
 */
async function fillHalves(
  { client, cluster }: ShardedStore,
  { megabytes, seconds }: BulkOptions,
  { note }: BenchContext,
): Promise<void> {
  note(`writing ${megabytes} MB into one shard`);
  const halves = HALVES.map((prefix) => below(client, prefix));
  await Promise.all(halves.map((half) => prefillKeys(fillPlan(megabytes / HALVES.length), [half], () => undefined)));
  await untilQuiet(cluster.pids, { windowMs: seconds * 1_000, patienceMs: 120_000 });
}

/** Wraps `client` so that it prepends `prefix` to every key. */
function below(client: Client, prefix: string): Target {
  return {
    put: (key, value) => client.put(`${prefix}${key}`, value),
    get: (key) => client.get(`${prefix}${key}`),
  };
}

interface Seen {
  /** The longest time without a completed write in either half of the large shard. */
  readonly gapMs: number;
  readonly gapBeforeMs: number;
  /** The p99 latency of writes to the other shard. */
  readonly p99Ms: number;
  readonly p99BeforeMs: number;
  /** The duration of the split or move. */
  readonly seconds: number;
  readonly errors: number;
}

const told = ({ gapBeforeMs, seconds, errors }: Seen): string =>
  `baseline ${figure(gapBeforeMs)} ms; finished in ${figure(seconds)} s, ${errors} errors`;
const p99Told = ({ p99Ms, p99BeforeMs }: Seen): string => `${figure(p99Ms)} vs ${figure(p99BeforeMs)} ms`;

/** Runs `event` under a steady write load, and measures write gaps and latency before and during it. */
async function watch(client: Client, { rate, seconds }: BulkOptions, event: () => Promise<unknown>): Promise<Seen> {
  const watches = HALVES.map(() => new Watch());
  const others = new Recorder();
  const loads = HALVES.map(
    (prefix, i) => new SteadyLoad(steadyPlan(rate / 4), [below(client, prefix)], watches[i] ?? new Watch()),
  );
  loads.push(new SteadyLoad(steadyPlan(rate / 2), [below(client, OTHERS)], others));
  const gap = (): number => Math.max(...watches.map((each) => each.take().longestMs));
  try {
    await delay(WARMUP_MS);
    gap();
    others.takeRecent();
    await delay(seconds * 1_000);
    const [gapBeforeMs, before] = [gap(), others.takeRecent()];
    const started = performance.now();
    await event();
    const done = (performance.now() - started) / 1_000;
    await delay(Math.max(0, seconds - done) * 1_000);
    const errors = watches.map((each) => each.take());
    return {
      gapMs: Math.max(...errors.map(({ longestMs }) => longestMs)),
      gapBeforeMs,
      p99Ms: others.takeRecent().p99Us / 1_000,
      p99BeforeMs: before.p99Us / 1_000,
      seconds: done,
      errors: others.errors + errors.flatMap(({ errors: codes }) => Object.values(codes)).reduce((a, b) => a + b, 0),
    };
  } finally {
    await Promise.all(loads.map((load) => load.stop()));
  }
}

const WARMUP_MS = 2_000;
