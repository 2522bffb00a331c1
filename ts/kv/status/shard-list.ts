import { toJsonBytes } from '../../base/bytes.js';
import { MiB } from '../../base/limits.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import type { ShardMapView } from '../../placement/shard-map-cache.js';
import { META_GROUP } from '../../proto/frame.js';
import type { ShardStatus } from '../../proto/status.js';
import type { KvStateMachine } from '../../storage/index.js';
import type { MetricsSnapshot } from './metrics.js';

/** Limits the shard list, so that the node's status response fits in one message. */
const LIST_BYTES_MAX = 2 * MiB;
/**
 * Estimates the size of one listed shard: about 200 bytes of small fields, and its start and end keys. Both keys are
 * taken to be as long as `start`, at up to six bytes of JSON per key byte.
 */
const estimateJsonBytes = (start: Uint8Array): number => 200 + 2 * 6 * start.length;

/** Returns the shards in this node's shard map, and their total number. A very long list is truncated. */
export function listShards(shardMap: ShardMapView): {
  readonly shards: readonly ShardStatus[];
  readonly shardCount: number;
} {
  const { shards } = shardMap.map;
  const listed: ShardStatus[] = [];
  let bytes = 0;
  for (const [i, { start, group }] of shards.entries()) {
    const descriptor = shardMap.find(group);
    bytes += estimateJsonBytes(start);
    if (bytes > LIST_BYTES_MAX) break;
    if (descriptor === undefined) continue;
    const { nodes, learners, leader, bytes: shardBytes, origin = null } = descriptor;
    const end = shards[i + 1]?.start;
    listed.push({
      id: group,
      start: toJsonBytes(start),
      end: end === undefined ? null : toJsonBytes(end),
      nodes: [...nodes].sort((a, b) => a - b),
      learners,
      leader: leader ?? null,
      bytes: shardBytes,
      origin,
    });
  }
  return { shards: listed, shardCount: shards.length };
}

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
