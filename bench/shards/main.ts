// npm run bench:shards: measures the overhead of sharding, and the impact of shard splits and moves.
import type { Command } from 'commander';
import {
  type BenchContext,
  type PlaceOptions,
  placedCommand,
  runBench,
  startedAs,
  wholeNumber,
} from '../lib/command.js';
import { renderMachine } from '../lib/machine.js';
import { writeJson } from '../lib/report.js';
import { type BulkOptions, move, split } from './bulk.js';
import { type CrowdOptions, death, idle, restart } from './crowd.js';
import { PARTS, type Part, type Row, render } from './goals.js';
import { type LoadOptions, load } from './load.js';

interface ShardsOptions extends PlaceOptions, LoadOptions, CrowdOptions, BulkOptions {
  readonly only?: readonly Part[];
}

function shardsCommand(): Command {
  return placedCommand(
    'shards',
    'measure the cost of shards: under load, when idle, and during a move, split, node failure or restart',
    PARTS,
  )
    .option('--rate <number>', 'puts per second (open loop)', wholeNumber(4, 1_000_000), 5_000)
    .option('--seconds <number>', 'duration of each measurement', wholeNumber(1, 3_600), 10)
    .option('--rounds <number>', 'measurements per cluster in the load case; the median is reported', wholeNumber(1, 99), 3)
    .option('--shards <number>', 'number of shards in the load case', wholeNumber(2, 10_000), 64)
    .option('--groups <number>', 'number of groups in the idle, node failure and restart cases', wholeNumber(2, 10_000), 1_000)
    .option('--rest <number>', 'seconds to wait before the memory of idle nodes is measured', wholeNumber(0, 3_600), 120)
    .option(
      '--megabytes <number>',
      'size of the shard that moves or splits, and of the log in the restart case',
      wholeNumber(1, 100_000),
      1_024,
    );
}

const MEASURE: Readonly<Record<Part, (options: ShardsOptions, context: BenchContext) => Promise<Row[]>>> = {
  load,
  idle,
  death,
  move,
  split,
  restart,
};

async function bench(options: ShardsOptions, context: BenchContext): Promise<undefined> {
  const rows: Row[] = [];
  for (const part of options.only ?? PARTS) rows.push(...(await MEASURE[part](options, context)));
  process.stdout.write(`\n${renderMachine(context.report.machine)}\n${render(rows)}`);
  writeJson(options.json, { ...context.report, rows });
}

export function main(argv: readonly string[]): Promise<number> {
  return runBench<ShardsOptions>(shardsCommand(), argv, bench);
}

await startedAs(import.meta.url, main);
