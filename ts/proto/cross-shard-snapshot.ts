// Codecs for cross-shard snapshots, which are point-in-time views of several shards. A client opens one on any node,
// which becomes its coordinator and has each shard's leader pin a RocksDB snapshot (see ts/kv/cross-shard-snapshot).
//
// Requests and replies are JSON. Keys are hex strings, which sort in the same order as their bytes.
import type { Bytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import { LIMITS } from '../base/limits.js';
import { FRAME, META_GROUP } from './frame.js';
import { decodeJson, encodeJson } from './json-frames.js';
import { hasFields, isBoolean, isListOf, isNonNegativeInteger, isOptional, type Validator } from './json-validators.js';
import { malformed } from './table-reader.js';

export interface HexKeyRange {
  readonly first: string;
  /** The exclusive end. Empty means unbounded. */
  readonly end: string;
}

/** A shard's key range at the time of the snapshot, and the node that has pinned its data. */
export interface PinnedShard extends HexKeyRange {
  readonly group: number;
  readonly node: number;
}

export interface CrossShardSnapshot {
  readonly id: number;
  /** Sorted by key. */
  readonly shards: readonly PinnedShard[];
  /**
   * Set in replies to a `SnapshotStep`: the number of nodes that recently coordinated snapshots on the responding node.
   */
  readonly activeCoordinators?: number;
}

/** The reply to requests that return no data. */
export const EMPTY_SNAPSHOT: CrossShardSnapshot = { id: 0, shards: [] };

/**
 * A step that a snapshot's coordinator sends to the leaders of its shards. `drain` waits until no cross-shard
 * transaction holds locks, `pin` takes the RocksDB snapshot, and `validate` checks that it is still valid. `renew`
 * keeps it pinned for longer, and `drop` releases it.
 */
export type SnapshotStep =
  | { readonly type: 'drain'; readonly id: number; readonly shards: readonly PinnedShard[] }
  | { readonly type: 'pin' | 'validate' | 'renew' | 'drop'; readonly id: number };

export type CrossShardSnapshotRequest =
  /** `isShortLived` marks a snapshot that serves only one round of point reads. */
  | { readonly type: 'open'; readonly ranges: readonly HexKeyRange[]; readonly isShortLived: boolean }
  | { readonly type: 'close'; readonly id: number; readonly isShortLived: boolean }
  /** Checks that a shard's leader is available, and returns the shard's key range. */
  | { readonly type: 'probe' }
  | SnapshotStep;

export const toHex = (key: Bytes): string => Buffer.from(key).toString('hex');

export function rangeFromHex({ first, end }: HexKeyRange): { readonly first: Uint8Array; readonly end: Uint8Array } {
  return { first: Buffer.from(first, 'hex'), end: Buffer.from(end, 'hex') };
}

/** Returns the shard that contains `key`. `shards` must be sorted by key. */
export function findShardForKey<S extends HexKeyRange>(shards: readonly S[], key: string): S | undefined {
  let [low, high] = [0, shards.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((shards[middle]?.first ?? '') <= key) low = middle + 1;
    else high = middle;
  }
  const shard = shards[low - 1];
  return shard !== undefined && (shard.end === '' || key < shard.end) ? shard : undefined;
}

export const compareByFirstKey = (a: HexKeyRange, b: HexKeyRange): number =>
  Number(a.first > b.first) - Number(a.first < b.first);

/** Allows one byte more than the longest key, because a range bound may be a key followed by a zero byte. */
const isKey: Validator = (key) =>
  typeof key === 'string' && key.length <= 2 * (LIMITS.keyBytesMax + 1) && /^(?:[0-9a-f]{2})*$/.test(key);

/** Returns a validator for a sorted list of non-empty, non-overlapping ranges. */
function isRangeList(extraFields: Readonly<Record<string, Validator>>): Validator {
  const isList = isListOf(hasFields({ first: isKey, end: isKey, ...extraFields }), LIMITS.readKeysMax);
  const isOrdered = ({ first, end }: HexKeyRange, i: number, ranges: readonly HexKeyRange[]): boolean =>
    end === '' ? i === ranges.length - 1 : first < end && end <= (ranges[i + 1]?.first ?? end);
  return (value) => isList(value) && (value as HexKeyRange[]).every(isOrdered);
}

const isSnapshot = hasFields({
  id: isNonNegativeInteger,
  shards: isRangeList({ group: isNonNegativeInteger, node: isNonNegativeInteger }),
});

const REQUEST_VALIDATORS = new Map<unknown, Validator>([
  ['open', hasFields({ ranges: isRangeList({}), isShortLived: isBoolean })],
  ['probe', hasFields({})],
  ['drain', isSnapshot],
  ['close', hasFields({ id: isNonNegativeInteger, isShortLived: isBoolean })],
  ...['pin', 'validate', 'renew', 'drop'].map((type) => [type, hasFields({ id: isNonNegativeInteger })] as const),
]);

/** @throws ERAFT_FRAME_TOO_LARGE */
export function encodeCrossShardSnapshotRequest(request: CrossShardSnapshotRequest, group = META_GROUP): Uint8Array {
  return checkFrameSize(encodeJson(request, FRAME.crossShardSnapshot, group, /* requestId */ 0));
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeCrossShardSnapshotRequest(body: Uint8Array): CrossShardSnapshotRequest {
  const request = decodeJson(body, LIMITS.clientFrameBytesMax);
  if (REQUEST_VALIDATORS.get(Reflect.get(request, 'type'))?.(request) !== true)
    throw malformed('invalid cross-shard snapshot request');
  return sanitizeRequest(request as CrossShardSnapshotRequest);
}

/** @throws ERAFT_FRAME_TOO_LARGE */
export function encodeCrossShardSnapshot(snapshot: CrossShardSnapshot, group: number, requestId: number): Uint8Array {
  return checkFrameSize(encodeJson(snapshot, FRAME.crossShardSnapshotReply, group, requestId));
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeCrossShardSnapshot(body: Uint8Array): CrossShardSnapshot {
  const snapshot = decodeJson(body, LIMITS.clientFrameBytesMax);
  const { activeCoordinators } = snapshot as CrossShardSnapshot;
  if (!isSnapshot(snapshot) || !isOptional(isNonNegativeInteger)(activeCoordinators))
    throw malformed('invalid cross-shard snapshot reply');
  return {
    ...sanitizeSnapshot(snapshot as CrossShardSnapshot),
    ...(activeCoordinators !== undefined && { activeCoordinators }),
  };
}

/** Copies only the validated fields, because parts of the request are retained and sent to other nodes. */
function sanitizeRequest(request: CrossShardSnapshotRequest): CrossShardSnapshotRequest {
  switch (request.type) {
    case 'open':
      return {
        type: 'open',
        ranges: request.ranges.map(({ first, end }) => ({ first, end })),
        isShortLived: request.isShortLived,
      };
    case 'close':
      return { type: 'close', id: request.id, isShortLived: request.isShortLived };
    case 'probe':
      return { type: 'probe' };
    case 'drain':
      return { type: 'drain', ...sanitizeSnapshot(request) };
    default:
      return { type: request.type, id: request.id };
  }
}

function sanitizeSnapshot({ id, shards }: CrossShardSnapshot): CrossShardSnapshot {
  return { id, shards: shards.map(({ group, node, first, end }) => ({ group, node, first, end })) };
}

function checkFrameSize(frame: Uint8Array): Uint8Array {
  const details = { bytes: frame.length, bytesMax: LIMITS.clientFrameBytesMax };
  if (details.bytes <= details.bytesMax) return frame;
  const message =
    'the shard boundaries of this cross-shard snapshot do not fit in one frame. Read fewer shards at a time';
  throw new EraftError('ERAFT_FRAME_TOO_LARGE', message, details);
}
