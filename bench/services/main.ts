// npm run bench:services: what watchers, and keys that expire, cost those who write.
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
/** Puts a second beside the keys that expire. */
const RATE = 2_000;

/** Returns how many calls were made. */
async function flood(goesOn: (made: number) => boolean, call: (i: number) => Promise<unknown>): Promise<number> {
  let made = 0;
  const caller = async (): Promise<void> => {
    while (goesOn(made)) await call(made++);
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
  return made;
}

/** Watchers of keys that lie between those which are written, all on the leader. In turns, as the store has better and worse seconds. */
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
  await measure(); // warms up
  const trials = [await trial(0)]; // from the first watcher on, the history is kept
  for (let round = 0; round < WATCH_ROUNDS; round++) trials.push(await trial(1), await trial(watchers));
  return [0, 1, watchers].map((count) => {
    const own = trials.filter((trial) => trial.count === count);
    const [rate, micros, heardMs] = (['rate', 'micros', 'heardMs'] as const).map((name) =>
      figure(median(own.map((trial) => trial[name]))),
    );
    return `${count} watchers of other keys: ${rate} puts/s, ${micros} µs of the nodes for each; a change for each watcher takes ${heardMs} ms`;
  });
}

async function expiry({ client }: ShardedStore, { seconds, keys }: Options): Promise<string[]> {
  const dueAt = performance.now() + keys / 40 + seconds * 1_000; // time enough to write them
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
      `${keys} keys expire in one second: a watcher has all deletions after ${figure((performance.now() - dueAt) / 1_000)} s`,
      `p99 of ${RATE} other puts/s: ${p99[0]} ms before, ${p99[1]} ms meanwhile; ${recorder.errors} errors`,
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
  const command = placedCommand('services', 'what watchers, and keys that expire, cost those who write', PARTS)
    .option('--seconds <number>', 'of each measurement', wholeNumber(1, 3_600), 15)
    .option('--watchers <number>', 'on one node', wholeNumber(2, 16_000), 10_000)
    .option('--keys <number>', 'that expire in one second', wholeNumber(1, 3_000_000), 1_000_000);
  return runBench<Options>(command, argv, bench);
}

await startedAs(import.meta.url, main);
