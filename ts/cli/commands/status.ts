// `eraft status`: prints the status of all nodes as a table or as JSON.
//
// The role, term and indexes in the node table are those of the meta group. `shards` is absent from a status until the
// first split.

import { isDeepStrictEqual } from 'node:util';
import { backupLines } from '../../backup/cli/continuous-backup.js';
import { formatBytes, formatCount, formatIdList } from '../../base/format.js';
import type { ClusterStatus, NodeStatus } from '../../client/key-value.js';
import { formatLastCheck, mismatchFindings } from '../../doctor/consistency.js';
import { assessGroups } from '../../doctor/group-health.js';
import { describeHttpBackends } from '../../doctor/http-backends.js';
import { blockedTransactionWarnings, formatSplitLimits, unsplitShardWarnings } from '../../doctor/shard-messages.js';
import { DEFAULT_COST_BUDGETS, formatCostBudgets } from '../../proto/cost-budgets.js';
import { formatReadLease } from '../../proto/read-lease-setting.js';
import { type Highlights, writeError, writeHighlighted } from '../colour.js';
import type { CliCommand } from '../command.js';
import { EXIT, type ExitCode } from '../exit.js';
import { formatTable, type Io, write } from '../io.js';
import { mergeStatuses, probe } from '../probe.js';
import { formatShardTable, hasLostQuorum } from '../shard-table.js';
import {
  addClientCommand,
  type ClientFlags,
  resolveConnection,
  resolveEndpoints,
  withClient,
} from './client-options.js';

const HTTP_TIMEOUT_MS_MAX = 2_000;
const SHARDS_SHOWN_MAX = 32;

const HIGHLIGHTS: Highlights = {
  bold: /^(id|shard) {2}.*/,
  green: /(?<= {2})leader(?= {2})/,
  yellow: /^node \d.*/,
  red: /\b(UNREACHABLE|UNAVAILABLE|NONE|no leader)\b/,
};

const COLUMNS = ['id', 'address', 'role', 'version', 'term', 'commit', 'applied', 'log', 'store'];
/**
 * Extra columns for a cluster that has several shards: the number of shards that the node stores, that it leads, and in
 * which it has not caught up.
 */
const SHARD_COLUMNS = ['shards', 'leads', 'behind'];

function nodeRow(node: NodeStatus, { leader, shards }: ClusterStatus): string[] {
  const { id, address, reachable, role, version, term, commitIndex, appliedIndex, logBytes, storeBytes } = node;
  const shardCounts = shards === undefined ? [] : [node.shardReplicas, node.shardsLed, node.shardsBehind];
  const sizes = [logBytes, storeBytes].map(formatBytes);
  const figures = [version, term, commitIndex, appliedIndex, ...sizes, ...shardCounts];
  const cells = figures.map((figure) => (reachable ? String(figure ?? '-') : '-'));
  return [id === leader ? `${id} *` : String(id), address || '-', reachable ? role : 'UNREACHABLE', ...cells];
}

/** Returns one line for each condition that needs an operator's attention. */
function statusWarnings(status: ClusterStatus): string[] {
  const { nodes } = status;
  const lines = [
    ...featureLevelWarnings(status),
    ...partitionWarnings(status),
    ...unreachableVoterWarnings(status),
    ...unsplitShardWarnings(status),
    ...blockedTransactionWarnings(status),
  ];
  for (const { node, progress = 'it waits for a leader' } of status.decommissioning ?? [])
    lines.push(`node ${node} is decommissioning: ${progress}`);
  for (const { id, problem, diskFull, vitals, tls, peers = [] } of nodes) {
    if (tls?.problem !== undefined)
      lines.push(`node ${id} could not reload its TLS files and still uses the old ones: ${tls.problem}`);
    if (tls?.optional)
      lines.push(`node ${id}: TLS is optional, and is not used by ${formatCount(tls.plainConnections, 'connection')}`);
    if (problem !== undefined) lines.push(`node ${id}: ${problem}`);
    if (diskFull === true) lines.push(`node ${id}: the disk is full; delete keys, or enlarge the disk`);
    if (vitals?.files !== undefined && vitals.files.open >= vitals.files.max)
      lines.push(`node ${id} has run out of file descriptors; raise its limit of ${vitals.files.max} (ulimit -n)`);
    for (const { id: peer, replicationState, beyondRetention, refused, unreachable } of peers) {
      if (refused !== undefined) lines.push(`node ${id} and node ${peer}: ${refused}`);
      if (unreachable !== undefined) lines.push(`node ${id} cannot reach node ${peer}: ${unreachable}`);
      if (replicationState === 'snapshot')
        lines.push(`node ${peer} is receiving a snapshot, because the log entries that it needs have been compacted`);
      else if (beyondRetention === true) lines.push(`node ${peer} is so far behind that it will need a snapshot`);
    }
  }
  return lines;
}

/**
 * Returns whether any of the nodes reports a connection to node `id`. The `reachable` field alone is not enough,
 * because it is the view of the one node that produced the status.
 */
function isConnectedToAnyNode(id: number, nodes: readonly NodeStatus[]): boolean {
  return nodes.some(({ peers = [] }) => peers.some((peer) => peer.id === id && peer.connected));
}

/** Warns about nodes that are connected to a peer, but not to the node that collected the status (`answeredBy`). */
function partitionWarnings({ nodes, answeredBy }: ClusterStatus): string[] {
  if (answeredBy === undefined) return [];
  const others = nodes.filter(({ id }) => id !== answeredBy);
  const partitioned = nodes.filter(({ id, reachable }) => !reachable && isConnectedToAnyNode(id, others));
  return partitioned.map(({ id }) => `node ${id} is running, but node ${answeredBy} cannot reach it: run eraft doctor`);
}

/**
 * Warns about unreachable voters that a learner could replace. Their shards and votes move to other nodes only
 * after `replaceAfterMs`.
 */
function unreachableVoterWarnings({ nodes, learners = [], shards = [] }: ClusterStatus): string[] {
  // The advice is to remove the node, which needs a learner to replace it, and a leader in every shard.
  if (learners.length === 0 || shards.some(({ leader }) => !leader)) return [];
  const unreachable = nodes.filter(
    ({ id, reachable }) => !reachable && !learners.includes(id) && !isConnectedToAnyNode(id, nodes),
  );
  return unreachable.map(
    ({ id }) =>
      `node ${id} is a voter and is unreachable: start it, or run eraft node remove ${id} so that another node becomes a voter`,
  );
}

/** Lists the nodes that prevent the feature level from being raised. */
function featureLevelWarnings({ featureLevel = 0, nodes }: ClusterStatus): string[] {
  const highestLevel = Math.max(...nodes.map(({ featureLevelMax = 0 }) => featureLevelMax));
  const outdated = nodes.filter(({ featureLevelMax = 0 }) => featureLevelMax < highestLevel);
  if (highestLevel <= featureLevel || outdated.length === 0) return [];
  const reasons = outdated.map(({ id, reachable, version }) =>
    reachable ? `node ${id} runs eraft ${version}` : `node ${id} is unreachable`,
  );
  return [`feature level ${highestLevel} takes effect when all nodes support it: ${reasons.join(', ')}`];
}

/**
 * Lists the shards. If there are more than `SHARDS_SHOWN_MAX`, lists only those that are unavailable, leaderless or
 * moving.
 */
function shardLines({ shards = [], shardCount = 0, nodes, answeredBy }: ClusterStatus): string[] {
  if (shardCount === 0) return [];
  if (nodes.some(({ id, role }) => id === answeredBy && role === 'removed'))
    return ['', `node ${answeredBy} was removed and does not know the current shards: set --endpoints to a member`];
  const unreachable = nodes.filter(({ reachable }) => !reachable).map(({ id }) => id);
  const unavailable = shards.filter((shard) => hasLostQuorum(shard, unreachable));
  const leaderless = shards.filter(({ leader }) => leader === null);
  const moving = shards.filter(({ learners }) => learners.length > 0);
  const counts = [
    shardCount === 1 ? '1 shard' : `${shardCount} shards`,
    ...(moving.length > 0 ? [`${moving.length} moving`] : []),
    ...(leaderless.length > 0 ? [`${leaderless.length} without a leader`] : []),
    ...(unavailable.length > 0 ? [`${unavailable.length} UNAVAILABLE`] : []),
  ].join(', ');
  const table = (rows: typeof shards) => formatShardTable(rows, /* isCurrent */ true, unreachable);
  if (shardCount <= SHARDS_SHOWN_MAX) return ['', counts, ...table(shards)];
  const notable = [...new Set([...unavailable, ...leaderless, ...moving])].slice(0, SHARDS_SHOWN_MAX);
  return ['', `${counts}; eraft shard list shows all`, ...(notable.length > 0 ? table(notable) : [])];
}

function consistencyLines({ consistency, clusterId }: ClusterStatus): string[] {
  if (consistency === undefined || clusterId === null) return [];
  const mismatches = mismatchFindings(consistency).map(({ summary }) => `${summary}: run eraft doctor`);
  return [`consistency: ${formatLastCheck(consistency)}`, ...mismatches];
}

export function formatStatus(status: ClusterStatus): string {
  const rows = [status.shards === undefined ? COLUMNS : [...COLUMNS, ...SHARD_COLUMNS]];
  for (const node of [...status.nodes].sort((a, b) => a.id - b.id)) rows.push(nodeRow(node, status));
  const leader = status.leader === null ? 'no leader' : `leader ${status.leader}`;
  const { clusterId, featureLevel = '-' } = status;
  const cluster = clusterId === null ? 'cluster not yet formed' : `cluster ${clusterId}`;
  const level = clusterId === null ? '' : `, feature level ${featureLevel}`;
  const lines = [
    `${cluster}, ${leader}${level}`,
    ...formatTable(rows),
    ...statusWarnings(status),
    ...describeHttpBackends(status.nodes).map((description) => `web server: ${description}`),
    ...consistencyLines(status),
    ...(status.costBudgets && !isDeepStrictEqual(status.costBudgets, DEFAULT_COST_BUDGETS)
      ? [formatCostBudgets(status.costBudgets)]
      : []),
    ...(status.readLeaseMs ? [formatReadLease(status.readLeaseMs)] : []),
    ...backupLines(status.backup),
    ...shardLines(status),
    ...(status.shards && status.splitLimits ? [formatSplitLimits(status.splitLimits)] : []),
  ];
  return `${lines.join('\n')}\n`;
}

/**
 * Fetches the status from all endpoints and merges the responses. It uses HTTP because a cluster that has not formed
 * yet accepts no client connections.
 */
async function fetchStatusOverHttp(flags: ClientFlags, io: Io): Promise<ClusterStatus | undefined> {
  const { timeoutMs, tls, token } = resolveConnection(flags, io);
  const options = { timeoutMs: Math.min(timeoutMs, HTTP_TIMEOUT_MS_MAX), tls, token };
  const probes = await Promise.all(resolveEndpoints(flags, io).map((endpoint) => probe(endpoint, options)));
  // If no endpoint responds, the fallback to a client connection reports the error.
  const statuses = probes.flatMap(({ status }) => status ?? []);
  const clusters = new Set(statuses.map(({ clusterId }) => clusterId).filter((cluster) => cluster !== null));
  if (clusters.size > 1)
    await write(io.stderr, `eraft: these endpoints belong to ${clusters.size} clusters: ${[...clusters].join(', ')}\n`);
  return mergeStatuses(statuses);
}

/** Says which part of the cluster cannot serve requests. Returns undefined if every group has a quorum and a leader. */
export function describeOutage(status: ClusterStatus): string | undefined {
  if (status.clusterId === null) return 'the cluster has not formed yet';
  const { metaGroup, shards } = assessGroups(status);
  const ids = shards.filter((shard) => shard !== metaGroup && shard.leader === null).map(({ id }) => id);
  if (ids.length > 0) return `no quorum or no leader in ${formatIdList('shard', ids)}`;
  if (status.hasUnknownShards) return 'some keys are in shards that no reachable node knows';
  return metaGroup.leader === null ? 'the cluster has no quorum or no leader' : undefined;
}

async function status(flags: ClientFlags, io: Io): Promise<ExitCode> {
  const clusterStatus =
    (await fetchStatusOverHttp(flags, io)) ?? (await withClient(flags, io, (client) => client.status()));
  const text = flags.json === true ? `${JSON.stringify(clusterStatus, null, 2)}\n` : formatStatus(clusterStatus);
  await writeHighlighted(io, flags, text, HIGHLIGHTS);
  const outage = describeOutage(clusterStatus);
  if (outage === undefined) return EXIT.ok;
  writeError(io, `eraft: ${outage}; eraft doctor explains why\n`);
  return EXIT.failure;
}

export function addStatusCommand(program: CliCommand): void {
  const summary = 'show the role and replication progress of every node; exits with 1 if a shard has no leader';
  addClientCommand(program, 'status', summary).run(status);
}
