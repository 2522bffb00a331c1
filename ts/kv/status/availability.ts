// Answers questions about the quorums of the whole cluster, including those of shards that have no replica on this
// node. It combines the shard map with what each node reports about itself (ts/multiraft/replication-monitor.ts).
import { formatIdList } from '../../base/format.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import type { ShardDescriptor } from '../../proto/control-messages.js';
import { META_GROUP } from '../../proto/frame.js';
import { confStateOf } from '../../proto/group-conf.js';
import type { ReplicationFault, StopSafety } from '../../proto/replication.js';
import type { NodeStatus } from '../../proto/status.js';
import type { MetricsSnapshot } from './metrics.js';

type Group = Pick<ShardDescriptor, 'group' | 'nodes' | 'learners' | 'leader' | 'verdict'>;

const UNREACHABLE: ReplicationFault = { kind: 'node', reason: 'is unreachable' };

const toleratedFailures = ({ nodes }: Group): number => Math.floor((nodes.length - 1) / 2);

/** Returns the meta group and the groups that hold client keys. Until the first split, they are the same. */
function groupsOf({ membership, metaReplica, shardMap }: ClusterView): { meta: Group; shards: readonly Group[] } {
  const { voters, outgoing } = confStateOf(membership.conf);
  const descriptor = shardMap.find(META_GROUP);
  const meta = {
    group: META_GROUP,
    nodes: voters,
    learners: outgoing.filter((node) => !voters.includes(node)),
    leader: metaReplica.leader || descriptor?.leader,
    verdict: membership.conf.verdict,
  };
  return { meta, shards: descriptor?.system === true || shardMap.groupCount > 1 ? shardMap.shards : [meta] };
}

/** Returns whether some keys belong to shards whose nodes have all been unreachable since this node started. */
export function hasUnknownShards({ shardMap }: ClusterView): boolean {
  return shardMap.groupCount > 0 && !shardMap.isComplete;
}

/** If a node's `fault` affects its replica of the group, returns a phrase such as "is unreachable". */
function faultIn({ group }: Group, fault: ReplicationFault | undefined): string | undefined {
  if (fault?.kind === 'node') return fault.reason;
  return fault?.groups.includes(group) ? 'has not caught up with a leader' : undefined;
}

/** Counts the shards that cannot commit writes, and those that lack a working replica. It sends no request. */
export function countImpairedShards(
  cluster: ClusterView,
): Pick<MetricsSnapshot, 'shardsUnavailable' | 'shardsUnderReplicated'> {
  const { links, nodeReports, nodeId, replicationFault, isStopped } = cluster;
  const faultOf = (node: number): ReplicationFault | undefined => {
    // The view of a stopped node is frozen, so it must not vouch for its peers.
    if (isStopped || !links.canReach(node)) return UNREACHABLE;
    return node === nodeId ? replicationFault : nodeReports.replicationFaultOf(node);
  };
  const { meta, shards } = groupsOf(cluster);
  // The number of shards that are missing from the shard map is not known, so they count as one.
  const unknown = Number(hasUnknownShards(cluster));
  const counts = { shardsUnavailable: unknown, shardsUnderReplicated: unknown };
  for (const shard of shards) {
    const { nodes, leader, verdict } = shard;
    const failures = nodes.filter((node) => faultIn(shard, faultOf(node)) !== undefined).length;
    if (leader === undefined || !links.canReach(leader) || failures > toleratedFailures(shard))
      counts.shardsUnavailable += 1;
    // A shard that tolerates no failure lacks replicas only if the cluster is large enough to tolerate one.
    const hasTooFewVoters = toleratedFailures(shard) === 0 && toleratedFailures(meta) > 0;
    if (failures > 0 || hasTooFewVoters || verdict?.diverged.length) counts.shardsUnderReplicated += 1;
  }
  return counts;
}

/** Decides whether node `id` may stop, from the current `statuses` of all nodes. In doubt, it may not. */
export function checkSafeToStop(cluster: ClusterView, statuses: readonly NodeStatus[], id: number): StopSafety {
  const refuse = (reason: string, waitFor: readonly number[] = []): StopSafety => ({
    id,
    safe: false,
    reason,
    waitFor,
  });
  const nodes = new Map(statuses.map((status) => [status.id, status]));
  if (!nodes.has(id)) return refuse(`the members of the cluster are ${formatIdList('node', [...nodes.keys()])}`);
  const { meta, shards } = groupsOf(cluster);
  const endangered: number[] = [];
  const causes = new Map<number, string>();
  for (const group of new Set([meta, ...shards])) {
    const obstacles = obstaclesToStop(group, nodes, id);
    if (obstacles === undefined) continue;
    endangered.push(group.group);
    for (const [node, cause] of obstacles) causes.set(node, cause);
  }
  if (endangered.length > 0) {
    const subject = endangered.includes(META_GROUP) ? 'the cluster' : formatIdList('shard', endangered);
    const details = [...causes].map(([node, cause]) => `node ${node} ${cause}`).join(', and ');
    const waitFor = [...causes.keys()].sort((a, b) => a - b);
    return refuse(`${subject} would have no quorum, because ${details || 'there are too few replicas'}`, waitFor);
  }
  if (hasUnknownShards(cluster) || cluster.isStopped || meta.leader === undefined)
    return refuse(`node ${cluster.nodeId}, which answered, does not know the current placement of all shards`);
  return { id, safe: true };
}

/** Returns undefined if the group can elect a leader and commit without node `id`, or else the causes by node. */
function obstaclesToStop(
  group: Group,
  nodes: ReadonlyMap<number, NodeStatus>,
  id: number,
): Map<number, string> | undefined {
  // The learners count as possible failures, because they include the outgoing voters of a joint configuration.
  const members = [...group.nodes, ...group.learners];
  if (!members.includes(id)) return undefined;
  const obstaclesFor = (leader: number): Map<number, string> => {
    const obstacles = new Map<number, string>();
    for (const node of members) {
      const cause = node === id ? undefined : whyNotFollowing(group, nodes.get(node), leader);
      if (cause !== undefined) obstacles.set(node, cause);
    }
    return obstacles;
  };
  const candidates = group.nodes.filter((node) => node !== id).map((node) => ({ node, obstacles: obstaclesFor(node) }));
  const able = candidates.filter(({ node, obstacles }) => !obstacles.has(node));
  // Stopping node `id` is one more failure.
  if (able.some(({ obstacles }) => obstacles.size + 1 <= toleratedFailures(group))) return undefined;
  return (able[0] ?? candidates[0])?.obstacles ?? new Map();
}

function whyNotFollowing(group: Group, status: NodeStatus | undefined, leader: number): string | undefined {
  if (!status?.reachable) return faultIn(group, UNREACHABLE);
  if (group.verdict?.diverged.includes(status.id)) return 'has diverged';
  const link = status.peers?.find(({ id }) => id === leader);
  const isConnected = status.id === leader || (link?.connected && !link.isSilent);
  return faultIn(group, status.replicationFault) ?? (isConnected ? undefined : `cannot reach node ${leader}`);
}
