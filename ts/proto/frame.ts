// The header that all client frames share, and the frame kinds.
//
// ts/proto contains the codecs for everything that processes exchange. Encoders return whole frames. Decoders return
// plain values or cursors over a validated body, and throw only ERAFT_BAD_REQUEST for invalid input. The module has no
// sockets, retries or request handling. It may import ts/base, the types and constants of ts/raft and ts/tls, and
// ./generated, which `npm run proto` writes.
//
// Read this file first, then connection-frames.ts, command-batch.ts and result-batch.ts. docs/internals/protocol.md
// specifies the protocol.
import { putU32, u16At, u32At } from './integers.js';
import { malformed } from './table-reader.js';

export const FRAME_HEADER_BYTES = 16;
export const FRAME_GROUP_OFFSET = 4;
const FRAME_REQUEST_OFFSET = 8;
export const FRAME_DEADLINE_OFFSET = 12;

/** The id of the meta group. Frames that do not address keys use this group id too. */
export const META_GROUP = 1;

export const PROTOCOL_VERSION_MIN = 2;
export const PROTOCOL_VERSION_MAX = 2;

/** Frame kinds. Clients send the kinds below 128, and nodes those above. Each comment names the body's table. */
export const FRAME = {
  hello: 1, // Hello
  write: 2, // CommandBatch
  read: 3, // ReadBatch
  scan: 4, // ScanRequest
  status: 5, // empty
  closeReadSnapshot: 6, // CloseReadSnapshot
  backup: 8, // BackupRequest
  compact: 9, // empty
  members: 10, // JsonBody
  shards: 11, // empty
  placement: 12, // JsonBody
  watch: 13, // ChangeRequest
  users: 14, // JsonBody
  crossShardSnapshot: 15, // JsonBody
  consistency: 20, // JsonBody
  cancelWatch: 27, // empty; has the request id of the watch, and no response of its own
  events: 45, // JsonBody
  backupControl: 46, // JsonBody
  bundle: 128, // other frames, in either direction; see bundle.ts
  welcome: 129, // Welcome
  writeReply: 130, // ResultBatch
  readReply: 131, // ReadResult
  scanPage: 132, // ScanPage
  statusReply: 133, // StatusReply
  readSnapshotClosed: 134, // empty
  leader: 135, // Leader; unsolicited
  backupChunk: 136, // BackupReply
  compactReply: 137, // CompactReply
  membersReply: 138, // JsonBody
  shardMap: 139, // ShardMap
  shardLayout: 140, // JsonBody
  changes: 141, // ChangePage
  usersReply: 142, // JsonBody
  crossShardSnapshotReply: 143, // JsonBody
  consistencyReply: 148, // JsonBody
  eventsReply: 173, // JsonBody
  backupControlReply: 174, // JsonBody
  error: 255, // ErrorReply
} as const;

/** The header of a frame. A frame is a WebSocket message, part of a bundle, or a call on the in-process transport. */
export interface FrameHeader {
  readonly kind: number;
  /** The Raft group, and therefore the shard, that the frame addresses. */
  readonly group: number;
  /** An id that the client chooses and the response repeats. Zero in unsolicited frames. */
  readonly request: number;
  /** How long the client will wait, measured from receipt. Undefined in responses, and if the node may choose. */
  readonly deadlineMs: number | undefined;
}

/**
 * Decodes the header of a frame, except for the route (see `readNeighbor`).
 *
 * ```text
 * 0      1       2          4       8         12            16
 * | kind | route | neighbor | group | request | deadline_ms | body …
 * ```
 *
 * @throws ERAFT_BAD_REQUEST if the frame is shorter than a header.
 */
export function readFrameHeader(frame: Uint8Array): FrameHeader {
  if (frame.length < FRAME_HEADER_BYTES)
    throw malformed(`the frame has ${frame.length} bytes, but its header needs ${FRAME_HEADER_BYTES}`);
  const kind = frame[0] ?? 0;
  return {
    kind,
    group: u32At(frame, FRAME_GROUP_OFFSET),
    request: u32At(frame, FRAME_REQUEST_OFFSET),
    deadlineMs: u32At(frame, FRAME_DEADLINE_OFFSET) || undefined,
  };
}

/** Writes the 16-byte header at `offset`. */
export function writeFrameHeader(
  frame: Uint8Array,
  offset: number,
  kind: number,
  group: number,
  requestId: number,
  deadlineMs: number,
): void {
  frame[offset] = kind;
  frame[offset + 1] = 0;
  frame[offset + 2] = 0;
  frame[offset + 3] = 0;
  putU32(frame, offset + FRAME_GROUP_OFFSET, group);
  putU32(frame, offset + FRAME_REQUEST_OFFSET, requestId);
  putU32(frame, offset + FRAME_DEADLINE_OFFSET, deadlineMs);
}

/** Returns the request id without decoding the rest of the header. */
export function readRequestId(frame: Uint8Array): number {
  return u32At(frame, FRAME_REQUEST_OFFSET);
}

/**
 * The group of the shard that follows another in key order, or `'none'` after the last shard. A node compares the
 * sender's view with its own, to detect that the sender has missed a split.
 */
export type Neighbor = number | 'none';
const ROUTE = { lastShard: 1, neighbor: 2 } as const;

/** Returns undefined if the sender did not state the neighbor. */
export function readNeighbor(frame: Uint8Array): Neighbor | undefined {
  if (frame[1] === ROUTE.lastShard) return 'none';
  return frame[1] === ROUTE.neighbor ? u16At(frame, 2) : undefined;
}

/** Writes the route and neighbor fields of the header. Does nothing if the group id does not fit in two bytes. */
export function stampNeighbor(frame: Uint8Array, neighbor: Neighbor): void {
  if (neighbor === 'none') frame[1] = ROUTE.lastShard;
  else if (neighbor <= 0xffff) putU32(frame, 0, (frame[0] ?? 0) | (ROUTE.neighbor << 8) | (neighbor << 16));
}

/** Returns the body of a frame without copying it. */
export function frameBody(frame: Uint8Array): Uint8Array {
  return new Uint8Array(frame.buffer, frame.byteOffset + FRAME_HEADER_BYTES, frame.length - FRAME_HEADER_BYTES);
}

/** Returns a new frame with a header and a copy of `body`. */
export function encodeFrame(
  kind: number,
  group: number,
  requestId: number,
  deadlineMs: number,
  body: Uint8Array,
): Uint8Array {
  const frame = new Uint8Array(FRAME_HEADER_BYTES + body.length);
  writeFrameHeader(frame, 0, kind, group, requestId, deadlineMs);
  frame.set(body, FRAME_HEADER_BYTES);
  return frame;
}

/** Copies into Node's buffer pool, because a separate allocation would be much of the cost of a small request. */
export function copyFrame(frame: Uint8Array): Uint8Array {
  const copy = Buffer.allocUnsafe(frame.length);
  copy.set(frame);
  return copy;
}
