// Formats the results of `bench:large`, for the terminal and for the benchmarks page.
import { formatNumber } from '../lib/report.js';
import { MIB } from '../shards/plans.js';
import type { LargeCase, LargeResult } from './large-data-set.js';

const LABELS: Readonly<Record<LargeCase, string>> = { cached: 'Half of the cache', uncached: 'Ten times the cache' };

export function describeDataSet({ cacheBytes, dataBytes, storeBytes, diskReadBytes }: LargeResult): string {
  const size = (bytes: number): string => `${Math.round(bytes / MIB)} MiB`;
  return [
    `Each node had ${size(cacheBytes)} of cache for ${size(dataBytes)} of values, and its store took ${size(storeBytes)} on disk.`,
    `During all rounds together, the nodes read ${size(diskReadBytes)} from disk.`,
  ].join('\n');
}

export function largeTable({ rows }: LargeResult): [header: string[], rows: string[][]] {
  return [
    ['Working set', 'Gets per second', 'p50, ms', 'p99, ms'],
    rows.map(({ name, opsPerSecond, p50Ms, p99Ms }) => [
      LABELS[name],
      ...[opsPerSecond, p50Ms, p99Ms].map(formatNumber),
    ]),
  ];
}
