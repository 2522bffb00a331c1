// Messages about shard splits and blocked transactions, shared by the CLI and the web console.
import { formatBytes, formatCount } from '../base/format.js';
import type { ShardOrigin, SplitLimits } from '../proto/splitting.js';
import type { ClusterStatus } from '../proto/status.js';

function formatOverLimit(dimension: keyof SplitLimits, limit: number): string {
  return `over ${dimension === 'size' ? formatBytes(limit) : `${formatCount(limit, 'operation')}/s`}`;
}

/**
 * Describes the split that created a shard: `from` is the id of the parent shard, and `by` the cause. Parent 1 is shown
 * as "the whole store", because that group held all keys until the first split.
 */
export function formatShardOrigin({ from, by, limit }: ShardOrigin): string {
  return `from ${from === 1 ? 'the whole store' : `shard ${from}`} ${by === 'manual' ? 'by an operator' : `by ${by} (${formatOverLimit(by, limit)})`}`;
}

export function formatSplitLimits({ size, load }: SplitLimits): string {
  const limits = [
    size !== null && formatOverLimit('size', size),
    load !== null && formatOverLimit('load', load),
  ].filter(Boolean);
  return limits.length === 0 ? 'automatic splitting is off' : `shards split when ${limits.join(' or ')}`;
}

/** Returns one line for each shard that exceeds a split limit but could not be split. */
export function unsplitShardWarnings({ nodes, shards }: ClusterStatus): string[] {
  return nodes
    .flatMap(({ blockedSplits = [] }) => blockedSplits)
    .map(
      ({ shard, by, limit, reason }) =>
        `${shards ? `shard ${shard}` : 'the store'} is ${formatOverLimit(by, limit)}, but has not been split: ${reason}`,
    );
}

/** Returns one line for each shard whose keys have been locked for a long time by a cross-shard transaction. */
export function blockedTransactionWarnings({ nodes }: ClusterStatus): string[] {
  return nodes
    .flatMap(({ blockedTransactions = [] }) => blockedTransactions)
    .map(
      ({ shard, coordinator }) =>
        `some keys of shard ${shard} are locked by a transaction that only its coordinator, shard ${coordinator}, can finish. Check that the nodes of shard ${coordinator} are running and have free disk space`,
    );
}
