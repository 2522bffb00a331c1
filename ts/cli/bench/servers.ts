// Describes the cluster under test, and derives figures of its nodes from their metrics before and after a measurement.
import { EraftError, type NodeAddress } from '../../base/errors.js';
import type { Client } from '../../client/client.js';
import { type ConnectionOptions, httpGet } from '../http-get.js';
import type { Summary } from './measure.js';
import { sum } from './statistics.js';
import { errorCodeOf } from './tally.js';

/** Limits how long a node that is down delays the result. */
const SCRAPE_TIMEOUT_MS = 3_000;
const SYNCS = 'eraft_log_sync_duration_seconds';

interface Unavailable {
  /** The reason. */
  readonly unavailable: string;
}

export type ClusterDescription =
  | Unavailable
  | { readonly versions: readonly string[]; readonly nodes: readonly NodeAddress[]; readonly shards: number };

interface NodeFigures {
  readonly cores: number;
  readonly syncsPerSecond: number;
  /** Absent without syncs. */
  readonly syncMeanUs?: number;
  /** The upper bound of the metric's bucket that contains the 99th percentile. Absent if there is none. */
  readonly syncP99BoundUs?: number;
}

export interface ServerFigures {
  /** The CPU time of all nodes, including their other work. Absent unless all of them have figures. */
  readonly cpuMicrosPerOperation?: number;
  readonly nodes: readonly ({ readonly id: number } & (NodeFigures | Unavailable))[];
}

/** `samples` is keyed by the metric's name. For a bucket, a space and its upper bound follow. */
type Scrape = Unavailable | { readonly atMs: number; readonly samples: ReadonlyMap<string, number> };

export async function describeCluster(client: Client, signal: AbortSignal): Promise<ClusterDescription> {
  try {
    const { nodes, shards, shardCount } = await client.status({ signal });
    return {
      versions: [...new Set(nodes.flatMap(({ version }) => version ?? []))],
      nodes: nodes.map(({ id, address }) => ({ id, address })),
      shards: shardCount ?? shards?.length ?? 1,
    };
  } catch (error) {
    if (!EraftError.is(error)) throw error;
    return { unavailable: error.code === 'ERAFT_FORBIDDEN' ? 'the token lacks the monitor right' : error.message };
  }
}

async function scrape({ address }: NodeAddress, connection: ConnectionOptions): Promise<Scrape> {
  if (address === undefined) return { unavailable: 'the node serves no clients' };
  try {
    const { status, body } = await httpGet(address, '/metrics', { ...connection, timeoutMs: SCRAPE_TIMEOUT_MS });
    if (status !== 200) return { unavailable: `${address}/metrics returned status ${status}` };
    const samples = new Map<string, number>();
    for (const [, name = '', labels = '', value] of body.matchAll(/^(\w+)(\{.*\})? (\S+)$/gm)) {
      const bound = /\ble="(.*?)"/.exec(labels)?.[1];
      samples.set(bound === undefined ? name : `${name} ${bound}`, Number(value));
    }
    return { atMs: performance.now(), samples };
  } catch (error) {
    return { unavailable: `cannot read ${address}/metrics (${errorCodeOf(error)})` };
  }
}

function figuresBetween(before: Scrape, after: Scrape): NodeFigures | Unavailable {
  if ('unavailable' in before) return before;
  if ('unavailable' in after) return after;
  const increase = (name: string): number => (after.samples.get(name) ?? 0) - (before.samples.get(name) ?? 0);
  if (increase('process_start_time_seconds') !== 0) return { unavailable: 'it restarted during the measurement' };
  const seconds = (after.atMs - before.atMs) / 1_000;
  const syncs = increase(`${SYNCS}_count`);
  const p99Bucket = [...after.samples.keys()].find(
    (name) => name.startsWith(`${SYNCS}_bucket `) && increase(name) >= 0.99 * syncs,
  );
  const syncP99BoundUs = Number(p99Bucket?.split(' ')[1]) * 1e6;
  return {
    cores: increase('process_cpu_seconds_total') / seconds,
    syncsPerSecond: Math.round(syncs / seconds),
    ...(syncs > 0 && { syncMeanUs: (increase(`${SYNCS}_sum`) / syncs) * 1e6 }),
    ...(syncs > 0 && Number.isFinite(syncP99BoundUs) && { syncP99BoundUs }),
  };
}

/** Reads the metrics of all nodes. The returned function reads them again, and compares. */
export function observeServers(
  cluster: ClusterDescription,
  connection: ConnectionOptions,
): (measured: Summary) => Promise<ServerFigures> {
  const observed = ('nodes' in cluster ? cluster.nodes : []).map((node) => ({ node, first: scrape(node, connection) }));
  return async ({ operations, seconds }) => {
    const nodes = await Promise.all(
      observed.map(async ({ node, first }) => ({
        id: node.id,
        ...figuresBetween(await first, await scrape(node, connection)),
      })),
    );
    const cores = nodes.flatMap((node) => ('cores' in node ? node.cores : []));
    if (operations === 0 || cores.length === 0 || cores.length < nodes.length) return { nodes };
    return { cpuMicrosPerOperation: (sum(cores) * seconds * 1e6) / operations, nodes };
  };
}
