// Codecs for ReadBatch and ReadResult. A batch holds the point reads that one client made in one event-loop turn, and
// is served from one consistent state.
//
// The FlatBuffer of a ReadBatch has a fixed layout. Offsets within the body, where `->` marks a FlatBuffers offset and
// n is the number of keys:
//
// ```text
// 0   root u32 = 20        24  min_revision u64        48  consistency u8, 49 flags u8, 50 zero u16
// 4   vtable, 16 bytes     32  snapshot_id u64         52  count u32, then at 56: key lengths, u32 each
// 20  -> vtable i32 = 16   40  -> key lengths u32      56 + 4 n  length u32, then data
//                          44  -> data u32
// ```

import type { Bytes } from '../base/bytes.js';
import { EntryReader } from './entry-reader.js';
import { FRAME_HEADER_BYTES } from './frame.js';
import { READ_BATCH, READ_RESULT } from './generated/command/slots.js';
import { ByteBuffer, Uint32Buffer } from './growable-buffers.js';
import { putU32, putU64, u32At } from './integers.js';
import { malformed, TableReader } from './table-reader.js';

export const CONSISTENCY = { linearizable: 0, stale: 1 } as const;
/**
 * Read flags. With `absenceTokens`, an absent key is returned with a token, so that a second
 * read can tell whether the key was written in between. `pointInTime` keeps a read from seeing half of a cross-shard
 * transaction: even a stale read is rejected while such a transaction has locked one of its keys.
 */
export const READ_FLAG = { noValues: 1, absenceTokens: 2, pointInTime: 4 } as const;

// Offsets within the body, as in the diagram at the top of this file.
const VTABLE_OFFSET = 4;
const TABLE_OFFSET = 20;
const MIN_REVISION_OFFSET = 24;
const SNAPSHOT_ID_OFFSET = 32;
const LENGTHS_POINTER_OFFSET = 40;
const DATA_POINTER_OFFSET = 44;
const CONSISTENCY_OFFSET = 48;
const FLAGS_OFFSET = 49;
const COUNT_OFFSET = 52;
const LENGTHS_OFFSET = 56;
/**
 * The vtable's own size, the table's size, and the offsets of consistency, flags, min_revision, lengths, data and
 * snapshot_id.
 */
const VTABLE = new Uint8Array(Uint16Array.of(16, 32, 28, 29, 4, 20, 24, 12).buffer);

/** Accumulates the keys of point reads until they are encoded as a frame. */
export class ReadKeyBuffer {
  readonly #lengths = new Uint32Buffer(64);
  readonly #data = new ByteBuffer(1024);

  get allocatedBytes(): number {
    return this.#lengths.allocatedBytes + this.#data.allocatedBytes;
  }

  get keyCount(): number {
    return this.#lengths.length;
  }

  /** The size of a frame that holds all buffered keys. */
  get frameBytes(): number {
    return FRAME_HEADER_BYTES + LENGTHS_OFFSET + 4 * this.#lengths.length + 4 + this.#data.length;
  }

  get dataBytes(): number {
    return this.#data.length;
  }

  /** Appends a copy of `key`, and returns its length in bytes. */
  add(key: Bytes): number {
    const bytes = this.#data.append(key);
    const words = this.#lengths.reserve(1);
    words[this.#lengths.length++] = bytes;
    return bytes;
  }

  rollBack(keyCount: number, dataBytes: number): void {
    this.#lengths.length = keyCount;
    this.#data.length = dataBytes;
  }

  clear(): void {
    this.rollBack(0, 0);
  }

  /** Encodes all buffered keys as a read frame. The caller must still write the frame header. */
  encodeFrame(consistency: number, flags: number, minRevision: number, snapshotId?: number): Buffer {
    const frame = Buffer.allocUnsafe(this.frameBytes);
    frame.fill(0, 0, FRAME_HEADER_BYTES + LENGTHS_OFFSET);
    this.encodeBody(frame, FRAME_HEADER_BYTES, consistency, flags, minRevision);
    if (snapshotId !== undefined) frame.writeBigUInt64LE(BigInt(snapshotId), FRAME_HEADER_BYTES + SNAPSHOT_ID_OFFSET);
    return frame;
  }

  /** Encodes all buffered keys as a ReadBatch, into a buffer that has only zeros or an earlier batch at that offset. */
  encodeBody(target: Buffer, bodyOffset: number, consistency: number, flags: number, minRevision: number): void {
    const keyCount = this.#lengths.length;
    const dataOffset = LENGTHS_OFFSET + 4 * keyCount;
    putU32(target, bodyOffset, TABLE_OFFSET);
    target.set(VTABLE, bodyOffset + VTABLE_OFFSET);
    putU32(target, bodyOffset + TABLE_OFFSET, TABLE_OFFSET - VTABLE_OFFSET);
    putU32(target, bodyOffset + MIN_REVISION_OFFSET, minRevision % 2 ** 32);
    putU32(target, bodyOffset + MIN_REVISION_OFFSET + 4, Math.floor(minRevision / 2 ** 32));
    putU32(target, bodyOffset + LENGTHS_POINTER_OFFSET, COUNT_OFFSET - LENGTHS_POINTER_OFFSET);
    putU32(target, bodyOffset + DATA_POINTER_OFFSET, dataOffset - DATA_POINTER_OFFSET);
    target[bodyOffset + CONSISTENCY_OFFSET] = consistency;
    target[bodyOffset + FLAGS_OFFSET] = flags;
    putU32(target, bodyOffset + COUNT_OFFSET, keyCount);
    this.#lengths.copyTo(target, bodyOffset + LENGTHS_OFFSET, 0, keyCount);
    putU32(target, bodyOffset + dataOffset, this.#data.length);
    this.#data.copyTo(target, bodyOffset + dataOffset + 4, 0, this.#data.length);
  }
}

/** The fields that a node needs to schedule a ReadBatch. The keys themselves are decoded in Rust. */
export interface ReadSummary {
  readonly linearizable: boolean;
  /** The cross-shard snapshot to read from, if any. */
  readonly snapshotId: number | undefined;
  readonly noValues: boolean;
  /** The response must reflect every command up to this revision. */
  readonly minRevision: number;
  readonly keyCount: number;
  /** See ts/redis/proto/reads.ts. */
  readonly hasRedisCommands: boolean;
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeReadSummary(body: Uint8Array): ReadSummary {
  const table = new TableReader(body);
  const consistency = table.u8(READ_BATCH.consistency);
  const flags = table.u8(READ_BATCH.flags);
  if (consistency > CONSISTENCY.stale) throw malformed(`invalid consistency level ${consistency}`);
  if (flags > (READ_FLAG.noValues | READ_FLAG.absenceTokens | READ_FLAG.pointInTime))
    throw malformed(`unknown read flags ${flags}`);
  const keyCount = table.vector(READ_BATCH.keyLengths, 4).count;
  // Called only to check the bounds of the data section.
  table.vector(READ_BATCH.data, 1);
  return {
    linearizable: consistency === CONSISTENCY.linearizable,
    snapshotId: table.u64(READ_BATCH.snapshotId) || undefined,
    noValues: (flags & READ_FLAG.noValues) !== 0,
    minRevision: table.u64(READ_BATCH.minRevision),
    keyCount,
    hasRedisCommands: table.has(READ_BATCH.redis),
  };
}

/**
 * Returns the keys of a ReadBatch without copying them.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export function decodeReadKeys(body: Uint8Array): Uint8Array[] {
  const table = new TableReader(body);
  const lengths = table.vector(READ_BATCH.keyLengths, 4);
  const data = table.vector(READ_BATCH.data, 1);
  const keys: Uint8Array[] = [];
  let offset = data.start;
  for (let i = 0; i < lengths.count; i++) {
    const end = offset + u32At(table.bytes, lengths.start + 4 * i);
    if (end > data.start + data.count) throw malformed('a key extends past the end of the data');
    keys.push(body.subarray(offset, end));
    offset = end;
  }
  if (offset !== data.start + data.count) throw malformed('trailing data after the last key');
  return keys;
}

/** One entry per requested key, in request order. The entries reflect every command up to `revision`. */
export interface ReadResult {
  readonly revision: number;
  readonly entries: EntryReader;
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeReadResult(body: Uint8Array, offset = 0): ReadResult {
  const table = new TableReader(body, offset);
  return {
    revision: table.u64(READ_RESULT.revision),
    entries: new EntryReader(table, READ_RESULT, /* hasKeys */ false),
  };
}

// The fields `redis` of a ReadBatch and a ReadResult are opaque to the service, except for the parts of their headers
// on which expiry and read leases depend.

export const REDIS_READ_HEADER = {
  bytes: 38,
  unixMicrosOffset: 8,
  seedOffset: 16,
  costMaxOffset: 24,
  firstItemOffset: 28,
  flagsOffset: 32,
  databaseOffset: 33,
  scopeLengthOffset: 34,
} as const;
export const REDIS_READ_FLAG = { resp3: 1, scoped: 2, undeclaredKeys: 4 } as const;
export const REDIS_RESULT_HEADER = {
  bytes: 18,
  errorCountOffset: 4,
  costOffset: 8,
  nextItemOffset: 12,
  overdueOffset: 16,
  nextStepOffset: 17,
} as const;

/**
 * Returns the position of the u64 log time from which a ReadBatch's commands compute TTLs.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export function redisLogTimeOffset(readBatch: Uint8Array): number {
  const { start, count } = new TableReader(readBatch).vector(READ_BATCH.redis, 1);
  if (count < REDIS_READ_HEADER.bytes) throw malformed('the Redis reads are truncated');
  return start;
}

/**
 * Overwrites the log time in a ReadBatch of Redis commands. A hostile client can make that field overlap others, so a
 * batch that was valid before may be malformed afterwards.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export function setRedisLogTime(readBatch: Uint8Array, logTime: number): void {
  putU64(readBatch, redisLogTimeOffset(readBatch), Math.floor(logTime));
}

/** Returns true if a ReadBatch may read keys that it does not list. @throws ERAFT_BAD_REQUEST */
export function readsUndeclaredKeys(readBatch: Uint8Array): boolean {
  const flags = new TableReader(readBatch).byteVector(READ_BATCH.redis)[REDIS_READ_HEADER.flagsOffset] ?? 0;
  return (flags & REDIS_READ_FLAG.undeclaredKeys) !== 0;
}

/** Returns true if a Redis command of a ReadResult has read a key that expires by the request's log time. */
export function hasOverdueRedisKey(readResult: Uint8Array): boolean {
  const { start, count } = new TableReader(readResult).vector(READ_RESULT.redis, 1);
  return count >= REDIS_RESULT_HEADER.bytes && readResult[start + REDIS_RESULT_HEADER.overdueOffset] !== 0;
}
