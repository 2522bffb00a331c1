// npm run bench:services: measures how watchers and key expiry affect writers.
import { setTimeout as delay } from 'node:timers/promises';
import { Recorder } from '../../ts/cli/bench/recorder.js';
import { Client } from '../../ts/client/client.js';
import {
  type BenchContext,
  type PlaceOptions,
  placedCommand,
  runBench,
  startedAs,
  wholeNumber,
} from '../lib/command.js';
import { renderMachine } from '../lib/machine.js';
import { cpuMicrosOf } from '../lib/processes.js';
import { figure, writeJson } from '../lib/report.js';
import { median } from '../lib/rounds.js';
import { steadyPlan } from '../shards/plans.js';
import { PATIENCE_MS, type ShardedStore, withStore } from '../shards/store.js';
import { SteadyLoad } from '../soak/steady-load.js';

const PARTS = ['watch', 'expiry'] as const;

interface Options extends PlaceOptions {
  readonly only?: readonly (typeof PARTS)[number][];
  readonly seconds: number;
  readonly watchers: number;
  readonly keys: number;
}

const WATCH_ROUNDS = 3;
const CALLERS = 512;
const VALUE = 'v'.repeat(256);
/** Puts per second of the background load while keys expire. */
const RATE = 2_000;

/** Runs `CALLERS` concurrent loops of `call` while `shouldContinue` is true. Returns the number of calls. */
async function flood(goesOn: (made: number) => boolean, call: (i: number) => Promise<unknown>): Promise<number> {
  let made = 0;
  const caller = async (): Promise<void> => {
    while (goesOn(made)) await call(made++);
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
  return made;
}

/**
 * Measures put throughput with idle watchers, all on the leader, whose prefixes are interleaved with the written keys.
 * Then measures how long it takes to deliver one change to every watcher. The trials alternate because the store's
 * throughput fluctuates.
 */
async function watch({ client, cluster }: ShardedStore, { seconds, watchers }: Options): Promise<string[]> {
  const measure = async (): Promise<{ rate: number; micros: number }> => {
    const [end, before] = [performance.now() + seconds * 1_000, cpuMicrosOf(cluster.pids)];
    const puts = await flood(
      () => performance.now() < end,
      (i) => client.put(`${(i * 7_919) % 10_000}`, VALUE),
    );
    return { rate: puts / seconds, micros: (cpuMicrosOf(cluster.pids) - before) / puts };
  };
  const trial = async (count: number) => {
    await using listener = await Client.connect(cluster.endpoints, { timeoutMs: PATIENCE_MS });
    const heard = Array.from({ length: count }, (_, i) =>
      listener
        .watch({ prefix: `${i}/` })
        [Symbol.asyncIterator]()
        .next(),
    );
    await delay(2_000);
    const cost = await measure();
    const started = performance.now();
    await Promise.all([
      ...heard,
      flood(
        (i) => i < count,
        (i) => client.put(`${i}/`, VALUE),
      ),
    ]);
    return { count, ...cost, heardMs: performance.now() - started };
  };
  await measure(); // Warm up.
  const trials = [await trial(0)]; // Must run first: the first watcher turns on the change log.
  for (let round = 0; round < WATCH_ROUNDS; round++) trials.push(await trial(1), await trial(watchers));
  return [0, 1, watchers].map((count) => {
    const own = trials.filter((trial) => trial.count === count);
    const [rate, micros, heardMs] = (['rate', 'micros', 'heardMs'] as const).map((name) =>
      figure(median(own.map((trial) => trial[name]))),
    );
    return `${count} watchers on other keys: ${rate} puts/s, ${micros} µs of node CPU per put; ${heardMs} ms to deliver one change to every watcher`;
  });
}

async function expiry({ client }: ShardedStore, { seconds, keys }: Options): Promise<string[]> {
  // Allows for writing 40 keys per millisecond, plus the baseline measurement.
  const dueAt = performance.now() + keys / 40 + seconds * 1_000;
  const ttlOf = (i: number): number => Math.ceil(dueAt - performance.now()) + ((i * 7_919) % 1_000);
  await flood(
    (i) => i < keys,
    (i) => client.put(`expires/${i}`, 'value', { ttlMs: ttlOf(i) }),
  );
  const recorder = new Recorder();
  const load = new SteadyLoad(steadyPlan(RATE), [client], recorder);
  try {
    const deletions = client.watch({ prefix: 'expires/' }).batches();
    await delay(dueAt - performance.now() - seconds * 1_000);
    recorder.takeRecent();
    await delay(dueAt - performance.now());
    const before = recorder.takeRecent();
    let left = keys;
    for await (const { changes } of deletions) {
      left -= changes.length;
      if (left === 0) break;
    }
    const p99 = [before, recorder.takeRecent()].map(({ p99Us }) => figure(p99Us / 1_000));
    return [
      `${keys} keys expiring within one second: a watcher received all deletions after ${figure((performance.now() - dueAt) / 1_000)} s`,
      `p99 of ${RATE} background puts/s: ${p99[0]} ms before expiry, ${p99[1]} ms during expiry; ${recorder.errors} errors`,
    ];
  } finally {
    await load.stop();
  }
}

async function bench(options: Options, context: BenchContext): Promise<undefined> {
  const lines: string[] = [];
  for (const part of options.only ?? PARTS)
    lines.push(...(await withStore(context, part, (store) => ({ watch, expiry })[part](store, options))));
  process.stdout.write(`\n${renderMachine(context.report.machine)}\n${lines.join('\n')}\n`);
  writeJson(options.json, { ...context.report, lines });
}

export function main(argv: readonly string[]): Promise<number> {
  const command = placedCommand('services', 'measure how watchers and key expiry affect writers', PARTS)
    .option('--seconds <number>', 'duration of each measurement', wholeNumber(1, 3_600), 15)
    .option('--watchers <number>', 'number of watchers, all on one node', wholeNumber(2, 16_000), 10_000)
    .option('--keys <number>', 'number of keys that expire within one second', wholeNumber(1, 3_000_000), 1_000_000);
  return runBench<Options>(command, argv, bench);
}

await startedAs(import.meta.url, main);
