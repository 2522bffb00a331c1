// Builds the result rows of `bench:redis`, and formats them as a table.
import type { LoadMetrics } from '../lib/eraft-load.js';
import { formatNumber, formatRatio, ratio, renderTable } from '../lib/report.js';
import type { RoundResults } from '../lib/rounds.js';
import { ERAFT_SYSTEMS, type Scenario, SYSTEMS, type SystemName } from './systems.js';

export interface RedisRow extends Scenario {
  readonly connections: number;
  readonly systems: Readonly<Record<SystemName, LoadMetrics>>;
  /** Each eraft system divided by Redis, for each metric. */
  readonly ratios: Readonly<Record<(typeof ERAFT_SYSTEMS)[number], LoadRatios>>;
  /** The individual measurements from which the medians are computed. */
  readonly rounds: Readonly<Record<string, readonly LoadMetrics[]>>;
}

type LoadRatios = { readonly [N in keyof LoadMetrics]: number | undefined };

function ratiosOf(ours: LoadMetrics, theirs: LoadMetrics): LoadRatios {
  return {
    opsPerSecond: ratio(ours.opsPerSecond, theirs.opsPerSecond),
    p50Ms: ratio(ours.p50Ms, theirs.p50Ms),
    p99Ms: ratio(ours.p99Ms, theirs.p99Ms),
    cpuMicrosPerOp: ratio(ours.cpuMicrosPerOp, theirs.cpuMicrosPerOp),
  };
}

export function buildRedisRow(
  scenario: Scenario,
  connections: number,
  measured: Readonly<Record<string, RoundResults<LoadMetrics>>>,
): RedisRow {
  const median = (name: SystemName): LoadMetrics => {
    const metrics = measured[name]?.median;
    if (metrics === undefined) throw new RangeError(`${name} was not measured`);
    return metrics;
  };
  return {
    ...scenario,
    connections,
    systems: byName(SYSTEMS, median),
    ratios: byName(ERAFT_SYSTEMS, (name) => ratiosOf(median(name), median('redis'))),
    rounds: Object.fromEntries(SYSTEMS.map((name) => [name, measured[name]?.rounds ?? []])),
  };
}

function byName<N extends string, T>(names: readonly N[], valueFor: (name: N) => T): Record<N, T> {
  return Object.fromEntries(names.map((name) => [name, valueFor(name)])) as Record<N, T>;
}

const HEADER = ['workload', 'in flight', 'system', 'ops/s', 'p50 ms', 'p99 ms', 'CPU µs/op'];

export function renderRows(rows: readonly RedisRow[]): string {
  const lines = rows.flatMap(({ workload, connections, pipeline, systems, ratios }) => [
    ...SYSTEMS.map((name) => [workload, `${connections} × ${pipeline}`, name, ...cells(systems[name], formatNumber)]),
    ...ERAFT_SYSTEMS.map((name) => ['', '', `${name} / redis`, ...cells(ratios[name], formatRatio)]),
  ]);
  return renderTable(HEADER, lines);
}

function cells(metrics: LoadRatios, format: (value: number | undefined) => string): string[] {
  return [metrics.opsPerSecond, metrics.p50Ms, metrics.p99Ms, metrics.cpuMicrosPerOp].map(format);
}
