// npm run bench:scale: measures how the throughput of puts grows with the number of nodes.
import {
  type BenchContext,
  benchCommand,
  type CommonOptions,
  integerParser,
  runBench,
  runIfMain,
} from '../lib/command.js';
import { warmupOption } from '../lib/eraft-load.js';
import { renderMachine } from '../lib/machine.js';
import { renderTable, writeJson } from '../lib/report.js';
import { renderGoalResults, SCALE_OUT_GOAL } from '../shards/goals.js';
import { measureScaleOut, NODE_COUNTS, SCALE_DEFAULTS, type ScaleOptions, type ScaleRow } from './scale-out.js';
import { capacityOf, describeQuota, scaleTable } from './table.js';

export function main(argv: readonly string[]): Promise<number> {
  const description = 'compare clusters of 3, 6 and 9 nodes, in which every node has the same CPU quota';
  const { shards, callers, settleSeconds } = SCALE_DEFAULTS;
  const command = benchCommand('scale', description, NODE_COUNTS.map(String), { rounds: 3, seconds: 10 })
    .addOption(warmupOption())
    .option('--shards <number>', 'number of shards in every cluster', integerParser(2, 1_000), shards)
    .option('--callers <number>', 'number of concurrent callers', integerParser(2, 100_000), callers)
    .option(
      '--settle-seconds <number>',
      'seconds under the quota before the first round',
      integerParser(0, 3_600),
      settleSeconds,
    );
  return runBench(command, argv, bench);
}

async function bench(options: CommonOptions & ScaleOptions, context: BenchContext): Promise<undefined> {
  const rows = await measureScaleOut(options.only?.map(Number) ?? NODE_COUNTS, options, context);
  const table = renderTable(...scaleTable(rows));
  process.stdout.write(
    `\n${renderMachine(context.report.machine)}${describeQuota(rows)}\n\n${table}\n${renderGoal(rows)}`,
  );
  writeJson(options.json, { ...context.report, rows });
}

function renderGoal(rows: readonly ScaleRow[]): string {
  const [three, nine] = [3, 9].map((count) => rows.find(({ nodes }) => nodes === count));
  if (three === undefined || nine === undefined) return '';
  const details = `shards led per node: ${nine.shardsLed} vs ${three.shardsLed}`;
  return renderGoalResults([{ ...SCALE_OUT_GOAL, value: capacityOf(nine) / capacityOf(three), details }]);
}

await runIfMain(import.meta.url, main);
