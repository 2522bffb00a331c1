// `eraft status`: prints the status of all nodes as a table or as JSON.

import type { Command } from 'commander';
import type { ClusterStatus, ReplicaStatus } from '../../client/key-value.js';
import { limitsText, stuckLines, unsplitLines } from '../../doctor/splits.js';
import { parseClusterStatus } from '../../proto/status.js';
import type { Action } from '../exit.js';
import { EXIT, type ExitCode } from '../exit.js';
import type { GetOptions } from '../http-get.js';
import { amount, type Io, tableOf, write } from '../io.js';
import { isUnusable, shardTable } from '../shard-table.js';
import { type ClientFlags, endpointsOf, timeoutOf, tlsOf, tokenOf, withClient, withClientFlags } from './shared.js';

const HTTP_MS_MAX = 2_000;
const SHARDS_SHOWN_MAX = 32;

interface StatusFlags extends ClientFlags {
  readonly json?: boolean;
}

const HEAD = ['id', 'address', 'role', 'version', 'term', 'commit', 'applied', 'log', 'store'];
/** Extra columns for a cluster that has several shards. */
const HEAD_OF_SHARDS = ['shards', 'leads', 'behind'];

function row(replica: ReplicaStatus, { leader, shards }: ClusterStatus): string[] {
  const { id, address, reachable, role, version, term, commitIndex, appliedIndex, logBytes, storeBytes } = replica;
  const marked = id === leader ? `${id} *` : String(id);
  const isSplit = shards !== undefined;
  const nothing = HEAD.slice(3).map(() => '-');
  if (!reachable)
    return [marked, address || '-', 'UNREACHABLE', ...nothing, ...(isSplit ? HEAD_OF_SHARDS.map(() => '-') : [])];
  const number = (value: number | undefined): string => (value === undefined ? '-' : String(value));
  return [
    marked,
    address || '-',
    role,
    version || '-',
    number(term),
    number(commitIndex),
    number(appliedIndex),
    amount(logBytes),
    amount(storeBytes),
    ...(isSplit ? [number(replica.shardsHeld), number(replica.shardsLed), number(replica.shardsBehind)] : []),
  ];
}

/** Returns one line for each condition that needs an operator's attention. */
function remarks(status: ClusterStatus): string[] {
  const { replicas } = status;
  const lines = [
    ...levelRemark(status),
    ...linkRemarks(status),
    ...voterRemarks(status),
    ...unsplitLines(status),
    ...stuckLines(status),
  ];
  for (const { id, problem, diskFull, tls, peers = [] } of replicas) {
    if (tls?.problem !== undefined) lines.push(`node ${id} could not reload its TLS files and still uses the old ones: ${tls.problem}`);
    if (tls?.optional) lines.push(`node ${id}: TLS is optional, and ${tls.plainConnections} connections do not use it`);
    if (problem !== undefined) lines.push(`node ${id}: ${problem}`);
    if (diskFull === true) lines.push(`node ${id}: the disk is full; leadership moves to a node with free space, if there is one`);
    for (const { id: peer, sending, outrun, refused, unreachable } of peers) {
      if (refused !== undefined) lines.push(`node ${id} and node ${peer}: ${refused}`);
      if (unreachable !== undefined) lines.push(`node ${id} cannot reach node ${peer}: ${unreachable}`);
      if (sending === 'snapshot')
        lines.push(`node ${peer} is receiving a snapshot, because the log entries that it needs have been compacted`);
      else if (outrun === true) lines.push(`node ${peer} is so far behind that it will need a snapshot`);
    }
  }
  return lines;
}

/**
 * Returns whether any of the nodes reports a connection to node `id`. The `reachable` field alone is not enough,
 * because it is the view of the one node that produced the status.
 */
function runs(id: number, replicas: readonly ReplicaStatus[]): boolean {
  return replicas.some(({ peers = [] }) => peers.some((peer) => peer.id === id && peer.connected));
}

function linkRemarks({ replicas, answeredBy }: ClusterStatus): string[] {
  if (answeredBy === undefined) return [];
  const others = replicas.filter(({ id }) => id !== answeredBy);
  const hidden = replicas.filter(({ id, reachable }) => !reachable && runs(id, others));
  return hidden.map(({ id }) => `node ${id} is running, but node ${answeredBy} cannot reach it: run eraft doctor`);
}

/**
 * Warns about unreachable voters that a learner could replace. Their shards move to other nodes automatically, but
 * their votes in the meta group do not.
 */
function voterRemarks({ replicas, learners = [], shards = [] }: ClusterStatus): string[] {
  // A node cannot be removed while a shard has no leader.
  if (learners.length === 0 || shards.some(({ leader }) => !leader)) return [];
  const away = replicas.filter(({ id, reachable }) => !reachable && !learners.includes(id) && !runs(id, replicas));
  return away.map(
    ({ id }) =>
      `node ${id} is a voter and is unreachable: start it, or run eraft node remove ${id} so that another node becomes a voter`,
  );
}

/** Lists the nodes that prevent the feature level from being raised. */
function levelRemark({ featureLevel = 0, replicas }: ClusterStatus): string[] {
  const next = Math.max(...replicas.map(({ featureLevelMax = 0 }) => featureLevelMax));
  const late = replicas.filter(({ featureLevelMax = 0 }) => featureLevelMax < next);
  if (next <= featureLevel || late.length === 0) return [];
  const whys = late.map(({ id, reachable, version }) =>
    reachable ? `node ${id} runs eraft ${version}` : `node ${id} is unreachable`,
  );
  return [`feature level ${next} takes effect when all nodes support it: ${whys.join(', ')}`];
}

/**
 * Lists the shards. If there are more than `SHARDS_SHOWN_MAX`, lists only those that are unavailable, leaderless or
 * moving.
 */
function shardLines({ shards = [], shardCount = 0, replicas }: ClusterStatus): string[] {
  if (shardCount === 0) return [];
  const away = replicas.filter(({ reachable }) => !reachable).map(({ id }) => id);
  const unusable = shards.filter((shard) => isUnusable(shard, away));
  const leaderless = shards.filter(({ leader }) => leader === null);
  const moving = shards.filter(({ learners }) => learners.length > 0);
  const counts = [
    shardCount === 1 ? '1 shard' : `${shardCount} shards`,
    ...(moving.length > 0 ? [`${moving.length} moving`] : []),
    ...(leaderless.length > 0 ? [`${leaderless.length} without a leader`] : []),
    ...(unusable.length > 0 ? [`${unusable.length} UNAVAILABLE`] : []),
  ].join(', ');
  if (shardCount <= SHARDS_SHOWN_MAX) return ['', counts, ...shardTable(shards, true, away)];
  const special = [...new Set([...unusable, ...leaderless, ...moving])].slice(0, SHARDS_SHOWN_MAX);
  return ['', `${counts}; eraft shard list shows all`, ...(special.length > 0 ? shardTable(special, true, away) : [])];
}

function limitLines({ shards, splitLimits }: ClusterStatus): string[] {
  return shards && splitLimits ? [limitsText(splitLimits)] : [];
}

export function statusTable(status: ClusterStatus): string {
  const rows = [status.shards === undefined ? HEAD : [...HEAD, ...HEAD_OF_SHARDS]];
  for (const replica of [...status.replicas].sort((a, b) => a.id - b.id)) rows.push(row(replica, status));
  const leader = status.leader === null ? 'no leader' : `leader ${status.leader}`;
  const { clusterId, featureLevel = '-' } = status;
  const cluster = clusterId === '' ? 'cluster not yet formed' : `cluster ${clusterId}`;
  const level = clusterId === '' ? '' : `, feature level ${featureLevel}`;
  return `${[`${cluster}, ${leader}${level}`, ...tableOf(rows), ...remarks(status), ...shardLines(status), ...limitLines(status)].join('\n')}\n`;
}

/**
 * Fetches the status from all endpoints and merges the responses. It uses HTTP because a cluster that has not formed
 * yet accepts no client connections.
 */
async function askedOverHttp(flags: ClientFlags, io: Io): Promise<ClusterStatus | undefined> {
  const options = {
    timeoutMs: Math.min(timeoutOf(flags, io), HTTP_MS_MAX),
    tls: tlsOf(flags, io),
    token: tokenOf(flags, io),
  };
  const answers = await Promise.all(endpointsOf(flags, io).map((endpoint) => statusAt(endpoint, options)));
  const found = answers.flatMap((answer) => answer ?? []);
  const clusters = new Set(found.map(({ clusterId }) => clusterId).filter((cluster) => cluster !== ''));
  if (clusters.size > 1)
    await write(io.stderr, `eraft: these endpoints belong to ${clusters.size} clusters: ${[...clusters].join(', ')}\n`);
  return bestOf(found);
}

/**
 * Scores how informative a status is. Knowing a leader counts most, then having a cluster id, then the number of
 * reachable nodes.
 */
function worthOf({ leader, clusterId, replicas }: ClusterStatus): number {
  const knows = (leader === null ? 0 : 2) + (clusterId === '' ? 0 : 1);
  return knows * (replicas.length + 1) + replicas.filter(({ reachable }) => reachable).length;
}

/**
 * Returns the most informative status. A node that is unreachable in it is filled in from the other statuses, because
 * that node may have responded directly.
 */
export function bestOf(found: readonly ClusterStatus[]): ClusterStatus | undefined {
  const [best] = [...found].sort((a, b) => worthOf(b) - worthOf(a));
  if (best === undefined) return undefined;
  const others = found.filter(({ clusterId }) => clusterId === best.clusterId || clusterId === '');
  const own = others.flatMap(({ replicas }) => replicas).filter(({ reachable }) => reachable);
  const replicas = best.replicas.map((one) => (one.reachable ? one : (own.find(({ id }) => id === one.id) ?? one)));
  return { ...best, replicas };
}

async function statusAt(endpoint: string, options: GetOptions): Promise<ClusterStatus | undefined> {
  const { httpGet } = await import('../http-get.js');
  try {
    const answer = await httpGet(endpoint, '/v1/status', options);
    return answer.status === 200 ? parseClusterStatus(answer.body) : undefined;
  } catch {
    // Another endpoint may respond. If none does, the fallback to a client connection reports the error.
    return undefined;
  }
}

async function status(flags: StatusFlags, io: Io): Promise<ExitCode> {
  const found = (await askedOverHttp(flags, io)) ?? (await withClient(flags, io, (client) => client.status()));
  await write(io.stdout, flags.json === true ? `${JSON.stringify(found, null, 2)}\n` : statusTable(found));
  return EXIT.ok;
}

export function addStatus(program: Command, io: Io, run: (action: Action) => void): void {
  withClientFlags(program.command('status').description('show the role and replication progress of every node'))
    .option('--json', 'print JSON')
    .action((flags: StatusFlags) => run(() => status(flags, io)));
}
