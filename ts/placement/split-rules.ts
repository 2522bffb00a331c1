// The conditions under which the placement controller rejects a split. A shard's leader requests an automatic split
// when the shard exceeds a limit on its size or its load.
import type { ShardDescriptor } from '../proto/control-messages.js';
import { type AutoSplitRequest, DEFAULT_REPLICATION_FACTOR } from '../proto/placement.js';
import { SPLIT_LIMIT_MAX, type SplitLimits } from '../proto/splitting.js';
import type { PlacementOverrides } from './overrides.js';
import type { PlanNode } from './plan-input.js';

/**
 * The maximum number of load-based splits per healthy node. Load is temporary but splits are permanent, and this many
 * shards per node are enough to spread any load.
 */
const LOAD_SPLITS_PER_NODE_MAX = 4;

/** A shard whose split would not spread the data may grow to this multiple of the size limit. */
const SIZE_LIMIT_FACTOR_MAX = 8;

/**
 * Returns the size above which a shard with `replicaCount` replicas splits in a cluster of `nodeCount` usable nodes, or
 * null if it never does.
 *
 * A split is permanent, and makes requests that span both halves more expensive. So the shards of a single node never
 * split. If every node would hold both halves, the result is 8 × `size`, which only keeps a shard quick to move.
 * Otherwise it is the largest of 8, 4, 2 and 1 × `size` that is at most half of an average node's data, or else `size`.
 */
export function sizeSplitLimit(
  size: number | null,
  replicaCount: number,
  shards: readonly Pick<ShardDescriptor, 'bytes'>[],
  nodeCount: number,
): number | null {
  if (size === null || nodeCount <= 1) return null;
  const totalBytes = shards.reduce((sum, { bytes }) => sum + bytes, 0);
  const halfShare = nodeCount > replicaCount ? (totalBytes * replicaCount) / nodeCount / 2 : Number.POSITIVE_INFINITY;
  let factor = SIZE_LIMIT_FACTOR_MAX;
  while (factor > 1 && (factor * size > halfShare || factor * size > SPLIT_LIMIT_MAX)) factor /= 2;
  return factor * size;
}

export interface SplitContext {
  readonly shards: readonly ShardDescriptor[];
  readonly nodes: readonly PlanNode[];
  /** The members of the meta group. */
  readonly members: { readonly voters: readonly number[]; readonly learners: readonly number[] };
  readonly replicationFactor: number;
  readonly limits: SplitLimits;
  readonly overrides: PlacementOverrides;
}

/**
 * Returns the reason why the shard must not be split automatically, or undefined if it may be. The request names the
 * kind of limit that was exceeded (`by`, 'size' or 'load'), that limit's value, and the shard's range at the time.
 */
export function checkAutoSplit(
  { by, limit, start, end }: AutoSplitRequest,
  shard: ShardDescriptor,
  context: SplitContext,
): string | undefined {
  const healthyNodeCount = context.nodes.filter(
    ({ remainsInCluster, isHealthy }) => remainsInCluster && isHealthy,
  ).length;
  if (by === 'load' && limit !== context.limits.load) return 'the split limit has changed since the request';
  // The shard's leader knows neither the replication factor nor the health of the nodes, so its limit may be too low.
  const replicaCount = Math.max(shard.nodes.length, context.replicationFactor);
  const sizeLimit = sizeSplitLimit(context.limits.size, replicaCount, context.shards, healthyNodeCount);
  if (by === 'size' && (sizeLimit === null || Math.max(limit, shard.bytes) < sizeLimit))
    return 'a split at this size would not spread the data over the healthy nodes';
  if (shard.start !== base64ToLatin1Key(start) || shard.end !== base64ToLatin1Key(end))
    return 'the shard has been split since the request';
  const { pinnedNodes, preferredLeaders } = context.overrides;
  if (pinnedNodes.get(shard.group) !== undefined || preferredLeaders.get(shard.group) !== undefined)
    return 'the shard has a placement override that a new shard would not inherit. Release the shard, or split it manually';
  // The first split gives each shard the default number of replicas, so with fewer voters it would also use learners.
  const { voters, learners } = context.members;
  if (context.shards.length === 1 && voters.length < DEFAULT_REPLICATION_FACTOR && learners.length > 0)
    return 'the new shards would depend on a node that is only a learner. Use three voting nodes, or split the shard manually';
  if (by === 'size') return undefined;
  if (healthyNodeCount <= context.replicationFactor)
    return 'every node would still have a replica of both halves. Add nodes';
  const loadSplitCount = context.shards.filter(({ origin }) => origin?.by === 'load').length;
  return loadSplitCount < LOAD_SPLITS_PER_NODE_MAX * healthyNodeCount
    ? undefined
    : `load-based splits have already created ${loadSplitCount} shards (limit ${LOAD_SPLITS_PER_NODE_MAX} per healthy node). Add nodes, or split the shard manually`;
}

/** Returns an error message if one of the shard's nodes is at its shard limit, and undefined otherwise. */
export function checkShardLimit(
  { nodes }: ShardDescriptor,
  shards: readonly ShardDescriptor[],
  shardsPerNodeMax: number,
): string | undefined {
  if (shards.length < shardsPerNodeMax) return undefined;
  const fullNode = nodes.find(
    (node) => shards.filter((other) => other.nodes.includes(node)).length >= shardsPerNodeMax,
  );
  return fullNode === undefined
    ? undefined
    : `node ${fullNode} has reached its limit of ${shardsPerNodeMax} shards. Add nodes first`;
}

/** Decodes a key into the form that the shard map uses: a string with one code unit per byte. */
export function base64ToLatin1Key(base64: string): string {
  return Buffer.from(base64, 'base64').toString('latin1');
}
