// npm run bench:transactions: compares calls whose keys span several shards with the same calls within one shard,
// and callback transactions with hand-written ones.
import { type BenchContext, benchCommand, integerParser, runBench, runIfMain } from '../lib/command.js';
import { renderMachine } from '../lib/machine.js';
import { writeJson } from '../lib/report.js';
import { withCluster } from '../shards/cluster.js';
import { type GoalResult, renderGoalResults } from '../shards/goals.js';
import {
  type CallOptions,
  measureCallback,
  measureContention,
  measureGetMany,
  measureLatency,
  measureRepeatedGetMany,
  measureThroughput,
  spreadLeaders,
} from './calls.js';
import { measureSnapshotPause, type SnapshotScanOptions } from './snapshot-scan.js';

const CASES = ['latency', 'throughput', 'getMany', 'getManyAgain', 'callback', 'contended', 'snapshot'] as const;

async function bench(options: CallOptions & SnapshotScanOptions, context: BenchContext): Promise<undefined> {
  const selected = options.only ?? CASES;
  const [rows, lines]: [GoalResult[], string[]] = [[], []];
  if (selected.some((caseName) => caseName !== 'snapshot')) {
    await withCluster(context, 'calls', async (shardedCluster) => {
      await spreadLeaders(shardedCluster);
      for (const [caseName, measure] of Object.entries({
        throughput: measureThroughput,
        latency: measureLatency,
        getMany: measureGetMany,
        getManyAgain: measureRepeatedGetMany,
      }))
        if (selected.includes(caseName)) rows.push(await measure(shardedCluster, options));
      if (selected.includes('callback')) rows.push(...(await measureCallback(shardedCluster, options)));
      if (selected.includes('contended')) lines.push(await measureContention(shardedCluster, options));
    });
  }
  if (selected.includes('snapshot'))
    rows.push(
      await withCluster(context, 'snapshot', (shardedCluster) =>
        measureSnapshotPause(shardedCluster, options, context),
      ),
    );
  process.stdout.write(`\n${[renderMachine(context.report.machine), renderGoalResults(rows), ...lines].join('\n')}\n`);
  writeJson(options.json, { ...context.report, rows, lines });
}

export function main(argv: readonly string[]): Promise<number> {
  const description = 'measure the overhead of callback transactions, and of calls whose keys span several shards';
  const command = benchCommand('transactions', description, CASES, { rounds: 3, seconds: 1 })
    .option(
      '--callers <number>',
      'number of concurrent callers in the throughput case',
      integerParser(1, 100_000),
      1_000,
    )
    .option('--shards <number>', 'number of shards in the cross-shard snapshot case', integerParser(2, 1_000), 64)
    .option('--rate <number>', 'puts per second in the cross-shard snapshot case', integerParser(1), 5_000);
  return runBench(command, argv, bench);
}

await runIfMain(import.meta.url, main);
