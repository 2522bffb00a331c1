// ts/proto: what travels between processes, as bytes: codecs of frames, batches, results, pages.
//
// In:   plain values and byte ranges. Out: whole frames, or cursors over a checked body.
// Not:  sockets, retries, meaning. A decoder answers bad bytes with one EraftError (ERAFT_BAD_REQUEST) and nothing else.
// May import: ts/base, types and constants of ts/raft, ./generated (made by `npm run proto`, never edited).
// Start here, then control-frames.ts, command-batch.ts and result-batch.ts. The prose is docs/protocol.md.
import { putU32, u32At } from './integers.js';
import { malformed } from './table.js';

export const FRAME_HEADER_BYTES = 16;

/** Where a store begins: with all keys in one group. Frames that are not about keys name it, too. */
export const DEFAULT_GROUP = 1;

export const PROTOCOL_VERSION_MIN = 1;
export const PROTOCOL_VERSION_MAX = 1;

/** Kinds of frames: below 128 from client to server, above it the answers. Body in brackets. */
export const FRAME = {
  hello: 1, // Hello
  write: 2, // CommandBatch
  read: 3, // ReadBatch
  scan: 4, // ScanRequest
  status: 5, // empty
  closeView: 6, // CloseView
  backup: 8, // BackupRequest
  compact: 9, // CompactRequest
  members: 10, // Members
  shards: 11, // empty
  placement: 12, // Members
  watch: 13, // ChangeRequest
  users: 14, // Members
  cut: 15, // Members
  welcome: 129, // Welcome
  written: 130, // ResultBatch
  values: 131, // ReadResult
  page: 132, // ScanPage
  statusReply: 133, // StatusReply
  viewClosed: 134, // empty
  leader: 135, // Leader; unasked, request 0
  backupPart: 136, // BackupReply
  compacted: 137, // CompactReply
  membersReply: 138, // Members
  shardMap: 139, // ShardMap
  configuration: 140, // Members
  changes: 141, // ChangePage
  usersReply: 142, // Members
  cutReply: 143, // Members
  error: 255, // ErrorReply
} as const;

/** The head of every frame: one WebSocket message, or one call of a local link. */
export interface FrameHeader {
  readonly kind: number;
  readonly group: number;
  /** Chosen by the client, repeated in the answer. 0: unasked. */
  readonly request: number;
  /** How long the client will wait, counted from receipt. 0 in answers. */
  readonly deadlineMs: number;
}

/**
 * Reads the head of a frame.
 *
 * ```text
 * 0      1           4       8         12            16
 * | kind | neighbour | group | request | deadline_ms | body …
 * ```
 * @throws ERAFT_BAD_REQUEST when it is too short
 */
export function readFrameHeader(frame: Uint8Array): FrameHeader {
  if (frame.length < FRAME_HEADER_BYTES) throw malformed(`${frame.length} bytes, the header alone has 16`);
  const kind = frame[0] ?? 0;
  return { kind, group: u32At(frame, 4), request: u32At(frame, 8), deadlineMs: u32At(frame, 12) };
}

/** Fills `frame[at .. at + 16)`. */
export function writeFrameHeader(
  frame: Uint8Array,
  at: number,
  kind: number,
  group: number,
  request: number,
  deadlineMs: number,
): void {
  frame[at] = kind;
  frame[at + 1] = 0;
  frame[at + 2] = 0;
  frame[at + 3] = 0;
  putU32(frame, at + 4, group);
  putU32(frame, at + 8, request);
  putU32(frame, at + 12, deadlineMs);
}

/** The request number alone. */
export function requestOf(frame: Uint8Array): number {
  return u32At(frame, 8);
}

/** Where the sender of a request believes that the shard ends: the group that follows it, or its own if none does. 0: not said. */
export function neighbourOf(frame: Uint8Array): number {
  return u32At(frame, 0) >>> 8;
}

/** Adds that to a header. A group that does not fit into three bytes is left out. */
export function stampNeighbour(frame: Uint8Array, neighbour: number): void {
  if (neighbour > 0xff_ffff) return;
  frame[1] = neighbour;
  frame[2] = neighbour >>> 8;
  frame[3] = neighbour >>> 16;
}

/** The body of a frame, a view. */
export function frameBody(frame: Uint8Array): Uint8Array {
  return new Uint8Array(frame.buffer, frame.byteOffset + FRAME_HEADER_BYTES, frame.length - FRAME_HEADER_BYTES);
}

/** A whole frame around `body`, which is copied. */
export function frameOf(
  kind: number,
  group: number,
  request: number,
  deadlineMs: number,
  body: Uint8Array,
): Uint8Array {
  const frame = new Uint8Array(FRAME_HEADER_BYTES + body.length);
  writeFrameHeader(frame, 0, kind, group, request, deadlineMs);
  frame.set(body, FRAME_HEADER_BYTES);
  return frame;
}
