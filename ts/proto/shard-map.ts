// Codec for the shard map. A cluster may have 100,000 shards, so the start keys are prefix-compressed.

import { Builder } from 'flatbuffers';
import { compareBytes, NO_BYTES } from '../base/bytes.js';
import { LIMITS, MiB } from '../base/limits.js';
import { encodeFrame, FRAME, META_GROUP } from './frame.js';
import { ShardHeader } from './generated/client/shard-header.js';
import { ShardMap as Wire } from './generated/client/shard-map.js';
import { SHARD_MAP } from './generated/client/slots.js';
import { u16At, u32At } from './integers.js';
import { malformed, type Span, TableReader } from './table-reader.js';

export interface ShardMap {
  /** Increases with every change that the responding node has seen. */
  readonly version: number;
  /** Sorted by `start`. The first start key is empty, and each shard ends where the next one starts. */
  readonly shards: readonly { readonly start: Uint8Array; readonly group: number }[];
}

/** The map of a new cluster. Until the first split, the meta group also has all keys. */
export const INITIAL_SHARD_MAP: ShardMap = { version: 0, shards: [{ start: NO_BYTES, group: META_GROUP }] };

/** Returns the index of the shard that contains `key`. */
export function shardIndexOf({ shards }: ShardMap, key: Uint8Array): number {
  let low = 0; // the first shard starts at or before every key
  let high = shards.length;
  while (high - low > 1) {
    const middle = (low + high) >>> 1;
    if (isGreater(shards[middle]?.start ?? NO_BYTES, key, 0)) high = middle;
    else low = middle;
  }
  return low;
}

/** Like `shardIndexOf` for the UTF-8 bytes of `key`. Encodes the key only if its ASCII prefix does not decide. */
export function shardIndexOfText(map: ShardMap, key: string): number {
  let low = 0;
  let high = map.shards.length;
  while (high - low > 1) {
    const middle = (low + high) >>> 1;
    const start = map.shards[middle]?.start ?? NO_BYTES;
    let difference = 0;
    for (let i = 0; difference === 0 && i < start.length; i++) {
      const unit = i < key.length ? key.charCodeAt(i) : -1;
      if (unit > 0x7f) return shardIndexOf(map, Buffer.from(key));
      difference = (start[i] ?? 0) - unit;
    }
    if (difference > 0) high = middle;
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
export function mergeShardMaps(known: ShardMap, received: ShardMap): ShardMap {
  const groups = new Set(known.shards.map(({ group }) => group));
  const added = received.shards.filter(({ group }) => !groups.has(group));
  const sorted = [...known.shards, ...added].sort((a, b) => compareBytes(a.start, b.start) || b.group - a.group);
  const shards = sorted.filter(({ start }, i) => i === 0 || isGreater(start, sorted[i - 1]?.start ?? NO_BYTES, 0));
  return shards.every(({ group }) => groups.has(group))
    ? known
    : { version: Math.max(known.version, received.version), shards };
}

/**
 * Each shard is encoded as `| group u32 | prefix length u16 | suffix length u16 |`. Its start key is that prefix of the
 * previous start key, followed by a suffix from the data vector.
 */
const SHARD_HEADER_BYTES = 8;

/** The limit on the total size of the decompressed start keys, so that a small frame cannot cause a huge allocation. */
const START_KEYS_BYTES_MAX = 64 * MiB;

/** Encodes a whole frame that requests the shard map. Any node can respond. */
export function encodeShardsRequest(requestId: number, deadlineMs: number): Uint8Array {
  return encodeFrame(FRAME.shards, META_GROUP, requestId, deadlineMs, NO_BYTES);
}

/** Encodes a whole response frame. */
export function encodeShardMap(map: ShardMap, group: number, requestId: number): Uint8Array {
  const prefixLengths = map.shards.map(({ start }, i) =>
    commonPrefixLength(map.shards[i - 1]?.start ?? NO_BYTES, start),
  );
  const builder = new Builder(map.shards.length * (SHARD_HEADER_BYTES + 16) + 64);
  const data = Wire.createDataVector(
    builder,
    Buffer.concat(map.shards.map(({ start }, i) => start.subarray(prefixLengths[i]))),
  );
  Wire.startShardsVector(builder, map.shards.length);
  for (let i = map.shards.length - 1; i >= 0; i--) {
    const { start, group: shardGroup } = map.shards[i] ?? { start: NO_BYTES, group: 0 };
    const prefixLength = prefixLengths[i] ?? 0;
    ShardHeader.createShardHeader(builder, shardGroup, prefixLength, start.length - prefixLength);
  }
  const shards = builder.endVector();
  builder.finish(Wire.createShardMap(builder, BigInt(map.version), shards, data));
  return encodeFrame(FRAME.shardMap, group, requestId, /* deadlineMs */ 0, builder.asUint8Array());
}

function commonPrefixLength(a: Uint8Array, b: Uint8Array): number {
  const lengthMax = Math.min(a.length, b.length);
  let prefixLength = 0;
  while (prefixLength < lengthMax && a[prefixLength] === b[prefixLength]) prefixLength++;
  return prefixLength;
}

/**
 * Decodes a shard map. The start keys are copied out of `body` into one shared buffer.
 *
 * @throws ERAFT_BAD_REQUEST unless every key is in exactly one shard and every shard has a distinct group.
 */
export function decodeShardMap(body: Uint8Array): ShardMap {
  const table = new TableReader(body);
  const headers = table.vector(SHARD_MAP.shards, SHARD_HEADER_BYTES);
  const data = table.vector(SHARD_MAP.data, 1);
  if (headers.count === 0) throw malformed('the shard map is empty');
  const starts = new Uint8Array(decodedStartKeyBytes(body, headers, data));
  const shards: { start: Uint8Array; group: number }[] = [];
  const groups = new Set<number>();
  let previousStart = starts.subarray(0, 0);
  let readOffset = data.start;
  let writeOffset = 0;
  for (let offset = headers.start; shards.length < headers.count; offset += SHARD_HEADER_BYTES) {
    const group = u32At(body, offset);
    const prefixLength = u16At(body, offset + 4);
    const suffixLength = u16At(body, offset + 6);
    if (prefixLength > previousStart.length)
      throw malformed('a shared key prefix is longer than the previous start key');
    const start = starts.subarray(writeOffset, writeOffset + prefixLength + suffixLength);
    for (let i = 0; i < prefixLength; i++) start[i] = previousStart[i] ?? 0;
    for (let i = 0; i < suffixLength; i++) start[prefixLength + i] = body[readOffset + i] ?? 0;
    if (shards.length > 0 && !isGreater(start, previousStart, prefixLength))
      throw malformed('the shards are not sorted by start key');
    if (group === 0 || groups.has(group)) throw malformed(`group id ${group} in the shard map is zero or duplicated`);
    groups.add(group);
    shards.push({ start, group });
    previousStart = start;
    readOffset += suffixLength;
    writeOffset += start.length;
  }
  if (shards[0]?.start.length !== 0) throw malformed('the first shard does not start at the empty key');
  return { version: table.u64(SHARD_MAP.version), shards };
}

/** Validates the key lengths, and returns the total size of the decompressed start keys. */
function decodedStartKeyBytes(body: Uint8Array, headers: Span, data: Span): number {
  let bytes = 0;
  let suffixBytes = 0;
  for (let i = 0; i < headers.count; i++) {
    const offset = headers.start + i * SHARD_HEADER_BYTES;
    const suffixLength = u16At(body, offset + 6);
    const keyBytes = u16At(body, offset + 4) + suffixLength;
    if (keyBytes > LIMITS.keyBytesMax)
      throw malformed(`a start key of ${keyBytes} bytes exceeds the limit of ${LIMITS.keyBytesMax}`);
    suffixBytes += suffixLength;
    bytes += keyBytes;
  }
  if (suffixBytes !== data.count) throw malformed('the start key lengths do not match the data length');
  if (bytes > START_KEYS_BYTES_MAX)
    throw malformed(`the start keys total ${bytes} bytes; the limit is ${START_KEYS_BYTES_MAX}`);
  return bytes;
}

/** Returns whether `a` sorts after `b` in bytewise order. Their first `prefixLength` bytes must be equal. */
function isGreater(a: Uint8Array, b: Uint8Array, prefixLength: number): boolean {
  let offset = prefixLength;
  while (offset < a.length && a[offset] === b[offset]) offset++;
  return offset < a.length && (a[offset] ?? 0) > (b[offset] ?? -1);
}
