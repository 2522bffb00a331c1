// Builds the result rows of `bench:redis`, and formats them as a table.
import type { LoadFigures } from '../lib/eraft-load.js';
import { figure, ratio, table, times } from '../lib/report.js';
import type { Measured } from '../lib/rounds.js';
import { OURS, type Row, SYSTEMS, type SystemName } from './systems.js';

export interface RedisRow extends Row {
  readonly connections: number;
  readonly systems: Readonly<Record<SystemName, LoadFigures>>;
  /** Each eraft system divided by Redis, for each metric. */
  readonly ratios: Readonly<Record<(typeof OURS)[number], LoadRatios>>;
  /** The individual measurements from which the medians are computed. */
  readonly rounds: Readonly<Record<string, readonly LoadFigures[]>>;
}

type LoadRatios = { readonly [N in keyof LoadFigures]: number | undefined };

function ratiosOf(ours: LoadFigures, theirs: LoadFigures): LoadRatios {
  return {
    opsPerSecond: ratio(ours.opsPerSecond, theirs.opsPerSecond),
    p50Ms: ratio(ours.p50Ms, theirs.p50Ms),
    p99Ms: ratio(ours.p99Ms, theirs.p99Ms),
    cpuMicrosPerOp: ratio(ours.cpuMicrosPerOp, theirs.cpuMicrosPerOp),
  };
}

export function redisRow(
  row: Row,
  connections: number,
  measured: Readonly<Record<string, Measured<LoadFigures>>>,
): RedisRow {
  const median = (name: SystemName): LoadFigures => {
    const found = measured[name]?.median;
    if (found === undefined) throw new RangeError(`${name} was not measured`);
    return found;
  };
  return {
    ...row,
    connections,
    systems: byName(SYSTEMS, median),
    ratios: byName(OURS, (name) => ratiosOf(median(name), median('redis'))),
    rounds: Object.fromEntries(SYSTEMS.map((name) => [name, measured[name]?.rounds ?? []])),
  };
}

function byName<N extends string, T>(names: readonly N[], of: (name: N) => T): Record<N, T> {
  return Object.fromEntries(names.map((name) => [name, of(name)])) as Record<N, T>;
}

const HEADER = ['workload', 'in flight', 'system', 'ops/s', 'p50 ms', 'p99 ms', 'CPU µs/op'];

export function renderRows(rows: readonly RedisRow[]): string {
  const lines = rows.flatMap(({ work, connections, pipeline, systems, ratios }) => [
    ...SYSTEMS.map((name) => [work, `${connections} × ${pipeline}`, name, ...cells(systems[name], figure)]),
    ...OURS.map((name) => ['', '', `${name} / redis`, ...cells(ratios[name], times)]),
  ]);
  return table(HEADER, lines);
}

function cells(figures: LoadRatios, show: (value: number | undefined) => string): string[] {
  return [figures.opsPerSecond, figures.p50Ms, figures.p99Ms, figures.cpuMicrosPerOp].map(show);
}
