// npm run bench:failover: measures how long writes are unavailable when the leader is stopped or killed, and during a
// rolling restart.
import type { Command } from 'commander';
import { findEtcd } from '../etcd/etcd-programs.js';
import {
  type BenchContext,
  type PlaceOptions,
  placedCommand,
  runBench,
  startedAs,
  wholeNumber,
} from '../lib/command.js';
import { renderMachine } from '../lib/machine.js';
import { figure, ratio, table, times, writeJson } from '../lib/report.js';
import { median } from '../lib/rounds.js';
import { type FailoverSystem, startEraft, startEtcd } from './systems.js';
import { repeat, TRIALS, type Trial } from './trials.js';
import type { Gap } from './writes.js';

interface FailoverOptions extends PlaceOptions {
  readonly rounds: number;
  readonly kills: number;
  readonly rate: number;
  readonly only?: readonly Trial[];
  readonly alone?: boolean;
}

/** The results of one system in one kind of trial. */
export interface FailoverFigures {
  readonly medianMs: number;
  readonly worstMs: number;
  readonly errors: number;
  /** One element per repetition. */
  readonly gaps: readonly Gap[];
}

export interface FailoverRow {
  readonly trial: Trial;
  readonly eraft: FailoverFigures;
  readonly etcd?: FailoverFigures;
}

const TITLES: Readonly<Record<Trial, string>> = {
  stop: 'leader stopped (SIGTERM)',
  rolling: 'rolling restart',
  kill: 'leader killed (SIGKILL)',
};

function failoverCommand(): Command {
  const about = 'measure how long writes are unavailable when the leader is stopped or killed, and during a rolling restart';
  return placedCommand('failover', about, TRIALS)
    .option('--rate <number>', 'puts per second (open loop)', wholeNumber(1, 1_000_000), 2_000)
    .option('--rounds <number>', 'number of graceful leader stops, and of rolling restarts, per system', wholeNumber(1, 999), 5)
    .option('--kills <number>', 'number of leader kills per system', wholeNumber(1, 9_999), 10)
    .option('--alone', 'measure only eraft, without etcd');
}

export function figuresOf(gaps: readonly Gap[]): FailoverFigures {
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
  note: BenchContext['note'],
): Promise<FailoverRow> {
  const gaps: Record<FailoverSystem['name'], Gap[]> = { eraft: [], etcd: [] };
  for (let done = 0; done < count; done += TURN) {
    for (const system of systems) {
      const found = await repeat(system, trial, Math.min(TURN, count - done), rate);
      gaps[system.name].push(...found);
      note(`${TITLES[trial]}, ${system.name}: ${found.map(({ ms }) => figure(ms)).join(', ')} ms`);
    }
  }
  const eraft = figuresOf(gaps.eraft);
  return gaps.etcd.length === 0 ? { trial, eraft } : { trial, eraft, etcd: figuresOf(gaps.etcd) };
}

const TURN = 5;

export function render(rows: readonly FailoverRow[]): string {
  const cells = (name: string, { medianMs, worstMs, errors, gaps }: FailoverFigures): string[] => {
    return [name, String(gaps.length), figure(medianMs), figure(worstMs), String(errors)];
  };
  const lines = rows.flatMap(({ trial, eraft, etcd }) => {
    const ours = [TITLES[trial], ...cells('eraft', eraft)];
    if (etcd === undefined) return [ours];
    const ratios = [ratio(eraft.medianMs, etcd.medianMs), ratio(eraft.worstMs, etcd.worstMs)].map(times);
    return [ours, ['', ...cells('etcd', etcd)], ['', 'eraft / etcd', '', ...ratios, '']];
  });
  return table(['longest time without a completed write', 'system', 'trials', 'median ms', 'worst ms', 'errors'], lines);
}

async function bench(options: FailoverOptions, { place, note, report }: BenchContext): Promise<number> {
  const programs = options.alone === true ? undefined : await findEtcd('auto', place, note);
  const { server, writer, version = 'not measured' } = programs ?? {};
  if (programs !== undefined && writer === undefined)
    note('cannot build the etcd writer without Go; measuring only eraft');
  const systems = [await startEraft(place)];
  if (server !== undefined && writer !== undefined) systems.push(await startEtcd(place, server, writer));
  const rows: FailoverRow[] = [];
  for (const trial of options.only ?? TRIALS) {
    rows.push(await measure(systems, trial, trial === 'kill' ? options.kills : options.rounds, options, note));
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

await startedAs(import.meta.url, main);
