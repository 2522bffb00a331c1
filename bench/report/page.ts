// Turns the results into the tables and charts of the benchmarks page and the README.
import type { EtcdRow } from '../etcd/table.js';
import type { Workload } from '../etcd/workloads.js';
import type { FailoverRow } from '../failover/main.js';
import { describeDataSet, largeTable } from '../large/table.js';
import { formatNumber, formatRatio, ratio } from '../lib/report.js';
import { capacityOf, describeQuota, scaleTable } from '../scale/table.js';
import { serversTable } from '../servers/backends.js';
import { barChart, lineChart } from './charts.js';
import { type Conditions, PARTS, type Results } from './results.js';

const PAGES = ['README.md', 'docs/explanation/benchmarks.md'];
const SYSTEMS = ['eraft', 'etcd'] as const;
/** A generated block lies between two Markdown comments: `[//]: # (begin NAME)` and `[//]: # (end)`. */
const GENERATED_BLOCK = /^(\[\/\/\]: # \(begin (\w+)\))\n.*?(?=^\[\/\/\]: # \(end\))/gms;

/** Returns the content of each file that depends on the results, by its path in the repository. */
export function renderFiles(results: Results, readPage: (path: string) => string): Map<string, string> {
  const blocks = renderBlocks(results);
  const fill = (_: string, begin: string, name: string): string => {
    if (blocks[name] === undefined) throw new RangeError(`unknown generated block: ${name}`);
    return `${begin}\n\n${blocks[name]}\n\n`;
  };
  return new Map([
    ...PAGES.map((path) => [path, readPage(path).replaceAll(GENERATED_BLOCK, fill)] as const),
    ...Object.entries(renderCharts(results)).map(([name, svg]) => [`docs/images/${name}.svg`, svg] as const),
  ]);
}

function renderBlocks(results: Results): Record<string, string> {
  return {
    conditions: describeConditions(results),
    puts: throughputTable(rowsOf(results, 'put')),
    gets: throughputTable(rowsOf(results, 'get-linearizable')),
    latency: latencyTable([...rowsOf(results, 'put'), ...rowsOf(results, 'put-steady')]),
    failover: failoverTable(results),
    shards: shardsTable(results),
    scale: `${describeQuota(results.scale.rows)}\n\n${table(...scaleTable(results.scale.rows))}`,
    large: `${describeDataSet(results.large)}\n\n${table(...largeTable(results.large))}`,
    servers: table(...serversTable(results.servers.rows)),
    idle: idleTable(results),
  };
}

function renderCharts(results: Results): Record<string, string> {
  const puts = bySystem(rowsOf(results, 'put'));
  return {
    'throughput-by-callers': barChart(
      'Puts per second (higher is better)',
      puts.map(({ row, system }) => ({
        group: count(row.inFlight, 'caller'),
        system,
        value: row[system].opsPerSecond,
      })),
    ),
    'latency-by-load': lineChart(
      'Puts per second',
      'p99 latency in ms (lower is better)',
      puts.map(({ row, system }) => ({ system, x: row[system].opsPerSecond, y: row[system].p99Ms })),
    ),
    failover: barChart(
      'Median time without a completed write in ms (lower is better)',
      bySystem(results.failover.rows).map(({ row, system }) => ({
        group: eventOf(row),
        system,
        value: row[system]?.medianMs ?? Number.NaN,
      })),
    ),
    'throughput-by-shards': barChart(
      'Puts per second from 512 callers (higher is better)',
      results.shards.rows.map((row) => ({
        group: count(row.shards, 'shard'),
        system: 'eraft',
        value: row.saturated.opsPerSecond,
      })),
    ),
    'throughput-by-nodes': scaleChart(results),
  };
}

function scaleChart({ scale: { rows } }: Results): string {
  const label =
    rows[0]?.quotaCores === undefined
      ? 'Puts per CPU second of the busiest node'
      : 'Puts per second with the same CPU quota per node';
  const bars = rows.map((row) => ({ group: count(row.nodes, 'node'), system: 'eraft', value: capacityOf(row) }));
  return barChart(`${label} (higher is better)`, bars);
}

function describeConditions(results: Results): string {
  const distinct = (name: keyof Conditions, parts = [...PARTS]): string =>
    [...new Set(parts.map((part) => results[part][name]))].join(' or ');
  // The section on web servers states the fixed length of its own rounds.
  const otherParts = PARTS.filter((part) => part !== 'servers');
  const [commit, rounds, seconds] = [distinct('commit'), distinct('rounds'), distinct('seconds', otherParts)];
  const { machine, versions, date } = results.etcd;
  const { cores, cpu, memoryBytes, fileSystem, fdatasyncMs } = machine;
  return [
    `Measured on ${date.slice(0, 10)} at commit ${commit}, with Node ${versions.node} and etcd ${versions.etcd}.`,
    `The nodes and the load generator shared one Linux machine with ${cores} cores (${cpu}) and`,
    `${Math.round(memoryBytes / 2 ** 30)} GiB of memory. Appending and syncing 4 KiB on its ${fileSystem} disk took ${fdatasyncMs.appending} ms.`,
    `Throughput and latency are medians of ${rounds} rounds of ${seconds} seconds.`,
  ].join('\n');
}

function throughputTable(rows: readonly EtcdRow[]): string {
  return table(
    ['Callers', 'eraft, per second', 'etcd, per second', 'eraft / etcd'],
    rows.map(({ inFlight, eraft, etcd, ratios }) => [
      String(inFlight),
      eraft.opsPerSecond,
      etcd.opsPerSecond,
      formatRatio(ratios.opsPerSecond),
    ]),
  );
}

function latencyTable(rows: readonly EtcdRow[]): string {
  return table(
    ['Load', 'eraft p50, ms', 'etcd p50, ms', 'eraft p99, ms', 'etcd p99, ms'],
    rows.map(({ workload, inFlight, eraft, etcd }) => {
      const load = workload === 'put' ? count(inFlight, 'caller') : '500 puts per second';
      return [load, eraft.p50Ms, etcd.p50Ms, eraft.p99Ms, etcd.p99Ms];
    }),
  );
}

function failoverTable({ failover }: Results): string {
  return table(
    ['Event', 'Median, ms', 'Worst, ms', 'Failed writes'],
    bySystem(failover.rows).map(({ row, system }) => {
      const { medianMs, worstMs, errors } = row[system] ?? {};
      return [`${eventOf(row)}, ${system}`, medianMs, worstMs, errors?.toString()];
    }),
  );
}

function shardsTable({ shards: { rows } }: Results): string {
  return table(
    ['Shards', 'Puts per second', 'Relative to one shard', 'p99 at 5,000 puts per second, ms'],
    rows.map(({ shards, saturated: { opsPerSecond }, steady }) => {
      const relative = formatRatio(ratio(opsPerSecond, rows[0]?.saturated.opsPerSecond));
      return [String(shards), opsPerSecond, relative, steady.p99Ms];
    }),
  );
}

function idleTable({ etcd: { idle } }: Results): string {
  return table(
    ['Per node', 'CPU, % of a core', 'Private memory, MB'],
    Object.entries(idle).map(([system, { cpuCores, privateBytes }]) => [
      system,
      (100 * cpuCores) / privateBytes.length,
      Math.max(...privateBytes) / 1e6,
    ]),
  );
}

function table(header: readonly string[], rows: readonly (string | number | undefined)[][]): string {
  const alignment = header.map((_, column) => (column === 0 ? '---' : '--:'));
  const cells = rows.map((row) => row.map((cell) => (typeof cell === 'string' ? cell : formatNumber(cell))));
  return [header, alignment, ...cells].map((row) => `| ${row.join(' | ')} |`).join('\n');
}

const rowsOf = ({ etcd }: Results, workload: Workload) => etcd.rows.filter((row) => row.workload === workload);
const bySystem = <R>(rows: readonly R[]) => rows.flatMap((row) => SYSTEMS.map((system) => ({ row, system })));
const count = (n: number, noun: string): string => `${n.toLocaleString('en-US')} ${noun}${n === 1 ? '' : 's'}`;
const eventOf = ({ trial }: FailoverRow): string => (trial === 'kill' ? 'Leader killed' : 'Leader stopped');
