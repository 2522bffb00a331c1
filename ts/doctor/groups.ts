// The doctor's checks that every Raft group has a quorum and a leader, and that every node participates in replication.
// The check of the nodes also reports removals in progress, too few voters, and nodes that lack access control.
import { formatCount, formatIdList } from '../base/format.js';
import type { NodeRole, NodeStatus } from '../proto/status.js';
import { type Check, type CheckInput, type Finding, idsOf } from './finding.js';
import { assessGroups, type GroupHealth, isParticipating } from './group-health.js';
import { checkRedundancy } from './redundancy.js';
import { blockedMoveFinding, noIntactReplicaFinding, nonVotingFinding } from './replica-faults.js';

/** The lag above which a replica is reported. Under load, a healthy replica lags by a few dozen entries. */
export const LAG_ENTRIES_MAX = 1_000;
/** A smaller lag, or a replica that does not hear from its leader, is reported after this time. */
const BEHIND_MS_MAX = 10_000;
/** The number of recent elections that is tolerated. A rolling restart of five nodes can cause this many. */
const ELECTIONS_MAX = 5;
/** The findings about single shards are limited to this many of each kind, because they usually share their cause. */
const SHARD_FINDINGS_MAX = 5;

const KEEP_DIRECTORY_ADVICE = 'Keep its data directory while any shard lacks a quorum.';

export const checkGroups: Check = function* ({ status, reachableNodes, nodesWithVitals }) {
  if (reachableNodes.length === 0) return undefined;
  if (status.clusterId === null) {
    const unreachableIds = idsOf(status.nodes.filter(({ reachable }) => !reachable));
    yield {
      code: 'not-formed',
      severity: 'critical',
      summary: 'the cluster has not formed yet',
      explanation:
        'a new cluster forms only after all of its initial nodes have connected to each other. Until then, it serves no reads or writes.',
      remedy: `${unreachableIds.length > 0 ? `Start ${formatIdList('node', unreachableIds)}. ` : ''}Check that all nodes have the same \`--peers\`.`,
    };
    return 'not formed';
  }
  const { metaGroup, shards } = assessGroups(status);
  const nonMetaShards = shards.filter((shard) => shard !== metaGroup);
  if (metaGroup.state === 'down') yield noQuorumFinding(metaGroup, nonMetaShards.length > 0);
  else if (metaGroup.state === 'leaderless')
    yield nonVotingFinding(metaGroup, status.nodes) ?? noLeaderFinding('the cluster');
  yield* checkShards(nonMetaShards, status.nodes);
  const withoutData = [metaGroup, ...nonMetaShards].flatMap(
    (group) => noIntactReplicaFinding(group, status.nodes) ?? [],
  );
  yield* withoutData.slice(0, SHARD_FINDINGS_MAX);
  if (status.hasUnknownShards) yield* checkUnknownShards(status.nodes);
  yield* checkRedundancy(status.nodes, metaGroup, nonMetaShards);
  // Use the minimum, because a node that was down also counts all the elections that it missed.
  const elections = Math.min(...nodesWithVitals.map(({ vitals }) => vitals.elections));
  if (nodesWithVitals.length > 0 && elections > ELECTIONS_MAX) {
    yield {
      code: 'elections',
      severity: 'warning',
      summary: `there were ${elections} elections in the last few minutes`,
      explanation:
        'requests stall during each election. The usual cause is a machine, disk or network that pauses for longer than the election timeout.',
      remedy: 'Look for overloaded machines and slow disks, or raise `--election-timeout-ms`.',
    };
  }
  // The status truncates its list of shards if there are very many.
  const unlistedCount = (status.shardCount ?? 1) - shards.length;
  const withLeaderCount = shards.filter(({ leader }) => leader !== null).length;
  return `${withLeaderCount} of ${formatCount(shards.length, 'shard')} available${unlistedCount > 0 ? `; ${unlistedCount} more not checked` : ''}`;
};

function restoreNodesRemedy(missing: readonly number[]): string {
  const dataLossAdvice =
    'Only if those nodes are permanently lost, or have stopped with ERAFT_LOG_LOST, restore a backup, or recover from the surviving nodes (docs/how-to/operate/quorum-loss.md). Keep their data directories, which may have the last copy of a shard.';
  return `Start eraft on ${formatIdList('node', missing)}. If it is already running, run \`eraft doctor\` there to check for a network partition. ${dataLossAdvice}`;
}

function noQuorumFinding({ nodes: voters, missing }: GroupHealth, isSharded: boolean): Finding {
  const effect = isSharded
    ? 'membership and shards cannot be changed. Shards that still have their own quorum keep serving.'
    : 'writes fail, and only stale reads are served.';
  return {
    code: 'no-quorum',
    severity: 'critical',
    summary: `no quorum: ${missing.length} of ${formatCount(voters.length, 'voting node')} missing`,
    explanation: `until ${Math.floor(voters.length / 2) + 1} of the ${voters.length} voting nodes can reach each other, ${effect}`,
    remedy: restoreNodesRemedy(missing),
  };
}

function noLeaderFinding(subject: string): Finding {
  return {
    code: 'no-leader',
    severity: 'critical',
    summary: `no leader for ${subject}`,
    explanation: 'a quorum of nodes responds, but no leader has been elected. Requests are waiting.',
    remedy:
      'An election takes a second or two. If this persists, start any nodes that are down. Then check that the nodes can reach each other and that their disks work.',
  };
}

function* checkUnknownShards(nodes: readonly NodeStatus[]): Generator<Finding> {
  const missing = idsOf(nodes.filter((node) => !isParticipating(node)));
  if (missing.length === 0) return;
  yield {
    code: 'shards-down',
    severity: 'critical',
    summary: 'some keys are in shards of which no reachable node has a replica',
    explanation: 'requests for those keys fail. The list of shards is incomplete until one of their nodes returns.',
    remedy: restoreNodesRemedy(missing),
  };
}

function* checkShards(shards: readonly GroupHealth[], nodes: readonly NodeStatus[]): Generator<Finding> {
  const down = shards.filter(({ state }) => state === 'down');
  if (down.length > 0) {
    yield {
      code: 'shards-down',
      severity: 'critical',
      summary: `${formatIdList('shard', idsOf(down))} ${down.length === 1 ? 'is' : 'are'} unavailable`,
      explanation:
        'a shard needs a majority of its nodes. Without it, writes to its keys fail, and at most stale reads are served.',
      remedy: restoreNodesRemedy([...new Set(down.flatMap(({ missing }) => missing))].sort((a, b) => a - b)),
    };
  }
  const leaderless = shards.filter(({ state }) => state === 'leaderless');
  const causes = leaderless.map((shard) => nonVotingFinding(shard, nodes));
  yield* causes.flatMap((finding) => finding ?? []).slice(0, SHARD_FINDINGS_MAX);
  const electing = leaderless.filter((_, i) => causes[i] === undefined);
  if (electing.length > 0) yield noLeaderFinding(formatIdList('shard', idsOf(electing)));
  const moving = shards.filter(({ learners }) => learners.length > 0);
  if (moving.length > 0) {
    yield blockedMoveFinding(shards, nodes) ?? {
      code: 'shards-moving',
      severity: 'note',
      summary: `${formatIdList('shard', idsOf(moving))} ${moving.length === 1 ? 'is' : 'are'} moving`,
      explanation: 'the target nodes are receiving a copy of the data. A shard stays available while it moves.',
      remedy:
        'No action is needed. If a move does not finish, check that the target nodes (see `eraft shard list`) are running, and have free disk space and an intact store.',
    };
  }
}

export const checkNodes: Check = function* (input) {
  const { status, reachableNodes } = input;
  if (reachableNodes.length === 0) return undefined;
  const { metaGroup, shards } = assessGroups(status);
  const allGroups = [...new Set([metaGroup, ...shards])];
  yield* reachableNodes.flatMap((node) => unreadableSnapshotFinding(node) ?? []);
  for (const node of status.nodes) {
    if (!node.reachable) yield unreachableNodeFinding(node, input, metaGroup);
    else if (isUnhealthy(node, status.clusterId !== null)) yield unhealthyNodeFinding(node);
    else yield* checkReplicationLag(node, allGroups);
  }
  for (const { node, progress = 'it waits for a leader', isPaused } of status.decommissioning ?? []) {
    yield {
      code: 'node-decommissioning',
      severity: isPaused ? 'warning' : 'note',
      summary: `the removal of node ${node} is ${isPaused ? 'paused' : 'in progress'}`,
      explanation: `${progress}.`,
      remedy: `Keep its data until it is removed. To keep the node, run \`eraft node cancel-removal ${node}\`.`,
    };
  }
  const nodesWithoutAuth = reachableNodes.filter(({ auth, address }) => auth !== true && address !== undefined);
  if (nodesWithoutAuth.length > 0 && reachableNodes.some(({ auth }) => auth)) {
    yield {
      code: 'auth-partial',
      severity: 'critical',
      summary: `access control is disabled on ${formatIdList('node', idsOf(nodesWithoutAuth))}`,
      explanation:
        'access control is only partly enabled, and a single node without it gives anyone full access to the cluster.',
      remedy: 'Restart eraft there with `--auth`. Then check `eraft user list` for unexpected users.',
    };
  }
  if (metaGroup.nodes.length < 3) {
    yield {
      code: 'few-voters',
      severity: 'note',
      summary: `the cluster has only ${formatCount(metaGroup.nodes.length, 'voting node')}`,
      explanation: 'a cluster needs three voting nodes to survive the failure of a machine.',
      remedy:
        'If you need fault tolerance, add nodes with `eraft serve --join`. Otherwise run `eraft backup` regularly.',
    };
  }
  return `${reachableNodes.filter(isParticipating).length} of ${status.nodes.length} active`;
};

function unreachableNodeFinding({ id }: NodeStatus, { reachableNodes }: CheckInput, metaGroup: GroupHealth): Finding {
  const allReports = reachableNodes.flatMap(({ peers = [] }) => peers);
  const peerReports = allReports.filter((peer) => peer.id === id);
  const address = peerReports.find((peer) => peer.address !== undefined)?.address;
  // A node with another id that has taken over the address was probably started as the replacement.
  const successor = address && allReports.find((peer) => peer.id !== id && peer.connected && peer.address === address);
  // A replacement needs a quorum.
  if (successor && metaGroup.state !== 'down') {
    return {
      code: 'node-unreachable',
      severity: 'warning',
      summary: `node ${id} is unreachable`,
      explanation: `node ${successor.id} now runs at its address, ${address}.`,
      remedy: `If node ${id} is permanently lost, or has stopped with ERAFT_LOG_LOST, run \`eraft node replace ${id} ${successor.id}\`. Otherwise start it at another address. ${KEEP_DIRECTORY_ADVICE}`,
    };
  }
  const rejectionReason = peerReports.find((peer) => peer.refused !== undefined)?.refused;
  if (rejectionReason !== undefined) {
    return {
      code: 'node-rejected',
      severity: 'warning',
      summary: `connections between node ${id} and the other nodes are rejected`,
      explanation: `${rejectionReason}.`,
      remedy: `Read the log of node ${id}. Correct its data directory, version or certificate, and restart it.`,
    };
  }
  const reason =
    peerReports.find((peer) => peer.unreachable !== undefined)?.unreachable ?? 'no response within one second';
  const quorumAtRisk =
    metaGroup.state === 'degraded' &&
    metaGroup.missing.includes(id) &&
    2 * (metaGroup.missing.length + 1) >= metaGroup.nodes.length;
  const certificateHint = reachableNodes.some(({ tls }) => tls)
    ? ' and a certificate for the next id (`eraft cert node`)'
    : '';
  const replaceAdvice = ` If it is permanently lost, or has stopped with ERAFT_LOG_LOST, start a new node with \`--join\`${certificateHint}, then run \`eraft node replace ${id} NEW\`.`;
  return {
    code: 'node-unreachable',
    severity: 'warning',
    summary: `node ${id} is unreachable`,
    explanation: `${reason}.${quorumAtRisk ? ' If one more voting node fails, the cluster loses its quorum.' : ''}`,
    remedy: `Start the node. If it is running, check its address and the firewall.${metaGroup.state === 'down' ? '' : replaceAdvice} ${KEEP_DIRECTORY_ADVICE}`,
  };
}

const REMEDY_BY_ROLE: Partial<Record<NodeRole, string>> = {
  failed: `Read the log of the node and check its disk, then restart it. If it has stopped with ERAFT_LOG_LOST, replace it. ${KEEP_DIRECTORY_ADVICE}`,
  identityMismatch:
    'Put the original data directory back, never a copy. If it is lost, start a node with a new id and `--join`, and run `eraft node replace`.',
  removed: 'Stop the node. Delete its data directory only if all shards are available.',
  uninitialized:
    'Start the other nodes, and check `--peers`. If this node has lost its data, start it with an empty directory and `--join`.',
};

/**
 * A `problem` that only reports the progress of an incoming snapshot (`receiving`) does not count. Being uninitialized
 * is normal until the cluster has formed.
 */
function isUnhealthy(node: NodeStatus, isFormed: boolean): boolean {
  if (node.problem !== undefined && node.vitals?.receiving !== true) return true;
  return node.role === 'uninitialized' ? isFormed : !isParticipating(node);
}

function unhealthyNodeFinding(node: NodeStatus): Finding {
  const { id, role, problem = `its role is "${role}"` } = node;
  return {
    code: 'node-unhealthy',
    severity: 'warning',
    summary: `node ${id} ${isParticipating(node) ? 'reports a problem' : 'is not participating in the cluster'}`,
    explanation: `${problem}.`,
    remedy: REMEDY_BY_ROLE[role] ?? 'Keep all other nodes running, and read the log of this one.',
  };
}

function* checkReplicationLag(node: NodeStatus, allGroups: readonly GroupHealth[]): Generator<Finding> {
  const { id, problem, replicationFault: fault } = node;
  const lags = allGroups
    .flatMap(({ nodes: voters, lags }) => (voters.includes(id) ? lags : [])) // learners are expected to lag
    .filter(({ node, entries, snapshot }) => node === id && (snapshot || entries > LAG_ENTRIES_MAX));
  const behindIds = fault?.kind === 'behind' && fault.durationMs > BEHIND_MS_MAX ? fault.groups : [];
  const behind = allGroups.filter((group) => group.leader !== null && behindIds.includes(group.id));
  if (lags.length === 0 && behind.length === 0) return;
  const entries = lags.reduce((sum, lag) => sum + lag.entries, 0);
  yield {
    code: 'node-behind',
    severity: 'warning',
    summary:
      lags.length > 0
        ? `node ${id} is ${formatCount(entries, 'entry', 'entries')} behind`
        : `node ${id} is behind in ${formatIdList('shard', idsOf(behind))}`,
    explanation: `${problem ?? 'it was unreachable for a while, or its disk or network cannot keep up with the write load'}.`,
    remedy:
      'Do not stop another node until this one has caught up. If the lag does not shrink, check its disk, or raise `--catch-up-bytes-per-second-max`. If its log does not advance at all, it may have lost entries: replace it.',
  };
}

function unreadableSnapshotFinding({ id, snapshotReadErrors: errors = [] }: NodeStatus): Finding | undefined {
  const [first] = errors;
  if (first === undefined) return undefined;
  const shards = errors.map(({ shard }) => shard);
  const receivers = [...new Set(errors.map(({ receiver }) => receiver))].sort((a, b) => a - b);
  const leadCommand = first.shard === 1 ? 'eraft node lead NODE' : `eraft shard lead ${first.shard} NODE`;
  return {
    code: 'snapshot-unreadable',
    severity: 'warning',
    summary: `node ${id} cannot read a snapshot of ${formatIdList('shard', shards)}`,
    explanation: `${formatIdList('node', receivers)} cannot catch up until a transfer succeeds. The last error in shard ${first.shard} was: ${first.message}.`,
    remedy: `Fix the cause on node ${id}, which keeps trying. If it leads the shard, you can choose another leader with \`${leadCommand}\`.`,
  };
}
