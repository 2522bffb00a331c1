// Selects what a backup stream reads from one group. The addon decodes these bytes: a kind u8, and then u64 fields.
// Empty content selects the group's Raft snapshot. One kind requests only the group's *position*, from which the next
// incremental backup starts.

import { readJson } from '../../proto/json-frames.js';
import { hasFields, isNonNegativeInteger as isCount, isListOf, isString } from '../../proto/json-validators.js';
import { malformed, readU64 } from '../../proto/table-reader.js';

const KIND = { full: 1, incremental: 2, position: 3 };
/** A position reply: the cluster id (16 bytes), four u64 fields and two flags, as `decodePositionReply` names them. */
const POSITION_REPLY_BYTES = 50;

/** Where one group was at a restore point: its positions in its Raft log, change log and idempotency queue. */
export interface GroupPosition {
  readonly group: number;
  readonly index: number;
  readonly changeLog: number;
  readonly queue: number;
  /** The revision of the user accounts, or zero. */
  readonly users: number;
  /** True if locked keys have committed writes that the change log does not have yet. */
  readonly hasPendingRows: boolean;
}

/** All that an incremental backup needs to know about the restore point before it. */
export interface PointPositions {
  readonly cluster: string;
  readonly timeMs: number;
  readonly groups: readonly GroupPosition[];
}

export interface PositionReply extends Omit<GroupPosition, 'group'> {
  readonly cluster: string;
  /** False if the change log will not have the writes that follow. */
  readonly isRecording: boolean;
}

/** Requests a `PositionReply`. */
export const POSITION_CONTENT: Uint8Array = Uint8Array.of(KIND.position);

/** The node that makes a backup file, and its incarnation. See docs/internals/snapshot-format.md. */
export interface BackupOrigin {
  readonly node: number;
  readonly incarnation: string;
}

/** @param timeMs - The Unix time that the backup records. */
export function encodeFullContent(timeMs: number, origin?: BackupOrigin): Uint8Array {
  return encodeContent(KIND.full, [timeMs, origin?.node ?? 0, BigInt(`0x${origin?.incarnation ?? 0}`)]);
}

/** @param since - Undefined if a split has created the group after the restore point at `sinceMs`. */
export function encodeIncrementalContent(
  timeMs: number,
  sinceMs: number,
  since: GroupPosition | undefined,
): Uint8Array {
  const { index = 0, changeLog = 0, queue = 0 } = since ?? {};
  return encodeContent(KIND.incremental, [timeMs, sinceMs, index, changeLog, queue]);
}

function encodeContent(kind: number, fields: readonly (number | bigint)[]): Uint8Array {
  const bytes = Buffer.alloc(1 + 8 * fields.length);
  bytes[0] = kind;
  for (const [i, field] of fields.entries()) bytes.writeBigUInt64LE(BigInt(field), 1 + 8 * i);
  return bytes;
}

/** @throws ERAFT_BAD_REQUEST */
export function decodePositionReply(bytes: Uint8Array): PositionReply {
  if (bytes.length !== POSITION_REPLY_BYTES) throw malformed('a backup position has the wrong length');
  return {
    cluster: Buffer.from(bytes.subarray(0, 16)).toString('hex'),
    index: readU64(bytes, 16),
    changeLog: readU64(bytes, 24),
    queue: readU64(bytes, 32),
    users: readU64(bytes, 40),
    isRecording: bytes[48] === 1,
    hasPendingRows: bytes[49] === 1,
  };
}

const isPointPositions = hasFields({
  cluster: isString,
  timeMs: isCount,
  groups: isListOf(hasFields({ group: isCount, index: isCount, changeLog: isCount, queue: isCount })),
});

/** @throws ERAFT_BAD_REQUEST */
export function parsePointPositions(json: string): PointPositions {
  const positions = readJson(json);
  if (!isPointPositions(positions)) throw malformed('the positions of a restore point lack required fields');
  return positions as PointPositions;
}
