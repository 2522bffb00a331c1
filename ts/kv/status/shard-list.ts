import { toJsonBytes } from '../../base/bytes.js';
import { MiB } from '../../base/limits.js';
import type { ShardMapView } from '../../placement/shard-map-cache.js';
import type { ShardStatus } from '../../proto/status.js';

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
