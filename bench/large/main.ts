// npm run bench:large: measures gets on a data set that is ten times as large as the cache.
import { benchCommand, type CommonOptions, integerParser, runBench, runIfMain, selectNames } from '../lib/command.js';
import { warmupOption } from '../lib/eraft-load.js';
import { renderMachine } from '../lib/machine.js';
import { renderTable, writeJson } from '../lib/report.js';
import { LARGE_CASES, LARGE_DEFAULTS, type LargeOptions, measureLargeDataSet } from './large-data-set.js';
import { describeDataSet, largeTable } from './table.js';

export function main(argv: readonly string[]): Promise<number> {
  const description = 'measure gets on incompressible data that is ten times as large as the cache';
  const command = benchCommand('large', description, LARGE_CASES, { rounds: 3, seconds: 10 })
    .addOption(warmupOption())
    .option(
      '--cache-megabytes <number>',
      'size of the cache of each node',
      integerParser(2, 8_192),
      LARGE_DEFAULTS.cacheMegabytes,
    );
  return runBench<CommonOptions & Omit<LargeOptions, 'cases'>>(command, argv, async (options, context) => {
    const result = await measureLargeDataSet({ ...options, cases: selectNames(LARGE_CASES, options.only) }, context);
    const table = renderTable(...largeTable(result));
    process.stdout.write(`\n${renderMachine(context.report.machine)}${describeDataSet(result)}\n\n${table}`);
    writeJson(options.json, { ...context.report, ...result });
    return 0;
  });
}

await runIfMain(import.meta.url, main);
