// npm run bench:shards: measures the overhead of sharding, and the impact of shard splits and moves.
import type { Command } from 'commander';
import {
  type BaseOptions,
  type BenchContext,
  baseCommand,
  integerParser,
  runBench,
  runIfMain,
} from '../lib/command.js';
import { warmupOption } from '../lib/eraft-load.js';
import { renderMachine } from '../lib/machine.js';
import { writeJson } from '../lib/report.js';
import { CASES, type CaseName, type GoalResult, renderGoalResults } from './goals.js';
import { type LoadOptions, measureLoad } from './load.js';
import { type ManyGroupsOptions, measureFailover, measureIdleCost, measureRestart } from './many-groups.js';
import { measureMove, measureSplit, type SplitMoveOptions } from './split-and-move.js';

interface ShardsOptions extends BaseOptions, LoadOptions, ManyGroupsOptions, SplitMoveOptions {
  readonly only?: readonly CaseName[];
}

function shardsCommand(): Command {
  return baseCommand(
    'shards',
    'measure the cost of shards: under load, when idle, and during a move, split, node failure or restart',
    CASES,
  )
    .addOption(warmupOption())
    .option('--rate <number>', 'puts per second (open loop)', integerParser(4, 1_000_000), 5_000)
    .option('--seconds <number>', 'duration of each measurement', integerParser(1, 3_600), 10)
    .option(
      '--rounds <number>',
      'measurements per cluster in the load case; the median is reported',
      integerParser(1, 99),
      3,
    )
    .option(
      '--shards <number>',
      'number of shards that the load case compares with 1 and 8',
      integerParser(2, 10_000),
      64,
    )
    .option(
      '--groups <number>',
      'number of groups in the idle, node failure and restart cases',
      integerParser(2, 10_000),
      1_000,
    )
    .option(
      '--settle-seconds <number>',
      'seconds to wait before the idle cost is measured',
      integerParser(0, 3_600),
      120,
    )
    .option(
      '--megabytes <number>',
      'size of the shard that moves or splits, and of the log in the restart case',
      integerParser(1, 100_000),
      1_024,
    );
}

const MEASURE: Readonly<Record<CaseName, (options: ShardsOptions, context: BenchContext) => Promise<GoalResult[]>>> = {
  load: measureLoad,
  idle: measureIdleCost,
  failover: measureFailover,
  move: measureMove,
  split: measureSplit,
  restart: measureRestart,
};

async function bench(options: ShardsOptions, context: BenchContext): Promise<undefined> {
  const rows: GoalResult[] = [];
  for (const caseName of options.only ?? CASES) rows.push(...(await MEASURE[caseName](options, context)));
  process.stdout.write(`\n${renderMachine(context.report.machine)}\n${renderGoalResults(rows)}`);
  writeJson(options.json, { ...context.report, rows });
}

export function main(argv: readonly string[]): Promise<number> {
  return runBench<ShardsOptions>(shardsCommand(), argv, bench);
}

await runIfMain(import.meta.url, main);
