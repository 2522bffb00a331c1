// Builds the result rows of `bench:etcd`, and formats them as a table.
import type { LoadMetrics } from '../lib/eraft-load.js';
import { formatNumber, formatRatio, ratio, renderTable } from '../lib/report.js';
import type { RoundResults } from '../lib/rounds.js';
import type { HttpBackendName, SystemName } from './systems.js';
import type { Scenario } from './workloads.js';

export interface EtcdRow {
  readonly workload: Scenario['workload'];
  readonly inFlight: number;
  readonly connections: number;
  readonly keys: number;
  readonly eraft: LoadMetrics;
  readonly etcd: LoadMetrics;
  /** Only with `--server ws`: the same load on nodes that use uWebSockets.js. */
  readonly eraftOnUws?: LoadMetrics;
  /** eraft divided by etcd, for each metric. */
  readonly ratios: LoadRatios;
  /** Only with `--server ws`: eraft on ws divided by eraft on uWebSockets.js. */
  readonly ratiosToUws?: LoadRatios;
  /** The individual measurements from which the medians are computed. */
  readonly rounds: Readonly<Record<string, readonly LoadMetrics[]>>;
}

type LoadRatios = { readonly [N in keyof LoadMetrics]: number | undefined };

export function ratiosOf(ours: LoadMetrics, theirs: LoadMetrics): LoadRatios {
  return {
    opsPerSecond: ratio(ours.opsPerSecond, theirs.opsPerSecond),
    p50Ms: ratio(ours.p50Ms, theirs.p50Ms),
    p99Ms: ratio(ours.p99Ms, theirs.p99Ms),
    cpuMicrosPerOp: ratio(ours.cpuMicrosPerOp, theirs.cpuMicrosPerOp),
  };
}

export function buildEtcdRow(
  { workload, inFlight, connections, keys }: Scenario,
  measured: Readonly<Record<string, RoundResults<LoadMetrics>>>,
): EtcdRow {
  const median = (name: SystemName): LoadMetrics | undefined => measured[name]?.median;
  const [eraft, etcd, eraftOnUws] = [median('eraft'), median('etcd'), median('eraftOnUws')];
  if (eraft === undefined || etcd === undefined)
    throw new RangeError('a row requires measurements of both eraft and etcd');
  const rounds = Object.fromEntries(Object.entries(measured).map(([name, results]) => [name, results.rounds]));
  const uws = eraftOnUws === undefined ? {} : { eraftOnUws, ratiosToUws: ratiosOf(eraft, eraftOnUws) };
  return { workload, inFlight, connections, keys, eraft, etcd, ...uws, ratios: ratiosOf(eraft, etcd), rounds };
}

const HEADER = ['workload', 'in flight', 'system', 'ops/s', 'p50 ms', 'p99 ms', 'CPU µs/op'];

export function renderRows(rows: readonly EtcdRow[], backend: HttpBackendName): string {
  const lines = rows.flatMap((row) => {
    const hasUwsComparison = row.eraftOnUws !== undefined && row.ratiosToUws !== undefined;
    return [
      [
        row.workload,
        String(row.inFlight),
        backend === 'ws' ? 'eraft on ws' : 'eraft',
        ...cells(row.eraft, formatNumber),
      ],
      ...(hasUwsComparison ? [['', '', 'eraft on uws', ...cells(row.eraftOnUws, formatNumber)]] : []),
      ['', '', 'etcd', ...cells(row.etcd, formatNumber)],
      ...(hasUwsComparison ? [['', '', 'ws / uws', ...cells(row.ratiosToUws, formatRatio)]] : []),
      ['', '', 'eraft / etcd', ...cells(row.ratios, formatRatio)],
    ];
  });
  return renderTable(HEADER, lines);
}

function cells(metrics: LoadRatios, format: (value: number | undefined) => string): string[] {
  return [metrics.opsPerSecond, metrics.p50Ms, metrics.p99Ms, metrics.cpuMicrosPerOp].map(format);
}

/** The resource usage of a system without load. */
export interface IdleUsage {
  /** The private memory of each process. */
  readonly privateBytes: readonly number[];
  /** The total CPU usage of all processes; 1 is one full core. */
  readonly cpuCores: number;
}

export function renderIdle(idle: Readonly<Record<string, IdleUsage>>): string {
  const lines = Object.entries(idle).map(([name, { privateBytes, cpuCores }]) => {
    const megabytes = privateBytes.map((bytes) => Math.round(bytes / 1e6)).join(', ');
    return `  ${name}: ${megabytes} MB of private memory, ${(cpuCores * 100).toFixed(2)} % of a core in total`;
  });
  return `idle processes, before any load:\n${lines.join('\n')}\n`;
}
