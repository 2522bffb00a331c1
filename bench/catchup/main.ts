// npm run bench:catchup: measures how client latency and throughput change while a node catches up on a gigabyte of
// missed writes, and while the log is compacted.
import type { Command } from 'commander';
import { type BaseOptions, baseCommand, integerParser, runBench, runIfMain } from '../lib/command.js';
import { formatNumber, formatRatio, ratio, renderTable, writeJson } from '../lib/report.js';
import { CATCH_UP_METHODS, type CatchUpPlan, type CatchUpResult, measureCatchUp } from './catchup.js';
import { type CompactionResult, measureCompaction } from './compaction.js';

const CASES = [...CATCH_UP_METHODS, 'compaction'] as const;

interface CatchUpOptions extends BaseOptions, CatchUpPlan {
  readonly rounds: number;
  readonly only?: readonly string[];
}

function catchUpCommand(): Command {
  return baseCommand('catchup', 'measure how a lagging node catches up while the cluster is under load', CASES)
    .option('--megabytes <number>', 'amount of data that the node lacks', integerParser(1, 100_000), 1_024)
    .option('--rate <number>', 'puts per second before and during the catch-up', integerParser(1, 1_000_000), 5_000)
    .option('--seconds <number>', 'duration of the baseline measurement', integerParser(1, 3_600), 20)
    .option(
      '--rounds <number>',
      'measurements with and without compaction; the median is reported',
      integerParser(1, 99),
      3,
    );
}

const HEADER = [
  'method',
  'MB',
  'seconds',
  'MB/s',
  'p99 before',
  'p99 during',
  'ratio',
  'elections',
  'errors',
  'restart s',
];

function render(rows: readonly CatchUpResult[]): string {
  return renderTable(
    HEADER,
    rows.map((row) => [
      row.method,
      ...[row.megabytes, row.seconds, row.megabytesPerSecond, row.p99BeforeMs, row.p99DuringMs].map(formatNumber),
      formatRatio(ratio(row.p99DuringMs, row.p99BeforeMs)),
      String(row.elections),
      String(row.errors),
      formatNumber(row.restartSeconds),
    ]),
  );
}

function renderCompaction({ never, always, maxLogBytes, peakNonStoreBytes, snapshots }: CompactionResult): string {
  const putsPerSecond = [never.median.opsPerSecond, always.median.opsPerSecond] as const;
  return renderTable(
    [
      'puts/s without compaction',
      'with compaction and snapshots',
      'ratio',
      'snapshots',
      'peak non-store disk / maxLogBytes',
    ],
    [
      [
        ...putsPerSecond.map(formatNumber),
        formatRatio(ratio(putsPerSecond[1], putsPerSecond[0])),
        String(snapshots),
        formatRatio(peakNonStoreBytes / maxLogBytes),
      ],
    ],
  );
}

export function main(argv: readonly string[]): Promise<number> {
  return runBench<CatchUpOptions>(catchUpCommand(), argv, async (options, context) => {
    const isSelected = (name: string): boolean => options.only === undefined || options.only.includes(name);
    const rows: CatchUpResult[] = [];
    for (const method of CATCH_UP_METHODS)
      if (isSelected(method)) rows.push(await measureCatchUp(method, options, context));
    if (rows.length > 0) process.stdout.write(render(rows));
    const compactionResult = isSelected('compaction') ? await measureCompaction(options, context) : undefined;
    if (compactionResult !== undefined) process.stdout.write(renderCompaction(compactionResult));
    writeJson(options.json, { ...context.report, rows, compaction: compactionResult });
    return undefined;
  });
}

await runIfMain(import.meta.url, main);
