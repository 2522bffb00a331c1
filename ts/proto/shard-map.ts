// Codec for the shard map, which maps key ranges to groups. A cluster may have 100,000 shards, so the start keys are
// prefix-compressed.

import { Builder } from 'flatbuffers';
import { compareBytes } from '../base/bytes.js';
import { LIMITS, MiB } from '../base/limits.js';
import { DEFAULT_GROUP, FRAME, frameOf } from './frame.js';
import { ShardMap as Wire } from './generated/client/shard-map.js';
import { u16At, u32At } from './integers.js';
import { malformed, type Span, TableReader } from './table.js';

const NO_BYTES = new Uint8Array(0);

export interface ShardMap {
  /** Increases with every change that the responding node has seen. */
  readonly number: number;
  /** Sorted by `start`. The first start key is empty, and each shard ends where the next one starts. */
  readonly shards: readonly { readonly start: Uint8Array; readonly group: number }[];
}

/** The map of a new cluster, in which one shard has all keys. */
export const FIRST_MAP: ShardMap = { number: 0, shards: [{ start: NO_BYTES, group: DEFAULT_GROUP }] };

/** Returns the index of the shard that contains `key`. */
export function placeOf({ shards }: ShardMap, key: Uint8Array): number {
  let low = 0; // the first shard starts at or before every key
  let high = shards.length;
  while (high - low > 1) {
    const middle = (low + high) >>> 1;
    if (isAbove(shards[middle]?.start ?? NO_BYTES, key, 0)) high = middle;
    else low = middle;
  }
  return low;
}

/**
 * Returns the union of two maps. A group's start key never changes, so each map is correct for the groups that it
 * lists, but a restarted node may list only some of them. If two groups have the same start key, the one with the
 * higher id has taken over all keys of the other.
 *
 * @returns `known` itself if `received` adds nothing.
 */
export function joinMaps(known: ShardMap, told: ShardMap): ShardMap {
  const groups = new Set(known.shards.map(({ group }) => group));
  const news = told.shards.filter(({ group }) => !groups.has(group));
  const sorted = [...known.shards, ...news].sort((a, b) => compareBytes(a.start, b.start) || b.group - a.group);
  const shards = sorted.filter(({ start }, i) => i === 0 || isAbove(start, sorted[i - 1]?.start ?? NO_BYTES, 0));
  return shards.every(({ group }) => groups.has(group))
    ? known
    : { number: Math.max(known.number, told.number), shards };
}

const HEADER_BYTES = 8;

/** The limit on the total size of the decompressed start keys, so that a small frame cannot cause a huge allocation. */
const STARTS_BYTES_MAX = 64 * MiB;

/** Encodes a whole frame that requests the shard map. Any node can respond. */
export function encodeShardsRequest(request: number, deadlineMs: number): Uint8Array {
  return frameOf(FRAME.shards, DEFAULT_GROUP, request, deadlineMs, NO_BYTES);
}

/** Encodes a whole response frame. */
export function encodeShardMap(map: ShardMap, group: number, request: number): Uint8Array {
  const shared = map.shards.map(({ start }, i) => sharedBytes(map.shards[i - 1]?.start ?? NO_BYTES, start));
  const b = new Builder(map.shards.length * (HEADER_BYTES + 16) + 64);
  const data = Wire.createDataVector(b, Buffer.concat(map.shards.map(({ start }, i) => start.subarray(shared[i]))));
  Wire.startShardsVector(b, map.shards.length);
  for (let i = map.shards.length - 1; i >= 0; i--) {
    const { start, group: owner } = map.shards[i] ?? { start: NO_BYTES, group: 0 };
    const same = shared[i] ?? 0;
    b.prep(4, HEADER_BYTES);
    b.writeInt16(start.length - same);
    b.writeInt16(same);
    b.writeInt32(owner);
  }
  const shards = b.endVector();
  Wire.startShardMap(b);
  Wire.addNumber(b, BigInt(map.number));
  Wire.addShards(b, shards);
  Wire.addData(b, data);
  b.finish(Wire.endShardMap(b));
  return frameOf(FRAME.shardMap, group, request, 0, b.asUint8Array());
}

function sharedBytes(a: Uint8Array, b: Uint8Array): number {
  const most = Math.min(a.length, b.length);
  let same = 0;
  while (same < most && a[same] === b[same]) same++;
  return same;
}

/**
 * Decodes a shard map. The start keys are copied out of `body` into one shared buffer.
 *
 * @throws ERAFT_BAD_REQUEST unless every key is in exactly one shard and every shard has a distinct group.
 */
export function decodeShardMap(body: Uint8Array): ShardMap {
  const table = new TableReader(body);
  const headers = table.vector(1, HEADER_BYTES);
  const data = table.vector(2, 1);
  if (headers.count === 0) throw malformed('the shard map is empty');
  const starts = new Uint8Array(startsBytes(body, headers, data));
  const shards: { start: Uint8Array; group: number }[] = [];
  const groups = new Set<number>();
  let before = starts.subarray(0, 0);
  let from = data.start;
  let to = 0;
  for (let at = headers.start; shards.length < headers.count; at += HEADER_BYTES) {
    const group = u32At(body, at);
    const shared = u16At(body, at + 4);
    const length = u16At(body, at + 6);
    if (shared > before.length) throw malformed('a shared key prefix is longer than the previous start key');
    const start = starts.subarray(to, to + shared + length);
    for (let i = 0; i < shared; i++) start[i] = before[i] ?? 0;
    for (let i = 0; i < length; i++) start[shared + i] = body[from + i] ?? 0;
    if (shards.length > 0 && !isAbove(start, before, shared)) throw malformed('the shards are not sorted by start key');
    if (group === 0 || groups.has(group)) throw malformed(`group id ${group} in the shard map is zero or duplicated`);
    groups.add(group);
    shards.push({ start, group });
    before = start;
    from += length;
    to += start.length;
  }
  if (shards[0]?.start.length !== 0) throw malformed('the first shard does not start at the empty key');
  return { number: table.u64(0), shards };
}

/** Validates the key lengths, and returns the total size of the decompressed start keys. */
function startsBytes(body: Uint8Array, headers: Span, data: Span): number {
  let bytes = 0;
  let sent = 0;
  for (let at = headers.start; at < headers.start + headers.count * HEADER_BYTES; at += HEADER_BYTES) {
    const length = u16At(body, at + 6);
    const whole = u16At(body, at + 4) + length;
    if (whole > LIMITS.keyBytesMax) throw malformed(`a start key of ${whole} bytes exceeds the limit of ${LIMITS.keyBytesMax}`);
    sent += length;
    bytes += whole;
  }
  if (sent !== data.count) throw malformed('the start key lengths do not match the data length');
  if (bytes > STARTS_BYTES_MAX) throw malformed(`the start keys total ${bytes} bytes; the limit is ${STARTS_BYTES_MAX}`);
  return bytes;
}

/** Returns whether `a` sorts after `b` in bytewise order. Their first `prefixLength` bytes must be equal. */
function isAbove(a: Uint8Array, b: Uint8Array, same: number): boolean {
  let at = same;
  while (at < a.length && a[at] === b[at]) at++;
  return at < a.length && (a[at] ?? 0) > (b[at] ?? -1);
}
