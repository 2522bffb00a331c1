// npm run bench:transactions: compares calls whose keys span several shards with the same calls within one shard.
import { type BenchContext, benchCommand, runBench, startedAs, wholeNumber } from '../lib/command.js';
import { renderMachine } from '../lib/machine.js';
import { writeJson } from '../lib/report.js';
import { type Row, render } from '../shards/goals.js';
import { withStore } from '../shards/store.js';
import { type CallOptions, contended, getMany, getManyAgain, latency, spread, throughput } from './calls.js';
import { type CutOptions, cut } from './cut.js';

const PARTS = ['latency', 'throughput', 'getMany', 'getManyAgain', 'contended', 'cut'] as const;

async function bench(options: CallOptions & CutOptions, context: BenchContext): Promise<undefined> {
  const parts = options.only ?? PARTS;
  const [rows, lines]: [Row[], string[]] = [[], []];
  if (parts.some((part) => part !== 'cut')) {
    await withStore(context, 'calls', async (store) => {
      await spread(store);
      for (const [part, measure] of Object.entries({ throughput, latency, getMany, getManyAgain }))
        if (parts.includes(part)) rows.push(await measure(store, options));
      if (parts.includes('contended')) lines.push(await contended(store, options));
    });
  }
  if (parts.includes('cut')) rows.push(await withStore(context, 'cut', (store) => cut(store, options, context)));
  process.stdout.write(`\n${[renderMachine(context.report.machine), render(rows), ...lines].join('\n')}\n`);
  writeJson(options.json, { ...context.report, rows, lines });
}

export function main(argv: readonly string[]): Promise<number> {
  const about = 'measure the overhead of calls whose keys span several shards';
  const command = benchCommand('transactions', about, PARTS, { rounds: 3, seconds: 1 })
    .option('--callers <number>', 'number of concurrent callers in the throughput case', wholeNumber(1, 100_000), 1_000)
    .option('--shards <number>', 'number of shards in the cross-shard snapshot case', wholeNumber(2, 1_000), 64)
    .option('--rate <number>', 'puts per second in the cross-shard snapshot case', wholeNumber(1), 5_000);
  return runBench(command, argv, bench);
}

await startedAs(import.meta.url, main);
