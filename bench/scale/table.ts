// Formats the results of `bench:scale`, for the terminal and for the benchmarks page.
import { formatNumber, formatRatio, ratio } from '../lib/report.js';
import type { ScaleRow } from './scale-out.js';

/**
 * Returns the figure by which clusters are compared. Without quotas, throughput shows only the limit of the machine, so
 * the figure is the number of operations per CPU second of the busiest node.
 */
export function capacityOf({ quotaCores, opsPerSecond, busiestMicrosPerOp }: ScaleRow): number {
  return quotaCores === undefined ? 1e6 / busiestMicrosPerOp : opsPerSecond;
}

export function describeQuota(rows: readonly ScaleRow[]): string {
  const quotaCores = rows[0]?.quotaCores;
  if (quotaCores === undefined)
    return "CPU quotas were unavailable, so the speedup is estimated from the busiest node's CPU time per put.";
  const generatorCores = Math.max(...rows.map((row) => row.generatorCores));
  return `Each node was limited to ${percent(quotaCores)} % of a core. The load generator used up to ${percent(generatorCores)} % of a core.`;
}

export function scaleTable(rows: readonly ScaleRow[]): [header: string[], rows: string[][]] {
  const [baseline] = rows.map(capacityOf);
  return [
    ['Nodes', 'Puts per second', 'Speedup', 'Busiest node, CPU µs per put', 'Busiest node, % of a core'],
    rows.map((row) => [
      String(row.nodes),
      formatNumber(row.opsPerSecond),
      formatRatio(ratio(capacityOf(row), baseline)),
      formatNumber(row.busiestMicrosPerOp),
      percent(row.busiestCores),
    ]),
  ];
}

const percent = (fraction: number): string => formatNumber(100 * fraction);
