// npm run bench:catchup: measures how client latency and throughput change while a node catches up on a gigabyte of
// missed writes, and while the log is compacted.
import type { Command } from 'commander';
import { type PlaceOptions, placedCommand, runBench, startedAs, wholeNumber } from '../lib/command.js';
import { figure, ratio, table, times, writeJson } from '../lib/report.js';
import { type CatchUpFigures, type CatchUpPlan, catchUp, WAYS } from './catchup.js';
import { type CompactionFigures, compaction } from './compaction.js';

const PARTS = [...WAYS, 'compaction'] as const;

interface CatchUpOptions extends PlaceOptions, CatchUpPlan {
  readonly rounds: number;
  readonly only?: readonly string[];
}

function catchUpCommand(): Command {
  return placedCommand('catchup', 'measure how a lagging node catches up while the cluster is under load', PARTS)
    .option('--megabytes <number>', 'amount of data that the node lacks', wholeNumber(1, 100_000), 1_024)
    .option('--rate <number>', 'puts per second before and during the catch-up', wholeNumber(1, 1_000_000), 5_000)
    .option('--seconds <number>', 'duration of the baseline measurement', wholeNumber(1, 3_600), 20)
    .option('--rounds <number>', 'measurements with and without compaction; the median is reported', wholeNumber(1, 99), 3);
}

const HEADER = ['method', 'MB', 'seconds', 'MB/s', 'p99 before', 'p99 during', 'ratio', 'elections', 'errors', 'restart s'];

function render(rows: readonly CatchUpFigures[]): string {
  return table(
    HEADER,
    rows.map((row) => [
      row.way,
      ...[row.megabytes, row.seconds, row.megabytesPerSecond, row.p99BeforeMs, row.p99DuringMs].map(figure),
      times(ratio(row.p99DuringMs, row.p99BeforeMs)),
      String(row.elections),
      String(row.errors),
      figure(row.restartSeconds),
    ]),
  );
}

function renderCompaction({ never, always, maxLogBytes, besideStoreBytes, snapshots }: CompactionFigures): string {
  const puts = [never.median.opsPerSecond, always.median.opsPerSecond] as const;
  return table(
    ['puts/s without compaction', 'with compaction and snapshots', 'ratio', 'snapshots', 'peak non-store disk / maxLogBytes'],
    [[...puts.map(figure), times(ratio(puts[1], puts[0])), String(snapshots), times(besideStoreBytes / maxLogBytes)]],
  );
}

export function main(argv: readonly string[]): Promise<number> {
  return runBench<CatchUpOptions>(catchUpCommand(), argv, async (options, context) => {
    const chosen = (name: string): boolean => options.only === undefined || options.only.includes(name);
    const rows: CatchUpFigures[] = [];
    for (const way of WAYS) if (chosen(way)) rows.push(await catchUp(way, options, context));
    if (rows.length > 0) process.stdout.write(render(rows));
    const compacting = chosen('compaction') ? await compaction(options, context) : undefined;
    if (compacting !== undefined) process.stdout.write(renderCompaction(compacting));
    writeJson(options.json, { ...context.report, rows, compaction: compacting });
    return undefined;
  });
}

await startedAs(import.meta.url, main);
