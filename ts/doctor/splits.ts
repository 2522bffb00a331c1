// Why shards were split, or are not, and what they wait for, in words: for the command line and the page.
import { amount, counted } from '../base/words.js';
import type { ShardOrigin, SplitLimits } from '../proto/splitting.js';
import type { ClusterStatus } from '../proto/status.js';

function over(by: keyof SplitLimits, limit: number): string {
  return `over ${by === 'size' ? amount(limit) : `${counted(limit, 'operation')}/s`}`;
}

export function originText({ from, by, limit }: ShardOrigin): string {
  return `from ${from === 1 ? 'the whole store' : from} by ${by}${by === 'hand' ? '' : ` (${over(by, limit)})`}`;
}

export function limitsText({ size, load }: SplitLimits): string {
  const limits = [size !== null && over('size', size), load !== null && over('load', load)].filter(Boolean);
  return limits.length === 0 ? 'shards do not split by themselves' : `shards split when ${limits.join(' or ')}`;
}

/** A line for each shard that is over a limit, and stays whole. */
export function unsplitLines({ replicas, shards }: ClusterStatus): string[] {
  return replicas
    .flatMap(({ unsplit = [] }) => unsplit)
    .map(
      ({ shard, by, limit, why }) =>
        `${shards ? `shard ${shard}` : 'the store'} is ${over(by, limit)}, and is not split: ${why}`,
    );
}

export function stuckLines({ replicas }: ClusterStatus): string[] {
  return replicas
    .flatMap(({ stuckLoans = [] }) => stuckLoans)
    .map(
      ({ shard, home }) =>
        `some keys of shard ${shard} cannot be used: they are in a transaction that only shard ${home} can end. Bring its nodes back, or give them room`,
    );
}
