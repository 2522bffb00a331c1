// The conditions under which a requested split is rejected.
import type { ShardDescriptor } from '../proto/group-words.js';
import type { AutoSplitRequest } from '../proto/placement.js';
import type { SplitLimits } from '../proto/splitting.js';
import type { Choices } from './choices.js';
import type { PlanNode } from './plan-input.js';

/** Load is temporary but splits are permanent, so load-based splits are capped. This many per node spread any load. */
const BY_LOAD_OF_NODE_MAX = 4;

export interface Circumstances {
  readonly shards: readonly ShardDescriptor[];
  readonly nodes: readonly PlanNode[];
  /** The members of the meta group. */
  readonly members: { readonly voters: readonly number[]; readonly learners: readonly number[] };
  readonly replicas: number;
  readonly limits: SplitLimits;
  readonly choices: Choices;
}

/** Returns the reason why the shard must not be split automatically, or '' if it may be. */
export function objectionTo({ by, limit, start, end }: AutoSplitRequest, shard: ShardDescriptor, now: Circumstances): string {
  if (now.limits[by] !== limit) return 'the split limit has changed since the request';
  if (shard.start !== keyOfBase64(start) || shard.end !== keyOfBase64(end)) return 'the shard has been split since the request';
  if ((now.choices.pins.get(shard.group) ?? now.choices.leaders.get(shard.group)) !== undefined)
    return 'the shard has a placement override that a new shard would not inherit. Release the shard, or split it manually';
  if (now.shards.length === 1 && now.members.voters.length < 3 && now.members.learners.length > 0)
    return 'the new shards would depend on a node that is only a learner. Use three voting nodes, or split the shard manually';
  if (by === 'size') return '';
  const nodes = now.nodes.filter(({ stays, isFit }) => stays && isFit).length;
  if (nodes <= now.replicas) return 'every node would still have a replica of both halves. Add nodes';
  const made = now.shards.filter(({ origin }) => origin?.by === 'load').length;
  return made < BY_LOAD_OF_NODE_MAX * nodes
    ? ''
    : `load-based splits have already created ${made} shards (limit ${BY_LOAD_OF_NODE_MAX} per healthy node). Add nodes, or split the shard manually`;
}

/** Returns an error message if one of the shard's nodes is at its shard limit, and '' otherwise. */
export function lackOfRoom({ nodes }: ShardDescriptor, shards: readonly ShardDescriptor[], ofNodeMax: number): string {
  if (shards.length < ofNodeMax) return '';
  const full = nodes.find((node) => shards.filter((other) => other.nodes.includes(node)).length >= ofNodeMax);
  return full === undefined ? '' : `node ${full} has reached its limit of ${ofNodeMax} shards. Add nodes first`;
}

/** Decodes a key into the form that the shard map uses: a string with one code unit per byte. */
export function keyOfBase64(base64: string): string {
  return Buffer.from(base64, 'base64').toString('latin1');
}
