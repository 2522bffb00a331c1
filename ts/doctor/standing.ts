// How each group stands, from the status of the cluster.
import type { ClusterStatus, ReplicaStatus, ShardStatus } from '../proto/status.js';
import type { Lag } from '../proto/vitals.js';
import { idsOf } from './finding.js';

export interface Standing extends ShardStatus {
  /** Those of its voters that take no part. */
  readonly missing: readonly number[];
  /** `down`: without a majority. `exposed`: it serves with fewer copies than it should have. */
  readonly state: 'down' | 'leaderless' | 'exposed' | 'well';
  readonly lags: readonly Lag[];
}

export function takesPart({ role }: ReplicaStatus): boolean {
  return ['leader', 'follower', 'candidate', 'preCandidate'].includes(role);
}

/** The first group knows the members. It has all keys, too, until the store is split: then `shards` are other groups. */
export function standingsOf(status: ClusterStatus): { first: Standing; shards: readonly Standing[] } {
  const { replicas, learners = [] } = status;
  const active = new Set(idsOf(replicas.filter(takesPart)));
  const lags = replicas.flatMap(({ vitals }) => vitals?.lags ?? []).filter(({ node }) => active.has(node));
  const standing = (shard: ShardStatus): Standing => {
    const missing = shard.nodes.filter((node) => !active.has(node));
    const isDown = 2 * missing.length >= shard.nodes.length;
    // The last news of a leader outlive it.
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
