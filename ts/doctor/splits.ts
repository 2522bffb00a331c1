// Messages about shard splits and blocked transactions, shared by the CLI and the web console.
import { amount, counted } from '../base/words.js';
import type { ShardOrigin, SplitLimits } from '../proto/splitting.js';
import type { ClusterStatus } from '../proto/status.js';

function over(by: keyof SplitLimits, limit: number): string {
  return `over ${by === 'size' ? amount(limit) : `${counted(limit, 'operation')}/s`}`;
}

export function originText({ from, by, limit }: ShardOrigin): string {
  return `from ${from === 1 ? 'the whole store' : from} ${by === 'hand' ? 'manually' : `by ${by} (${over(by, limit)})`}`;
}

export function limitsText({ size, load }: SplitLimits): string {
  const limits = [size !== null && over('size', size), load !== null && over('load', load)].filter(Boolean);
  return limits.length === 0 ? 'automatic splitting is off' : `shards split when ${limits.join(' or ')}`;
}

/** Returns one line for each shard that exceeds a split limit but could not be split. */
export function unsplitLines({ replicas, shards }: ClusterStatus): string[] {
  return replicas
    .flatMap(({ unsplit = [] }) => unsplit)
    .map(
      ({ shard, by, limit, why }) =>
        `${shards ? `shard ${shard}` : 'the store'} is ${over(by, limit)}, but has not been split: ${why}`,
    );
}

export function stuckLines({ replicas }: ClusterStatus): string[] {
  return replicas
    .flatMap(({ stuckLoans = [] }) => stuckLoans)
    .map(
      ({ shard, home }) =>
        `some keys of shard ${shard} are locked by a transaction that only its coordinator, shard ${home}, can finish. Check that the nodes of shard ${home} are running and have free disk space`,
    );
}
