import type { ClusterView } from '../../multiraft/cluster-view.js';
import { META_GROUP } from '../../proto/frame.js';
import type { KvStateMachine } from '../../storage/index.js';
import type { MetricsSnapshot } from './metrics.js';

type LocalShardCounts = Pick<MetricsSnapshot, 'shardReplicas' | 'shardsLed' | 'shardsBehind'>;

/** The number of committed but unapplied entries that a replica may have without counting as behind. */
const APPLY_LAG_MAX = 100;

/**
 * Counts the shards that this node holds, leads, and is behind in. The meta group counts as a held shard only until the
 * first split.
 */
export function countLocalShards(cluster: ClusterView, stateMachine: KvStateMachine): LocalShardCounts {
  if (cluster.isStopped) return { shardReplicas: 0, shardsLed: 0, shardsBehind: 0 };
  const held = cluster.replicas.filter(
    ({ groupId, appliedIndex }) =>
      // A replica that has applied nothing has not yet received its shard's data.
      appliedIndex > 0 && (groupId !== META_GROUP || stateMachine.keyRange(groupId)?.system === false),
  );
  const behind = cluster.replicas.filter((replica) => {
    return (
      replica.leader === 0 ||
      replica.isInstallingSnapshot ||
      replica.status().leaderCommit - replica.appliedIndex > APPLY_LAG_MAX ||
      (replica.groupId !== META_GROUP && replica.appliedIndex === 0)
    );
  });
  return {
    shardReplicas: held.length,
    shardsLed: held.filter((replica) => replica.role === 'leader').length,
    shardsBehind: behind.length,
  };
}
