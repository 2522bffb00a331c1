// npm run bench:micro: measures individual components of the read and write paths.
//
// benchmark.js measures the rate, and our own sampling measures the latency distribution. The cases of a suite are
// interleaved, and each result is the median over the rounds. log-append.ts compares the WAL with a bare write loop.
import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import {
  type BenchContext,
  benchCommand,
  type CommonOptions,
  runBench,
  runIfMain,
  selectNames,
} from '../lib/command.js';
import { formatNumber, formatRatio, renderTable, writeJson } from '../lib/report.js';
import { measureInterleaved } from '../lib/rounds.js';
import { frameSuite } from './frame-suite.js';
import { getSuite } from './get-suite.js';
import { buildLogAppend, LOG_MODES, LOG_RECORD_BYTES, type LogRow, measureLogAppend } from './log-append.js';
import { measureCase } from './measure.js';
import { placementSuite } from './placement-suite.js';
import { raftSuite } from './raft-suite.js';
import { applySuite, encodingSuite, nativeCallSuite, verificationSuite } from './storage-suites.js';
import type { CaseMetrics, Suite } from './suite.js';

const SUITES: readonly Suite[] = [
  nativeCallSuite,
  encodingSuite,
  verificationSuite,
  applySuite,
  raftSuite,
  frameSuite,
  getSuite,
  placementSuite,
];
const LOG_SUITE_NAME = 'log';
const SUITE_NAMES: readonly string[] = [...SUITES.map(({ name }) => name), LOG_SUITE_NAME];
const QUICK_PLAN = { rounds: 1, seconds: 0.2 };

interface MicroOptions extends CommonOptions {
  readonly quick?: boolean;
}

interface CaseRow extends CaseMetrics {
  readonly suite: string;
  readonly caseName: string;
  readonly unit: string;
}

interface Plan {
  readonly rounds: number;
  readonly seconds: number;
}

async function measureSuite(suite: Suite, plan: Plan, { workspace }: BenchContext): Promise<CaseRow[]> {
  const dir = join(workspace.dir, suite.name);
  mkdirSync(dir);
  const { cases, close } = await suite.open(dir);
  try {
    const measurables = cases.map((benchCase) => ({
      name: benchCase.name,
      measure: () => measureCase(benchCase, plan.seconds),
    }));
    const measured = await measureInterleaved<CaseMetrics>(measurables, plan.rounds);
    return cases.flatMap(({ name, unit }) => {
      const metrics = measured[name]?.median;
      return metrics === undefined ? [] : [{ suite: suite.name, caseName: name, unit, ...metrics }];
    });
  } finally {
    await close();
    rmSync(dir, { recursive: true, force: true });
  }
}

async function measureLog(plan: Plan, { workspace, logProgress }: BenchContext): Promise<LogRow[]> {
  logProgress('log: compiling the Rust benchmark');
  const program = await buildLogAppend();
  const rows: LogRow[] = [];
  for (const mode of LOG_MODES) {
    for (const recordBytes of LOG_RECORD_BYTES) {
      logProgress(`log: ${mode}, records of ${recordBytes} bytes`);
      rows.push(await measureLogAppend(workspace, program, { mode, recordBytes, ...plan }));
    }
  }
  return rows;
}

function renderCases(rows: readonly CaseRow[]): string {
  const header = ['suite', 'case', 'unit', 'benchmark.js/s', '± %', 'mean µs', 'p50 µs', 'p99 µs'];
  const micros = (nanos: number): string => (nanos / 1_000).toFixed(nanos < 10_000 ? 3 : 1);
  const lines = rows.map((row) => [
    ...[row.suite, row.caseName, row.unit, formatNumber(row.perSecond)],
    row.marginPercent === undefined ? '-' : row.marginPercent.toFixed(1),
    ...[row.meanNanos, row.p50Nanos, row.p99Nanos].map(micros),
  ]);
  return renderTable(header, lines);
}

function renderLog(rows: readonly LogRow[]): string {
  const header = [
    'log',
    'record',
    'bare/s',
    'log/s',
    'ratio',
    'bare p50 µs',
    'p99',
    'log p50 µs',
    'p99',
    'sequential log p50 µs',
    'p99',
  ];
  const lines = rows.map(({ mode, recordBytes, bare, log, logSequential, ratio }) => [
    ...[
      mode,
      `${recordBytes / 1_024} KiB`,
      formatNumber(bare.perSecond),
      formatNumber(log.perSecond),
      formatRatio(ratio),
    ],
    ...[bare, log, logSequential].flatMap(({ p50Micros, p99Micros }) => [
      formatNumber(p50Micros),
      formatNumber(p99Micros),
    ]),
  ]);
  return renderTable(header, lines);
}

export function main(argv: readonly string[]): Promise<number> {
  const command = benchCommand('micro', 'measure individual components of the read and write paths', SUITE_NAMES, {
    rounds: 3,
    seconds: 1,
  }).option('--quick', 'run one short round as a smoke test; the numbers are not meaningful');
  return runBench<MicroOptions>(command, argv, async (options, context) => {
    const selected = selectNames(SUITE_NAMES, options.only);
    const plan: Plan = options.quick === true ? QUICK_PLAN : options;
    const caseRows: CaseRow[] = [];
    for (const suite of SUITES.filter(({ name }) => selected.includes(name))) {
      context.logProgress(`${suite.name}: measuring`);
      caseRows.push(...(await measureSuite(suite, plan, context)));
    }
    const logRows = selected.includes(LOG_SUITE_NAME) ? await measureLog(plan, context) : [];
    const tables = [caseRows.length > 0 ? renderCases(caseRows) : '', logRows.length > 0 ? renderLog(logRows) : ''];
    process.stdout.write(tables.filter((text) => text !== '').join('\n'));
    writeJson(options.json, { ...context.report, rows: [...caseRows, ...logRows] });
    return undefined;
  });
}

await runIfMain(import.meta.url, main);
