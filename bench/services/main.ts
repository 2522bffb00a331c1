// npm run bench:services: measures how watchers and key expiry affect writers.
import { setTimeout as delay } from 'node:timers/promises';
import { Recorder } from '../../ts/cli/bench/recorder.js';
import {
  type BaseOptions,
  type BenchContext,
  baseCommand,
  integerParser,
  runBench,
  runIfMain,
} from '../lib/command.js';
import { renderMachine } from '../lib/machine.js';
import { formatNumber, writeJson } from '../lib/report.js';
import { type ShardedCluster, withCluster } from '../shards/cluster.js';
import { steadyPlan } from '../shards/plans.js';
import { SteadyLoad } from '../soak/steady-load.js';
import { runClosedLoop, SCATTER_PRIME } from './closed-loop.js';
import { describeWatchers, measureWatchers } from './watch.js';

const CASES = ['watch', 'expiry'] as const;

interface Options extends BaseOptions {
  readonly only?: readonly (typeof CASES)[number][];
  readonly seconds: number;
  readonly watchers: number;
  readonly keys: number;
}

/** Puts per second of the background load while keys expire. */
const BACKGROUND_RATE = 2_000;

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
  const cases = options.only ?? CASES;
  if (cases.includes('watch')) lines.push(...describeWatchers(await measureWatchers(context, options)));
  if (cases.includes('expiry'))
    lines.push(...(await withCluster(context, 'expiry', (cluster) => expiry(cluster, options))));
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
