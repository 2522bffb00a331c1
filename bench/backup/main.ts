// npm run bench:backup: measures the cost of continuous backup to a directory, and of import, export and restore.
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
import { type GoalResult, renderGoalResults } from '../shards/goals.js';
import { type BulkOptions, measureImport, measureMemory } from './bulk-commands.js';
import { CASES, type CaseName } from './goals.js';
import { measureLatency, measureThroughput, type OverheadOptions } from './overhead.js';
import { measureRestorePoints, type RestorePointOptions } from './restore-points.js';

interface BackupOptions extends BaseOptions, OverheadOptions, RestorePointOptions, BulkOptions {
  readonly only?: readonly CaseName[];
}

function backupCommand(): Command {
  return baseCommand('backup', 'measure the cost of continuous backup, import, export and restore', CASES)
    .addOption(warmupOption().default(200_000))
    .option('--rate <number>', 'puts per second in the latency and points cases', integerParser(1, 1_000_000), 5_000)
    .option('--seconds <number>', 'duration of each measurement', integerParser(1, 3_600), 5)
    .option(
      '--rounds <number>',
      'measurements with and without backup; the median is reported',
      integerParser(1, 99),
      5,
    )
    .option('--shards <number>', 'number of shards that counts as many', integerParser(2, 10_000), 64)
    .option('--points <number>', 'restore points to wait for in the points case', integerParser(1, 1_000), 1)
    .option('--import-keys <number>', 'number of keys in the import case', integerParser(1, 99_999_999), 500_000)
    .option('--small-megabytes <number>', 'the smaller size in the memory case', integerParser(1, 100_000), 500)
    .option('--large-megabytes <number>', 'the larger size in the memory case', integerParser(1, 100_000), 5_000);
}

const MEASURE: Readonly<Record<CaseName, (options: BackupOptions, context: BenchContext) => Promise<GoalResult[]>>> = {
  throughput: measureThroughput,
  latency: measureLatency,
  import: measureImport,
  points: measureRestorePoints,
  memory: measureMemory,
};

async function bench(options: BackupOptions, context: BenchContext): Promise<undefined> {
  const rows: GoalResult[] = [];
  try {
    for (const caseName of options.only ?? CASES) rows.push(...(await MEASURE[caseName](options, context)));
  } finally {
    // A case that fails does not discard the results of the earlier ones.
    process.stdout.write(`\n${renderMachine(context.report.machine)}\n${renderGoalResults(rows)}`);
  }
  writeJson(options.json, { ...context.report, rows });
}

export function main(argv: readonly string[]): Promise<number> {
  return runBench<BackupOptions>(backupCommand(), argv, bench);
}

await runIfMain(import.meta.url, main);
