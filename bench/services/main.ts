// npm run bench:services: measures how watchers and key expiry affect writers.
import {
  type BaseOptions,
  type BenchContext,
  baseCommand,
  integerParser,
  runBench,
  runIfMain,
} from '../lib/command.js';
import { renderMachine } from '../lib/machine.js';
import { writeJson } from '../lib/report.js';
import { withCluster } from '../shards/cluster.js';
import { expiry } from './expiry.js';
import { describeWatchers, measureWatchers } from './watch.js';

const CASES = ['watch', 'expiry'] as const;

interface Options extends BaseOptions {
  readonly only?: readonly (typeof CASES)[number][];
  readonly seconds: number;
  readonly watchers: number;
  readonly keys: number;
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
