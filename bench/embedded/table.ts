// Builds the result rows of `bench:embedded`, and formats them as a table.
import { formatNumber, formatRatio, ratio, renderTable } from '../lib/report.js';
import type { RoundResults } from '../lib/rounds.js';
import type { Scenario } from './matrix.js';
import { SYSTEMS, type SystemName } from './store.js';
import type { EmbeddedMetrics } from './worker.js';

export interface EmbeddedRow extends Scenario {
  readonly systems: Partial<Readonly<Record<SystemName, EmbeddedMetrics>>>;
  /** The throughput of single-node eraft divided by that of each other system. */
  readonly ratios: Partial<Readonly<Record<SystemName, number>>>;
  /** The fastest store other than eraft. It and `ratioToBest` are undefined if no other store was measured. */
  readonly best: SystemName | undefined;
  readonly ratioToBest: number | undefined;
  /** The individual measurements from which the medians are computed. */
  readonly rounds: Readonly<Record<string, readonly EmbeddedMetrics[]>>;
}

function isOtherStore(name: SystemName): boolean {
  return !name.startsWith('eraft');
}

export function buildEmbeddedRow(
  scenario: Scenario,
  measured: Readonly<Record<string, RoundResults<EmbeddedMetrics>>>,
): EmbeddedRow {
  const names = SYSTEMS.filter((name) => measured[name] !== undefined);
  const perSecond = (name: SystemName): number => measured[name]?.median.opsPerSecond ?? Number.NaN;
  const eraftPerSecond = measured.eraft?.median.opsPerSecond;
  const ratios = names
    .filter((name) => name !== 'eraft')
    .map((name) => [name, ratio(eraftPerSecond, perSecond(name))] as const)
    .filter(([, value]) => value !== undefined);
  const [best] = names.filter(isOtherStore).sort((a, b) => perSecond(b) - perSecond(a));
  return {
    ...scenario,
    systems: Object.fromEntries(names.map((name) => [name, measured[name]?.median])),
    ratios: Object.fromEntries(ratios),
    best,
    ratioToBest: best === undefined ? undefined : ratio(eraftPerSecond, perSecond(best)),
    rounds: Object.fromEntries(names.map((name) => [name, measured[name]?.rounds ?? []])),
  };
}

const HEADER = [
  'workload',
  'value',
  'in flight',
  'system',
  'ops/s',
  'p50 µs',
  'p99 µs',
  'CPU µs/op',
  'GC %',
  'eraft / system',
];

export function renderRows(rows: readonly EmbeddedRow[]): string {
  const lines = rows.flatMap((row) =>
    SYSTEMS.flatMap((name) => {
      const metrics = row.systems[name];
      if (metrics === undefined) return [];
      const { opsPerSecond, p50Micros, p99Micros, cpuMicrosPerOp, gcPercent } = metrics;
      const label = name === row.best ? `${name} (best)` : name;
      const metricCells = [opsPerSecond, p50Micros, p99Micros, cpuMicrosPerOp, gcPercent].map(formatNumber);
      const ratioCell = name === 'eraft' ? '' : formatRatio(row.ratios[name]);
      return [[row.workload, `${row.valueBytes} B`, String(row.inFlight), label, ...metricCells, ratioCell]];
    }),
  );
  return renderTable(HEADER, lines);
}
