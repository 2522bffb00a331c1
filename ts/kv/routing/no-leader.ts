import { isOutOfDescriptors } from '../../base/process-limits.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import type { ReplicaView } from '../../multiraft/replica-handle.js';
import { META_GROUP } from '../../proto/frame.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { Network } from '../../transport/network.js';

/**
 * Explains why this node knows no leader for a group, or that it leads the group with a quarantined replica, for use in
 * timeout errors. Returns undefined if neither is the case.
 */
export function explainNoLeader(cluster: ClusterView, network: Network, replica: ReplicaView): string | undefined {
  const { nodeId } = cluster;
  const { groupId: group, leader, latestConf: conf, isQuarantined } = replica;
  if (isQuarantined && replica.role === 'leader')
    return `shard ${group} is led by node ${nodeId}, whose data is damaged or has diverged, and no other replica can take over yet. Start the unreachable nodes`;
  if (leader !== 0) return undefined;
  if (cluster.problem !== undefined) return `this node has no leader: ${cluster.problem}`;
  const isReachable = (id: ReplicaId): boolean => nodeOf(id) === nodeId || network.connected(nodeOf(id));
  const unreachable = conf.allVoters.filter((id) => !isReachable(id)).map(nodeOf);
  const unreachableList = unreachable.map((id) => describeUnreachableNode(id, cluster)).join(' and ');
  // Treat each reachable voter as a granted vote, to test whether they form a quorum.
  if (conf.voteResult(isReachable) !== 'won') {
    const { length } = conf.voters;
    const quorum = Math.floor(length / 2) + 1;
    const isMetaGroup = group === META_GROUP;
    const problem = isMetaGroup ? 'there is no leader' : `shard ${group} has no leader`;
    const recoveryCommand =
      cluster.shardMap.find(group)?.system === true
        ? 'run eraft backup while the shards are still available, then eraft restore'
        : 'run eraft recover';
    const advice = isMetaGroup
      ? `Start the unreachable nodes. Only if a majority is permanently lost, ${recoveryCommand}`
      : 'Start the unreachable nodes. Shards that still have a quorum are not affected';
    return `${problem}: a quorum needs ${quorum} of ${length} nodes, but this node cannot reach ${unreachableList}. ${advice}`;
  }
  if (cluster.membership.state === 'uninitialized' && unreachable.length > 0) {
    return `there is no leader yet: a new cluster forms only when all its nodes are running, but this node cannot reach ${unreachableList}`;
  }
  // Storage that waits for a file descriptor looks like a stalled disk.
  if (unreachable.length === 0 && replica.status().health === 'stalled') {
    const cause = isOutOfDescriptors()
      ? 'its process has too many open files. Close some, or raise its ulimit -n'
      : 'its disk is not responding. Check the disk';
    return `there is no leader, and node ${nodeId} cannot become one because ${cause}`;
  }
  if (unreachable.length === 0) return 'there is no leader yet: an election is in progress';
  return `this node has no leader: an election is in progress, or the leader is unreachable. This node cannot reach ${unreachableList}`;
}

/** Like `explainNoLeader`, for a shard that has no local replica. Uses the shard map. */
export function explainNoRemoteLeader(cluster: ClusterView, network: Network, group: number): string | undefined {
  const { leader = 0, nodes = [] } = cluster.shardMap.find(group) ?? {};
  if (leader !== 0) return undefined;
  const unreachable = nodes.filter((id) => id !== cluster.nodeId && !network.connected(id));
  unreachable.sort((a, b) => a - b);
  if (unreachable.length === 0) return `this node does not know the leader of shard ${group}`;
  const unreachableList = unreachable.map((id) => describeUnreachableNode(id, cluster)).join(' and ');
  return `shard ${group} has no leader: this node cannot reach ${unreachableList}. Start the unreachable nodes. Shards that still have a quorum are not affected`;
}

function describeUnreachableNode(id: number, cluster: ClusterView): string {
  const { ms, wasConnected } = cluster.disconnectedFor(id);
  const duration = wasConnected
    ? `unreachable for ${Math.round(ms / 1_000)} s`
    : 'never reached since this node started';
  return `node ${id} (${cluster.peers.get(id)?.error?.reason ?? cluster.membership.addressOf(id) ?? 'no address'}; ${duration})`;
}
