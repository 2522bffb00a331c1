// Codecs for ChangeRequest and ChangePage, with which a watch reads a group's change log page by page.

import { Builder } from 'flatbuffers';
import { LIMITS } from '../base/limits.js';
import { FRAME, frameOf } from './frame.js';
import { ChangePage as WirePage } from './generated/command/change-page.js';
import { ChangeRequest as Wire } from './generated/command/change-request.js';
import { u16At, u32At } from './integers.js';
import { malformed, readU64, TableReader } from './table.js';

export const CHANGE = { put: 1, delete: 2, split: 3, touch: 4, turn: 5, message: 6 } as const;

const HEADER_BYTES = 24;
const CLUSTER_DIGITS = 32;

/** A position in the change log of one group. */
export interface HistoryPlace {
  /** The id of the cluster to which the position belongs. Empty to accept any cluster. */
  readonly cluster: string;
  readonly group: number;
  readonly position: number;
}

export interface ChangeRequest extends HistoryPlace {
  /** The inclusive start of the key range. Empty means unbounded. */
  readonly first: Uint8Array;
  /** The exclusive end of the key range. Empty means unbounded. */
  readonly end: Uint8Array;
  /** The key at which the initial scan of current values continues. Empty if no scan is in progress. */
  readonly unsent: Uint8Array;
  /** A bit set in which bit n selects changes of kind n (see `CHANGE`). */
  readonly kinds: number;
  readonly pageBytes: number;
  readonly keysOnly: boolean;
  /** Whether to delay the response until there is a change, or until shortly before the deadline. */
  readonly waits: boolean;
}

/** Encodes a watch frame. The caller must still set the request id and the deadline in its header. */
export function encodeChangeRequest(request: ChangeRequest): Uint8Array {
  const { position, kinds, pageBytes, keysOnly, waits } = request;
  const b = new Builder(256);
  const first = Wire.createFirstVector(b, request.first);
  const end = Wire.createEndVector(b, request.end);
  const unsent = Wire.createUnsentVector(b, request.unsent);
  const cluster = b.createString(request.cluster);
  b.finish(
    Wire.createChangeRequest(b, BigInt(position), first, end, unsent, kinds, pageBytes, keysOnly, waits, cluster),
  );
  return frameOf(FRAME.watch, request.group, 0, 0, b.asUint8Array());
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
    position: table.u64(0),
    first: keyAt(table, 1),
    end: keyAt(table, 2),
    unsent: keyAt(table, 3),
    kinds: table.u8(4),
    pageBytes: table.u32(5),
    keysOnly: table.bool(6),
    waits: table.bool(7),
    cluster: table.string(8, CLUSTER_DIGITS),
  };
}

/** Encodes an empty page, which reports that nothing has changed up to `position`. */
export function encodeNoChanges(position: number, group: number, request: number): Uint8Array {
  const b = new Builder(64);
  b.finish(WirePage.createChangePage(b, BigInt(position), BigInt(position), 0, 0));
  return frameOf(FRAME.changes, group, request, 0, b.asUint8Array());
}

/**
 * A cursor over the changes of a ChangePage. Call `next()` before reading the fields of a change. The cursor reads from
 * `body` without copying it.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export class ChangeReader {
  /** The position to pass in the next request. */
  readonly onward: number;
  readonly unsent: Uint8Array;
  /** The end of the change log on the responding replica. */
  readonly last: number;
  /** The offsets in the body of the current change's key and value. The key ends at `valueStart`. */
  keyAt = 0;
  valueAt = 0;
  endAt: number;
  readonly #body: Uint8Array;
  readonly #end: number;
  #at = 0;

  constructor(body: Uint8Array) {
    const table = new TableReader(body);
    this.#body = body;
    this.onward = table.u64(0);
    this.last = table.u64(1);
    this.unsent = keyAt(table, 2);
    const { start, count } = table.vector(3, 1);
    this.endAt = start;
    this.#end = start + count;
  }

  next(): boolean {
    if (this.endAt === this.#end) return false;
    this.#at = this.endAt;
    this.keyAt = this.#at + HEADER_BYTES;
    if (this.keyAt > this.#end) throw malformed('truncated change header');
    this.valueAt = this.keyAt + u16At(this.#body, this.#at + 2);
    this.endAt = this.valueAt + u32At(this.#body, this.#at + 4);
    if (this.endAt > this.#end) throw malformed('a change extends past the end of its page');
    return true;
  }

  get kind(): number {
    return this.#body[this.#at] ?? 0;
  }

  get cause(): number {
    return this.#body[this.#at + 1] ?? 0;
  }

  /** The revision of the change. For a split, this is the id of the child group instead. */
  get revision(): number {
    return readU64(this.#body, this.#at + 8);
  }

  get position(): number {
    return readU64(this.#body, this.#at + 16);
  }
}

/**
 * Decodes the entry that a `retainChanges` or a waiting `lock` command returns: the end of the change log, and the
 * shard's end key.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export function decodeHistoryEnd(position: number, told: Uint8Array): HistoryPlace & { readonly end: Uint8Array } {
  const endAt = 4 + CLUSTER_DIGITS / 2;
  if (told.length < endAt) throw malformed('truncated change log position');
  const bytes = Buffer.from(told.buffer, told.byteOffset, told.length);
  const end = new Uint8Array(told.subarray(endAt));
  return { position, group: bytes.readUInt32LE(0), cluster: bytes.toString('hex', 4, endAt), end };
}

function keyAt(table: TableReader, slot: number): Uint8Array {
  const { start, count } = table.vector(slot, 1);
  if (count > LIMITS.keyBytesMax + 1) throw malformed(`a key of ${count} bytes exceeds the key size limit`);
  return new Uint8Array(table.bytes.subarray(start, start + count));
}
