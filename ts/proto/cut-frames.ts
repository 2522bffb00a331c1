// Codecs for cross-shard snapshots, which are point-in-time views of several shards. Requests and replies are JSON.
// Keys are hex strings, which sort in the same order as their bytes.
import type { Bytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import { LIMITS } from '../base/limits.js';
import { DEFAULT_GROUP, FRAME } from './frame.js';
import { type Check, hasFields, isAbsentOr, isCount, isFlag, isListOf } from './json-forms.js';
import { decodeJson, encodeJson } from './json-frames.js';
import { malformed } from './table.js';

export interface CutRange {
  readonly first: string;
  /** The exclusive end. Empty means unbounded. */
  readonly end: string;
}

/** A shard's key range at the time of the snapshot, and the node that has pinned its read snapshot. */
export interface CutShard extends CutRange {
  readonly group: number;
  readonly node: number;
}

export interface Cut {
  readonly id: number;
  /** Sorted by key. */
  readonly shards: readonly CutShard[];
  /** Set in replies to a step: the number of nodes that recently started snapshots on the responding node. */
  readonly makers?: number;
}

/** The reply to requests that return no data. */
export const NO_CUT: Cut = { id: 0, shards: [] };

/** A step that a snapshot's coordinator sends to the leaders of its shards. */
export type CutStep =
  | { readonly what: 'drain'; readonly id: number; readonly shards: readonly CutShard[] }
  | { readonly what: 'pin' | 'confirm' | 'keep' | 'drop'; readonly id: number };

export type CutRequest =
  /** `isShortLived` marks a snapshot that serves only one round of point reads. */
  | { readonly what: 'open'; readonly ranges: readonly CutRange[]; readonly brief: boolean }
  | { readonly what: 'close'; readonly id: number; readonly brief: boolean }
  | { readonly what: 'look' }
  | CutStep;

export const hexOf = (key: Bytes): string => Buffer.from(key).toString('hex');

export function keysOf({ first, end }: CutRange): { readonly first: Uint8Array; readonly end: Uint8Array } {
  return { first: Buffer.from(first, 'hex'), end: Buffer.from(end, 'hex') };
}

/** Returns the shard that contains `key`. `shards` must be sorted by key. */
export function shardWith<S extends CutRange>(shards: readonly S[], key: string): S | undefined {
  let [from, to] = [0, shards.length];
  while (from < to) {
    const middle = (from + to) >>> 1;
    if ((shards[middle]?.first ?? '') <= key) from = middle + 1;
    else to = middle;
  }
  const shard = shards[from - 1];
  return shard !== undefined && (shard.end === '' || key < shard.end) ? shard : undefined;
}

export const byFirst = (a: CutRange, b: CutRange): number => Number(a.first > b.first) - Number(a.first < b.first);

const isKey: Check = (key) =>
  typeof key === 'string' && key.length <= 2 * (LIMITS.keyBytesMax + 1) && /^(?:[0-9a-f]{2})*$/.test(key);

/** Returns a validator for a sorted list of non-empty, non-overlapping ranges. */
function areRanges(more: Readonly<Record<string, Check>>): Check {
  const isList = isListOf(hasFields({ first: isKey, end: isKey, ...more }), LIMITS.readKeysMax);
  const isInPlace = ({ first, end }: CutRange, i: number, all: readonly CutRange[]): boolean =>
    end === '' ? i === all.length - 1 : first < end && end <= (all[i + 1]?.first ?? end);
  return (value) => isList(value) && (value as CutRange[]).every(isInPlace);
}

const isCut = hasFields({ id: isCount, shards: areRanges({ group: isCount, node: isCount }) });

const FORMS = new Map<unknown, Check>([
  ['open', hasFields({ ranges: areRanges({}), brief: isFlag })],
  ['look', hasFields({})],
  ['drain', isCut],
  ['close', hasFields({ id: isCount, brief: isFlag })],
  ...['pin', 'confirm', 'keep', 'drop'].map((what) => [what, hasFields({ id: isCount })] as const),
]);

/** @throws ERAFT_FRAME_TOO_LARGE */
export function encodeCutRequest(request: CutRequest, group = DEFAULT_GROUP): Uint8Array {
  return fitting(encodeJson(request, FRAME.cut, group, 0));
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeCutRequest(body: Uint8Array): CutRequest {
  const request = decodeJson(body, LIMITS.clientFrameBytesMax);
  if (FORMS.get(Reflect.get(request, 'what'))?.(request) !== true) throw malformed('invalid cross-shard snapshot request');
  return requestOf(request as CutRequest);
}

/** @throws ERAFT_FRAME_TOO_LARGE */
export function encodeCut(cut: Cut, group: number, request: number): Uint8Array {
  return fitting(encodeJson(cut, FRAME.cutReply, group, request));
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeCut(body: Uint8Array): Cut {
  const cut = decodeJson(body, LIMITS.clientFrameBytesMax);
  const { makers } = cut as Cut;
  if (!isCut(cut) || !isAbsentOr(isCount)(makers)) throw malformed('invalid cross-shard snapshot reply');
  return { ...cutOf(cut as Cut), ...(makers !== undefined && { makers }) };
}

/** Copies only the validated fields, because parts of the request are retained and sent to other nodes. */
function requestOf(asked: CutRequest): CutRequest {
  switch (asked.what) {
    case 'open':
      return { what: 'open', ranges: asked.ranges.map(({ first, end }) => ({ first, end })), brief: asked.brief };
    case 'close':
      return { what: 'close', id: asked.id, brief: asked.brief };
    case 'look':
      return { what: 'look' };
    case 'drain':
      return { what: 'drain', ...cutOf(asked) };
    default:
      return { what: asked.what, id: asked.id };
  }
}

function cutOf({ id, shards }: Cut): Cut {
  return { id, shards: shards.map(({ group, node, first, end }) => ({ group, node, first, end })) };
}

function fitting(frame: Uint8Array): Uint8Array {
  const details = { bytes: frame.length, bytesMax: LIMITS.clientFrameBytesMax };
  if (details.bytes <= details.bytesMax) return frame;
  const why = 'the shard boundaries of this cross-shard snapshot do not fit in one frame. Read fewer shards at a time';
  throw new EraftError('ERAFT_FRAME_TOO_LARGE', why, details);
}
