// npm run bench:failover: measures how long writes are unavailable when the leader is stopped or killed, and during a
// rolling restart.
import type { Command } from 'commander';
import { findEtcd } from '../etcd/etcd-programs.js';
import {
  type BaseOptions,
  type BenchContext,
  baseCommand,
  integerParser,
  runBench,
  runIfMain,
} from '../lib/command.js';
import { renderMachine } from '../lib/machine.js';
import { formatNumber, formatRatio, ratio, renderTable, writeJson } from '../lib/report.js';
import { median } from '../lib/rounds.js';
import { type FailoverSystem, startEraft, startEtcd } from './systems.js';
import { runTrials, TRIALS, type Trial } from './trials.js';
import type { WriteGap } from './writer.js';

interface FailoverOptions extends BaseOptions {
  readonly rounds: number;
  readonly kills: number;
  readonly rate: number;
  readonly only?: readonly Trial[];
  readonly eraftOnly?: boolean;
}

/** The results of one system in one kind of trial. */
export interface FailoverMetrics {
  readonly medianMs: number;
  readonly worstMs: number;
  readonly errors: number;
  /** One element per repetition. */
  readonly gaps: readonly WriteGap[];
}

export interface FailoverRow {
  readonly trial: Trial;
  readonly eraft: FailoverMetrics;
  readonly etcd?: FailoverMetrics;
}

const TITLES: Readonly<Record<Trial, string>> = {
  stop: 'leader stopped (SIGTERM)',
  rolling: 'rolling restart',
  kill: 'leader killed (SIGKILL)',
};

function failoverCommand(): Command {
  const description =
    'measure how long writes are unavailable when the leader is stopped or killed, and during a rolling restart';
  return baseCommand('failover', description, TRIALS)
    .option('--rate <number>', 'puts per second (open loop)', integerParser(1, 1_000_000), 2_000)
    .option(
      '--rounds <number>',
      'number of graceful leader stops, and of rolling restarts, per system',
      integerParser(1, 999),
      5,
    )
    .option('--kills <number>', 'number of leader kills per system', integerParser(1, 9_999), 10)
    .option('--eraft-only', 'measure only eraft, without etcd');
}

export function summarizeGaps(gaps: readonly WriteGap[]): FailoverMetrics {
  const ms = gaps.map((gap) => gap.ms);
  const errors = gaps.reduce((sum, gap) => sum + gap.errors, 0);
  return { medianMs: median(ms), worstMs: Math.max(...ms), errors, gaps };
}

/** Alternates between the systems every few trials, so that changes in the machine's speed affect both equally. */
async function measure(
  systems: readonly FailoverSystem[],
  trial: Trial,
  count: number,
  { rate }: FailoverOptions,
  logProgress: BenchContext['logProgress'],
): Promise<FailoverRow> {
  const gaps: Record<FailoverSystem['name'], WriteGap[]> = { eraft: [], etcd: [] };
  for (let done = 0; done < count; done += TRIALS_PER_BATCH) {
    for (const system of systems) {
      const batchGaps = await runTrials(system, trial, Math.min(TRIALS_PER_BATCH, count - done), rate);
      gaps[system.name].push(...batchGaps);
      logProgress(`${TITLES[trial]}, ${system.name}: ${batchGaps.map(({ ms }) => formatNumber(ms)).join(', ')} ms`);
    }
  }
  const eraft = summarizeGaps(gaps.eraft);
  return gaps.etcd.length === 0 ? { trial, eraft } : { trial, eraft, etcd: summarizeGaps(gaps.etcd) };
}

const TRIALS_PER_BATCH = 5;

export function render(rows: readonly FailoverRow[]): string {
  const cells = (name: string, { medianMs, worstMs, errors, gaps }: FailoverMetrics): string[] => {
    return [name, String(gaps.length), formatNumber(medianMs), formatNumber(worstMs), String(errors)];
  };
  const lines = rows.flatMap(({ trial, eraft, etcd }) => {
    const eraftLine = [TITLES[trial], ...cells('eraft', eraft)];
    if (etcd === undefined) return [eraftLine];
    const ratios = [ratio(eraft.medianMs, etcd.medianMs), ratio(eraft.worstMs, etcd.worstMs)].map(formatRatio);
    return [eraftLine, ['', ...cells('etcd', etcd)], ['', 'eraft / etcd', '', ...ratios, '']];
  });
  return renderTable(
    ['longest time without a completed write', 'system', 'trials', 'median ms', 'worst ms', 'errors'],
    lines,
  );
}

async function bench(options: FailoverOptions, { workspace, logProgress, report }: BenchContext): Promise<number> {
  const programs = options.eraftOnly === true ? undefined : await findEtcd('auto', workspace, logProgress);
  const { server, writer, version = 'not measured' } = programs ?? {};
  if (programs !== undefined && writer === undefined)
    logProgress('cannot build the etcd writer without Go; measuring only eraft');
  const systems = [await startEraft(workspace)];
  if (server !== undefined && writer !== undefined) systems.push(await startEtcd(workspace, server, writer));
  const rows: FailoverRow[] = [];
  for (const trial of options.only ?? TRIALS) {
    rows.push(await measure(systems, trial, trial === 'kill' ? options.kills : options.rounds, options, logProgress));
  }
  const versions: Readonly<Record<string, string>> = { ...report.versions, etcd: version };
  process.stdout.write(
    `\neraft ${versions.eraft} vs etcd ${versions.etcd}, ${options.rate} puts per second\n` +
      `${renderMachine(report.machine)}\n${render(rows)}`,
  );
  writeJson(options.json, { ...report, versions, rate: options.rate, rows });
  return 0;
}

export function main(argv: readonly string[]): Promise<number> {
  return runBench<FailoverOptions>(failoverCommand(), argv, bench);
}

await runIfMain(import.meta.url, main);
