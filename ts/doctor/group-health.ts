// Derives the health of each Raft group from the cluster status.
import type { ClusterStatus, NodeStatus, ShardStatus } from '../proto/status.js';
import type { FollowerLag } from '../proto/vitals.js';
import { idsOf } from './finding.js';

export interface GroupHealth extends ShardStatus {
  /** The group's voters that are unreachable or not participating. */
  readonly missing: readonly number[];
  /** `down`: no quorum. `leaderless`: a quorum but no leader. `degraded`: serving, but some voters are missing. */
  readonly state: 'down' | 'leaderless' | 'degraded' | 'healthy';
  /** How far the group's followers are behind, as reported by its leader. */
  readonly lags: readonly FollowerLag[];
}

/**
 * Returns whether the node takes part in Raft, as opposed to being unreachable, failed, removed or not yet initialized.
 */
export function isParticipating({ role }: NodeStatus): boolean {
  return ['leader', 'follower', 'candidate', 'preCandidate'].includes(role);
}

/**
 * Returns the health of the meta group and of the groups that store keys. Until the first split the meta group stores
 * all keys, and is the only element of `shards`.
 */
export function assessGroups(status: ClusterStatus): { metaGroup: GroupHealth; shards: readonly GroupHealth[] } {
  const { nodes, learners = [] } = status;
  const participatingIds = new Set(idsOf(nodes.filter(isParticipating)));
  const lags = nodes.flatMap(({ vitals }) => vitals?.lags ?? []).filter(({ node }) => participatingIds.has(node));
  const assess = (shard: ShardStatus): GroupHealth => {
    const missing = shard.nodes.filter((node) => !participatingIds.has(node));
    const isDown = 2 * missing.length >= shard.nodes.length;
    // The reported leader may be stale: it is still listed for a while after it has failed.
    const leader = isDown || !participatingIds.has(shard.leader ?? 0) ? null : shard.leader;
    const stateWithLeader = missing.length > 0 ? 'degraded' : 'healthy';
    const stateWithoutLeader = isDown ? 'down' : 'leaderless';
    const state = leader === null ? stateWithoutLeader : stateWithLeader;
    return { ...shard, leader, missing, state, lags: lags.filter((lag) => lag.shard === shard.id) };
  };
  const voters = idsOf(nodes).filter((id) => !learners.includes(id));
  // The status has no size for the meta group. Until the first split, the largest store is a good estimate.
  const bytes = Math.max(0, ...nodes.map(({ storeBytes = 0 }) => storeBytes));
  const leader = status.leader ?? nodes.find(({ role }) => role === 'leader')?.id ?? null;
  // The id is `META_GROUP`, whose module the web console does not bundle.
  const metaGroup = assess({ id: 1, start: '', end: null, nodes: voters, learners, leader, bytes });
  return { metaGroup, shards: status.shards?.map(assess) ?? [metaGroup] };
}
