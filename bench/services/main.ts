// npm run bench:services: measures how watchers and key expiry affect writers.
import { setTimeout as delay } from 'node:timers/promises';
import { Recorder } from '../../ts/cli/bench/recorder.js';
import { Client } from '../../ts/client/client.js';
import {
  type BaseOptions,
  type BenchContext,
  baseCommand,
  integerParser,
  runBench,
  runIfMain,
} from '../lib/command.js';
import { renderMachine } from '../lib/machine.js';
import { cpuMicrosOf } from '../lib/processes.js';
import { formatNumber, writeJson } from '../lib/report.js';
import { median } from '../lib/rounds.js';
import { LONG_TIMEOUT_MS, type ShardedCluster, withCluster } from '../shards/cluster.js';
import { steadyPlan } from '../shards/plans.js';
import { SteadyLoad } from '../soak/steady-load.js';

const CASES = ['watch', 'expiry'] as const;

interface Options extends BaseOptions {
  readonly only?: readonly (typeof CASES)[number][];
  readonly seconds: number;
  readonly watchers: number;
  readonly keys: number;
}

const WATCH_ROUNDS = 3;
const CALLERS = 512;
const VALUE = 'v'.repeat(256);
/** Multiplying by this prime scatters consecutive keys and expiry times. */
const SCATTER_PRIME = 7_919;
/** Puts per second of the background load while keys expire. */
const BACKGROUND_RATE = 2_000;

/** Runs `CALLERS` concurrent loops of `call` while `shouldContinue` is true. Returns the number of calls. */
async function runClosedLoop(
  shouldContinue: (callCount: number) => boolean,
  call: (i: number) => Promise<unknown>,
): Promise<number> {
  let callCount = 0;
  const caller = async (): Promise<void> => {
    while (shouldContinue(callCount)) await call(callCount++);
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
  return callCount;
}

/**
 * Measures put throughput with idle watchers, all on the leader. Their prefixes sort between the written keys but match
 * none of them. Then measures how long it takes to deliver one change to every watcher. Trials with one watcher and
 * with many alternate, because the store's throughput fluctuates.
 */
async function watch({ client, cluster }: ShardedCluster, { seconds, watchers }: Options): Promise<string[]> {
  const measure = async (): Promise<{ rate: number; micros: number }> => {
    const [end, before] = [performance.now() + seconds * 1_000, cpuMicrosOf(cluster.pids)];
    const puts = await runClosedLoop(
      () => performance.now() < end,
      (i) => client.put(`${(i * SCATTER_PRIME) % 10_000}`, VALUE),
    );
    return { rate: puts / seconds, micros: (cpuMicrosOf(cluster.pids) - before) / puts };
  };
  const trial = async (count: number) => {
    await using watchClient = await Client.connect(cluster.endpoints, { timeoutMs: LONG_TIMEOUT_MS });
    const firstEvents = Array.from({ length: count }, (_, i) =>
      watchClient
        .watch({ prefix: `${i}/` })
        [Symbol.asyncIterator]()
        .next(),
    );
    await delay(2_000);
    const cost = await measure();
    const started = performance.now();
    await Promise.all([
      ...firstEvents,
      runClosedLoop(
        (i) => i < count,
        (i) => client.put(`${i}/`, VALUE),
      ),
    ]);
    return { count, ...cost, deliveryMs: performance.now() - started };
  };
  await measure(); // Warm up.
  const trials = [await trial(0)]; // Must run first: once a watcher exists, nodes start to record changes for watches.
  for (let round = 0; round < WATCH_ROUNDS; round++) trials.push(await trial(1), await trial(watchers));
  return [0, 1, watchers].map((count) => {
    const matching = trials.filter((trial) => trial.count === count);
    const [rate, micros, deliveryMs] = (['rate', 'micros', 'deliveryMs'] as const).map((name) =>
      formatNumber(median(matching.map((trial) => trial[name]))),
    );
    return `${count} watchers on other keys: ${rate} puts/s, ${micros} µs of node CPU per put; ${deliveryMs} ms to deliver one change to every watcher`;
  });
}

/** Measures how long it takes to delete many keys that expire together, and how that affects put latency. */
async function expiry({ client }: ShardedCluster, { seconds, keys }: Options): Promise<string[]> {
  // All keys expire in the second after this time. It leaves time to write 40 keys per millisecond, and then to measure
  // the baseline.
  const expiresAt = performance.now() + keys / 40 + seconds * 1_000;
  const ttlOf = (i: number): number => Math.ceil(expiresAt - performance.now()) + ((i * SCATTER_PRIME) % 1_000);
  await runClosedLoop(
    (i) => i < keys,
    (i) => client.put(`expires/${i}`, 'value', { ttlMs: ttlOf(i) }),
  );
  const recorder = new Recorder();
  const load = new SteadyLoad(steadyPlan(BACKGROUND_RATE), [client], recorder);
  try {
    const deletions = client.watch({ prefix: 'expires/' }).batches();
    await delay(expiresAt - performance.now() - seconds * 1_000);
    recorder.takeRecent();
    await delay(expiresAt - performance.now());
    const before = recorder.takeRecent();
    let remaining = keys;
    for await (const { changes } of deletions) {
      remaining -= changes.length;
      if (remaining === 0) break;
    }
    const p99 = [before, recorder.takeRecent()].map(({ p99Us }) => formatNumber(p99Us / 1_000));
    return [
      `${keys} keys expiring within one second: a watcher received all deletions after ${formatNumber((performance.now() - expiresAt) / 1_000)} s`,
      `p99 of ${BACKGROUND_RATE} background puts/s: ${p99[0]} ms before expiry, ${p99[1]} ms during expiry; ${recorder.errors} errors`,
    ];
  } finally {
    await load.stop();
  }
}

async function bench(options: Options, context: BenchContext): Promise<undefined> {
  const lines: string[] = [];
  for (const name of options.only ?? CASES)
    lines.push(
      ...(await withCluster(context, name, (shardedCluster) => ({ watch, expiry })[name](shardedCluster, options))),
    );
  process.stdout.write(`\n${renderMachine(context.report.machine)}\n${lines.join('\n')}\n`);
  writeJson(options.json, { ...context.report, lines });
}

export function main(argv: readonly string[]): Promise<number> {
  const command = baseCommand('services', 'measure how watchers and key expiry affect writers', CASES)
    .option('--seconds <number>', 'duration of each measurement', integerParser(1, 3_600), 15)
    .option('--watchers <number>', 'number of watchers, all on one node', integerParser(2, 16_000), 10_000)
    .option('--keys <number>', 'number of keys that expire within one second', integerParser(1, 3_000_000), 1_000_000);
  return runBench<Options>(command, argv, bench);
}

await runIfMain(import.meta.url, main);
