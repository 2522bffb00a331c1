// Codecs for ChangeRequest and ChangePage, with which a watch reads a change log page by page.

import { Builder } from 'flatbuffers';
import type { OwnedBytes } from '../base/bytes.js';
import { LIMITS } from '../base/limits.js';
import { type CollectionType, collectionTypeOf } from './collection-type.js';
import { encodeFrame, FRAME } from './frame.js';
import { ChangePage as WirePage } from './generated/command/change-page.js';
import { ChangeRequest as Wire } from './generated/command/change-request.js';
import { CHANGE_PAGE, CHANGE_REQUEST } from './generated/command/slots.js';
import { u16At, u32At } from './integers.js';
import { optionalString } from './optional-fields.js';
import { remainingTtlMs } from './response-log-time.js';
import { malformed, readU64, TableReader } from './table-reader.js';

/**
 * Change kinds. `touch` changes only a key's TTL, `lockAvailable` means that a waiting lock request is now first in its
 * queue, and `message` is a Redis pub/sub message.
 */
export const CHANGE = { put: 1, delete: 2, split: 3, touch: 4, lockAvailable: 5, message: 6 } as const;

/** `| kind and flags u8 | cause u8 | key length u16 | value length u32 | operand u64 | position u64 |` */
const CHANGE_HEADER_BYTES = 24;
/** The other bits of a change's kind hold the type of its value, and `HAS_TTL`. */
const KIND_MASK = 0xf;
const TYPE_SHIFT = 4;
/** A flag in a change's kind: an expiry time follows the value. */
const HAS_TTL = 0x80;
const EXPIRY_BYTES = 8;
const CLUSTER_ID_DIGITS = 32;

/** A position in the change log of one group. */
export interface ChangeLogPosition {
  /** The id of the cluster to which the position belongs. Without it, any cluster is accepted. */
  readonly cluster?: string | undefined;
  readonly group: number;
  readonly position: number;
}

/** The current end of a shard's change log, from which a client can start watching, and the shard's end key. */
export interface ChangeLogEnd extends ChangeLogPosition {
  readonly end: Uint8Array;
}

/** A change to a key, or a pub/sub message, whose key and value are still bytes. */
export interface RawChange {
  readonly kind: (typeof CHANGE)['put' | 'delete' | 'touch' | 'message'];
  /** 0 for an ordinary write, and 1 for expiry. Other values identify the Redis command that made the change. */
  readonly cause: number;
  readonly revision: number;
  readonly ttlMs: number | undefined;
  readonly collection?: CollectionType | undefined;
  readonly key: OwnedBytes;
  readonly value: OwnedBytes;
}

export type DecodedChange =
  | RawChange
  | { readonly kind: typeof CHANGE.split; readonly key: OwnedBytes; readonly childGroup: number }
  /** Without a holder, the lock is free. */
  | { readonly kind: typeof CHANGE.lockAvailable; readonly holderToken: number | undefined };

export interface ChangeRequest extends ChangeLogPosition {
  /** The inclusive start of the key range. Empty means unbounded. */
  readonly first: Uint8Array;
  /** The exclusive end of the key range. Empty means unbounded. */
  readonly end: Uint8Array;
  /** The key at which the initial scan of current values continues. Absent if no scan is in progress. */
  readonly nextUnsentKey?: Uint8Array | undefined;
  /** A bit set in which bit n selects changes of kind n (see `CHANGE`). */
  readonly kinds: number;
  readonly pageBytes: number;
  readonly keysOnly: boolean;
  /** Whether to delay the response until there is a change, or until shortly before the deadline. */
  readonly longPoll: boolean;
}

/** Encodes a watch frame. The caller must still set the request id and the deadline in its header. */
export function encodeChangeRequest(request: ChangeRequest): Uint8Array {
  const { position, kinds, pageBytes, keysOnly, longPoll } = request;
  const builder = new Builder(256);
  const first = Wire.createFirstVector(builder, request.first);
  const end = Wire.createEndVector(builder, request.end);
  const nextUnsentKey = Wire.createNextUnsentKeyVector(builder, request.nextUnsentKey ?? []);
  const cluster = optionalString(builder, request.cluster);
  builder.finish(
    Wire.createChangeRequest(
      builder,
      BigInt(position),
      first,
      end,
      nextUnsentKey,
      kinds,
      pageBytes,
      keysOnly,
      longPoll,
      cluster,
    ),
  );
  return encodeFrame(FRAME.watch, request.group, /* requestId */ 0, /* deadlineMs */ 0, builder.asUint8Array());
}

/**
 * Decodes a request, and copies its keys out of `body`.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export function decodeChangeRequest(body: Uint8Array, group: number): ChangeRequest {
  const table = new TableReader(body);
  return {
    group,
    position: table.u64(CHANGE_REQUEST.position),
    first: readKey(table, CHANGE_REQUEST.first),
    end: readKey(table, CHANGE_REQUEST.end),
    nextUnsentKey: readOptionalKey(table, CHANGE_REQUEST.nextUnsentKey),
    kinds: table.u8(CHANGE_REQUEST.kinds),
    pageBytes: table.u32(CHANGE_REQUEST.pageBytes),
    keysOnly: table.bool(CHANGE_REQUEST.keysOnly),
    longPoll: table.bool(CHANGE_REQUEST.longPoll),
    cluster: table.optionalString(CHANGE_REQUEST.cluster, CLUSTER_ID_DIGITS),
  };
}

/** Encodes an empty page, which reports that nothing has changed up to `position`. */
export function encodeNoChanges(position: number, group: number, requestId: number): Uint8Array {
  const builder = new Builder(64);
  builder.finish(
    WirePage.createChangePage(
      builder,
      BigInt(position),
      BigInt(position),
      /* nextUnsentKey */ 0,
      /* changes */ 0,
      /* logTime */ null,
    ),
  );
  return encodeFrame(FRAME.changes, group, requestId, /* deadlineMs */ 0, builder.asUint8Array());
}

/**
 * A cursor over the changes of a ChangePage. Call `next()` before reading the fields of a change. The cursor reads from
 * `body` without copying it.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export class ChangeReader {
  /** The position to pass in the next request. */
  readonly nextPosition: number;
  readonly nextUnsentKey: Uint8Array | undefined;
  /** The end of the change log on the responding replica. */
  readonly endPosition: number;
  /** The offsets in the body of the current change's key and value. The key ends at `valueStart`. */
  keyStart = 0;
  valueStart = 0;
  valueEnd = 0;
  #changeEnd: number;
  readonly #body: Uint8Array;
  readonly #pageEnd: number;
  readonly #logTime: number;
  #headerStart = 0;

  constructor(body: Uint8Array) {
    const table = new TableReader(body);
    this.#body = body;
    this.nextPosition = table.u64(CHANGE_PAGE.position);
    this.endPosition = table.u64(CHANGE_PAGE.last);
    this.nextUnsentKey = readOptionalKey(table, CHANGE_PAGE.nextUnsentKey);
    const { start, count } = table.vector(CHANGE_PAGE.changes, 1);
    this.#logTime = table.u64(CHANGE_PAGE.logTime);
    this.#changeEnd = start;
    this.#pageEnd = start + count;
  }

  next(): boolean {
    if (this.#changeEnd === this.#pageEnd) return false;
    this.#headerStart = this.#changeEnd;
    this.keyStart = this.#headerStart + CHANGE_HEADER_BYTES;
    if (this.keyStart > this.#pageEnd) throw malformed('truncated change header');
    this.valueStart = this.keyStart + u16At(this.#body, this.#headerStart + 2);
    this.valueEnd = this.valueStart + u32At(this.#body, this.#headerStart + 4);
    const hasTtl = ((this.#body[this.#headerStart] ?? 0) & HAS_TTL) !== 0;
    this.#changeEnd = this.valueEnd + (hasTtl ? EXPIRY_BYTES : 0);
    if (this.#changeEnd > this.#pageEnd) throw malformed('a change extends past the end of its page');
    return true;
  }

  get kind(): number {
    return (this.#body[this.#headerStart] ?? 0) & KIND_MASK;
  }

  /** The remaining time to live, for a put of a key that has one. */
  get ttlMs(): number | undefined {
    return this.#changeEnd === this.valueEnd
      ? undefined
      : remainingTtlMs(readU64(this.#body, this.valueEnd), this.#logTime);
  }

  /** Returns the current change. `copier` is a `SliceCopier` of the same body. */
  copy(copier: { copy(offset: number, length: number): OwnedBytes }): DecodedChange {
    const { kind, ttlMs, keyStart, valueStart, valueEnd } = this;
    const operand = readU64(this.#body, this.#headerStart + 8);
    if (kind === CHANGE.lockAvailable) return { kind, holderToken: operand || undefined };
    const key = copier.copy(keyStart, valueStart - keyStart);
    if (kind === CHANGE.split) return { kind, key, childGroup: operand };
    if (kind !== CHANGE.put && kind !== CHANGE.delete && kind !== CHANGE.touch && kind !== CHANGE.message)
      throw malformed(`unknown change kind ${kind}`);
    const collection = collectionTypeOf((this.#body[this.#headerStart] ?? 0) >>> TYPE_SHIFT);
    const cause = this.#body[this.#headerStart + 1] ?? 0;
    const value = copier.copy(valueStart, valueEnd - valueStart);
    return { kind, cause, revision: operand, ttlMs, collection, key, value };
  }

  get position(): number {
    return readU64(this.#body, this.#headerStart + 16);
  }
}

/** Decodes a `changeLogEnd` result, whose value is `| cluster id, 16 bytes | end key |`. @throws ERAFT_BAD_REQUEST */
export function decodeChangeLogEnd(position: number, group: number, value: Uint8Array): ChangeLogEnd {
  const endKeyOffset = CLUSTER_ID_DIGITS / 2;
  if (value.length < endKeyOffset) throw malformed('truncated change log position');
  const cluster = Buffer.from(value.subarray(0, endKeyOffset)).toString('hex');
  return { position, group, cluster, end: new Uint8Array(value.subarray(endKeyOffset)) };
}

function readOptionalKey(table: TableReader, slot: number): Uint8Array | undefined {
  const key = readKey(table, slot);
  return key.length === 0 ? undefined : key;
}

function readKey(table: TableReader, slot: number): Uint8Array {
  const key = table.byteVector(slot);
  // A range bound may be a key followed by a zero byte, which is that key's immediate successor.
  if (key.length > LIMITS.keyBytesMax + 1) throw malformed(`a key of ${key.length} bytes exceeds the key size limit`);
  return new Uint8Array(key);
}
