// Codecs for shard placement requests and their replies. They are infrequent, so they are encoded as JSON.
// docs/internals/protocol.md describes their use.

import { LIMITS, UINT32_MAX } from '../base/limits.js';
import { FRAME, META_GROUP } from './frame.js';
import { VOTERS_MAX } from './group-conf.js';
import { decodeJson, encodeJson } from './json-frames.js';
import {
  hasFields,
  isBoolean,
  isListOf,
  isNonNegativeInteger,
  isOptional,
  isString,
  requirePositiveInteger,
} from './json-validators.js';
import { type ExceededLimit, isOrigin, type ShardOrigin, SPLIT_LIMIT_MAX } from './splitting.js';
import { malformed } from './table-reader.js';

export const DEFAULT_REPLICATION_FACTOR = 3;

/**
 * Sent by the leader of the shard [start, end), which has exceeded a split limit, to request a split at `key`. Without
 * a `key`, it only checks whether a split would be allowed.
 */
export interface AutoSplitRequest extends ExceededLimit {
  readonly type: 'autoSplit';
  readonly start: string;
  readonly end: string;
  readonly key?: string | undefined;
}

/** A request that is rejected with `ERAFT_NEEDS_FORCE` if it would reduce fault tolerance, unless `force` is set. */
export interface Forceable {
  readonly force?: boolean | undefined;
}

/** Returns the `force` field of a decoded request, for spreading. */
export function readForce({ force }: Readonly<Record<string, unknown>>): Forceable {
  return force === true ? { force } : {};
}

/**
 * A request to the placement controller. Every request is idempotent, so it can be retried. Keys are base64-encoded.
 */
export type PlacementRequest =
  /** Returns the current shard layout, or the earlier one whose `WireShardLayout.number` is `at`. */
  | { readonly type: 'shards'; readonly at?: number | undefined }
  /** Splits a shard so that a new shard starts at `key`. */
  | ({ readonly type: 'split'; readonly key: string } & Forceable)
  | AutoSplitRequest
  /** Moves a shard to these nodes and pins it there until a `release` request. */
  | ({ readonly type: 'move'; readonly shard: number; readonly nodes: readonly number[] } & Forceable)
  /** Makes this node the shard's preferred leader until a `release` request. */
  | { readonly type: 'lead'; readonly shard: number; readonly node: number }
  | ({ readonly type: 'release'; readonly shard: number } & Forceable)
  /** Sets the number of replicas per shard. */
  | ({ readonly type: 'replicas'; readonly count: number } & Forceable);

export interface WireShardInfo {
  /** The shard's id, which is also the id of its Raft group. */
  readonly shard: number;
  /** The key range [start, end), base64-encoded. An empty bound means unbounded. */
  readonly start: string;
  readonly end: string;
  /**
   * The ids of the nodes that have a voter. `learners` lists the nodes that are still receiving or leaving the shard.
   */
  readonly nodes: readonly number[];
  readonly learners: readonly number[];
  /** The leader's node id, if a leader is known. */
  readonly leader?: number | undefined;
  /** The approximate size on disk. */
  readonly bytes: number;
  /** True if an operator has pinned the shard to specific nodes. */
  readonly pinned: boolean;
  /** The nodes to which the shard is pinned. It may still be moving to them. */
  readonly wanted: readonly number[];
  /** The node that an operator has chosen as the preferred leader. */
  readonly wantedLeader?: number | undefined;
  /** The split that created the shard. */
  readonly origin?: ShardOrigin | undefined;
}

/** One version of the layout of all shards. Every change increments `number`. */
export interface WireShardLayout {
  readonly number: number;
  /** Sorted by `start`. */
  readonly shards: readonly WireShardInfo[];
}

const JSON_BYTES_MAX = 32 * 1024 * 1024;
const BASE64_KEY_LENGTH_MAX = 4 * Math.ceil(LIMITS.keyBytesMax / 3);
const BASE64_KEY_PATTERN = new RegExp(`^[A-Za-z0-9+/]{0,${BASE64_KEY_LENGTH_MAX}}={0,2}$`);
const isKey = (key: unknown): key is string =>
  typeof key === 'string' && BASE64_KEY_PATTERN.test(key) && Buffer.from(key, 'base64').length <= LIMITS.keyBytesMax;

const isNodeList = isListOf(isNonNegativeInteger);
const isShard = hasFields({
  shard: isNonNegativeInteger,
  start: isString,
  end: isString,
  nodes: isNodeList,
  learners: isNodeList,
  leader: isOptional(isNonNegativeInteger),
  bytes: isNonNegativeInteger,
  pinned: isBoolean,
  wanted: isNodeList,
  wantedLeader: isOptional(isNonNegativeInteger),
  origin: isOptional(isOrigin),
});
const isShardLayout = hasFields({ number: isNonNegativeInteger, shards: isListOf(isShard) });

/** Encodes a whole request frame. */
export function encodePlacementRequest(request: PlacementRequest): Uint8Array {
  return encodeJson(request, FRAME.placement, META_GROUP, /* requestId */ 0);
}

/** Encodes a whole reply frame. */
export function encodeShardLayout(layout: WireShardLayout, group: number, requestId: number): Uint8Array {
  return encodeJson(layout, FRAME.shardLayout, group, requestId);
}

/** @throws ERAFT_BAD_REQUEST */
export function decodePlacementRequest(body: Uint8Array): PlacementRequest {
  const fields = decodeJson(body, JSON_BYTES_MAX) as Readonly<Record<string, unknown>>;
  const { type, at, key, shard, node, nodes, count, by, limit, start, end } = fields;
  switch (type) {
    case 'shards':
      return at === undefined ? { type } : { type, at: requirePositiveInteger(at, Number.MAX_SAFE_INTEGER, 'at') };
    case 'split':
      if (isKey(key)) return { type, key, ...readForce(fields) };
      throw malformed('the split key is not valid base64 or is too long');
    case 'autoSplit':
      if (!isKey(start) || !isKey(end) || (key !== undefined && !isKey(key)))
        throw malformed('a key of the split request is not valid base64 or is too long');
      if (by !== 'size' && by !== 'load') throw malformed('unknown split cause');
      return {
        type,
        by,
        limit: requirePositiveInteger(limit, SPLIT_LIMIT_MAX, 'limit'),
        start,
        end,
        ...(key !== undefined && { key }),
      };
    case 'move':
      if (!Array.isArray(nodes) || nodes.length === 0 || nodes.length > VOTERS_MAX)
        throw malformed(`nodes must be a list of 1 to ${VOTERS_MAX} node ids`);
      return {
        type,
        shard: requirePositiveInteger(shard, UINT32_MAX, 'shard'),
        nodes: nodes.map((node) => requirePositiveInteger(node, UINT32_MAX, 'each id in nodes')),
        ...readForce(fields),
      };
    case 'lead':
      return {
        type,
        shard: requirePositiveInteger(shard, UINT32_MAX, 'shard'),
        node: requirePositiveInteger(node, UINT32_MAX, 'node'),
      };
    case 'release':
      return { type, shard: requirePositiveInteger(shard, UINT32_MAX, 'shard'), ...readForce(fields) };
    case 'replicas':
      return { type, count: requirePositiveInteger(count, VOTERS_MAX, 'count'), ...readForce(fields) };
    default:
      throw malformed('unknown placement request type');
  }
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeShardLayout(body: Uint8Array): WireShardLayout {
  const layout = decodeJson(body, JSON_BYTES_MAX) as WireShardLayout;
  if (isShardLayout(layout)) return layout;
  throw malformed('invalid shard layout');
}

/** Returns whether both lists have the same nodes, in any order. */
export function areSameNodes(a: readonly number[], b: readonly number[]): boolean {
  return a.length === b.length && a.every((node) => b.includes(node));
}
