// Derives the health of each Raft group from the cluster status.
import type { ClusterStatus, ReplicaStatus, ShardStatus } from '../proto/status.js';
import type { Lag } from '../proto/vitals.js';
import { idsOf } from './finding.js';

export interface Standing extends ShardStatus {
  /** The group's voters that are unreachable or not participating. */
  readonly missing: readonly number[];
  /** `down`: no quorum. `leaderless`: a quorum but no leader. `exposed`: serving, but some voters are missing. */
  readonly state: 'down' | 'leaderless' | 'exposed' | 'well';
  readonly lags: readonly Lag[];
}

export function takesPart({ role }: ReplicaStatus): boolean {
  return ['leader', 'follower', 'candidate', 'preCandidate'].includes(role);
}

/**
 * Returns the health of the meta group and of the groups that store keys. Until the first split the meta group stores
 * all keys, and is the only element of `shards`.
 */
export function standingsOf(status: ClusterStatus): { first: Standing; shards: readonly Standing[] } {
  const { replicas, learners = [] } = status;
  const active = new Set(idsOf(replicas.filter(takesPart)));
  const lags = replicas.flatMap(({ vitals }) => vitals?.lags ?? []).filter(({ node }) => active.has(node));
  const standing = (shard: ShardStatus): Standing => {
    const missing = shard.nodes.filter((node) => !active.has(node));
    const isDown = 2 * missing.length >= shard.nodes.length;
    // The reported leader may be stale: it is still listed for a while after it has failed.
    const leader = isDown || !active.has(shard.leader ?? 0) ? null : shard.leader;
    const served = missing.length > 0 ? 'exposed' : 'well';
    const unserved = isDown ? 'down' : 'leaderless';
    const state = leader === null ? unserved : served;
    return { ...shard, leader, missing, state, lags: lags.filter((lag) => lag.shard === shard.id) };
  };
  const nodes = idsOf(replicas).filter((id) => !learners.includes(id));
  const bytes = Math.max(0, ...replicas.map(({ storeBytes = 0 }) => storeBytes));
  const leader = status.leader ?? replicas.find(({ role }) => role === 'leader')?.id ?? null;
  const first = standing({ id: 1, start: '', end: null, nodes, learners, leader, bytes });
  return { first, shards: status.shards?.map(standing) ?? [first] };
}
