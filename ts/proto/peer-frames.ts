// Codecs for the frames between nodes (proto/peer.fbs): the frame prefix, Raft messages and forwarded client frames.
// The other frames are in peer-hello.ts and snapshot-frames.ts.
//
// ```text
// 0        4             8          12     13        14     16         20           24
// | length | head_length | body_crc | kind | version | zero | sequence | prefix_crc | head … | tail … |
// ```
//
// Integers are little-endian. `length` is the size of head and tail. `sequence` numbers the frames of a connection,
// from 0. Both checksums are CRC-32: `prefix_crc` covers the preceding 20 bytes, and `body_crc` covers head and tail.
// Log records and snapshot chunks have their own checksums, which the receiver verifies, so `body_crc` excludes those
// tails to avoid reading bulk data twice.

import { crc32 } from 'node:zlib';
import type { OwnBytes } from '../base/bytes.js';
import type { Random } from '../base/clock.js';
import { type Entry, HEALTH, type Health, type Message } from '../raft/messages.js';
import { putU32, u16At, u32At } from './integers.js';
import { malformed, readU64, TableReader, writeI64 } from './table.js';

export const PEER_PREFIX_BYTES = 24;
const PEER_VERSION = 1;
export const PEER_FRAME = {
  hello: 1,
  raft: 2,
  forward: 3,
  forwarded: 4,
  snapshotOffer: 5,
  snapshotWant: 6,
  snapshotChunk: 7,
  refusal: 8,
  question: 9,
  answer: 10,
  groupWords: 11,
} as const;

const BODY_CRC_AT = 8;
const NUMBER_AT = 16;
const PREFIX_CRC_AT = 20;
/** The frame kinds whose tails have their own checksums. */
const CHECKED_TAILS: ReadonlySet<number> = new Set([PEER_FRAME.raft, PEER_FRAME.snapshotChunk]);

export interface PeerPrefix {
  readonly length: number;
  readonly headLength: number;
  readonly bodyCrc: number;
  readonly kind: number;
  /** The frame's sequence number on its connection. */
  readonly number: number;
}

/**
 * Decodes and validates a prefix, so that a corrupt length is rejected before any memory is allocated for the frame.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export function readPeerPrefix(bytes: Uint8Array, at: number, frameBytesMax: number): PeerPrefix {
  const version = bytes[at + 13] ?? 0;
  if (version !== PEER_VERSION) throw malformed(`unsupported frame version ${version}, expected ${PEER_VERSION}`);
  if (crc32(bytes.subarray(at, at + PREFIX_CRC_AT)) !== u32At(bytes, at + PREFIX_CRC_AT)) {
    throw malformed('frame prefix checksum mismatch');
  }
  const length = u32At(bytes, at);
  const headLength = u32At(bytes, at + 4);
  const kind = bytes[at + 12] ?? 0;
  if (kind < PEER_FRAME.hello || kind > PEER_FRAME.groupWords) throw malformed(`unknown frame kind ${kind}`);
  if (u16At(bytes, at + 14) !== 0) throw malformed('reserved bits are set in the frame prefix');
  if (length > frameBytesMax) throw malformed(`the frame has ${length} bytes; the limit is ${frameBytesMax}`);
  if (headLength > length) throw malformed(`the head length ${headLength} exceeds the frame length ${length}`);
  const bodyCrc = u32At(bytes, at + BODY_CRC_AT);
  return { length, headLength, bodyCrc, kind, number: u32At(bytes, at + NUMBER_AT) };
}

/** @throws ERAFT_BAD_REQUEST if head and tail do not match the checksum in the prefix. */
export function checkPeerBody({ kind, bodyCrc }: PeerPrefix, head: Uint8Array, tail: Uint8Array): void {
  if (bodyCrcOf(kind, head, tail) !== bodyCrc) throw malformed('frame body checksum mismatch');
}

function bodyCrcOf(kind: number, head: Uint8Array, tail: Uint8Array): number {
  const crc = crc32(head);
  return tail.length === 0 || CHECKED_TAILS.has(kind) ? crc : crc32(tail, crc);
}

/**
 * Fills in the prefix of `frame`, which must consist of space for the prefix followed by the head. The tail is sent
 * separately. The connection that sends the frame completes the prefix with `stampPeerFrameSequence`.
 *
 * @param tail - The tail's bytes. For log records and snapshot chunks, which have their own checksums, pass only the
 *   length.
 */
export function sealPeerFrame(frame: Uint8Array, kind: number, tail: Uint8Array | number): Uint8Array {
  const headLength = frame.length - PEER_PREFIX_BYTES;
  const bytes = typeof tail === 'number' ? NOTHING : tail;
  putU32(frame, 0, headLength + (typeof tail === 'number' ? tail : tail.length));
  putU32(frame, 4, headLength);
  putU32(frame, BODY_CRC_AT, bodyCrcOf(kind, frame.subarray(PEER_PREFIX_BYTES), bytes));
  frame[12] = kind;
  frame[13] = PEER_VERSION;
  return frame;
}

/** Writes the sequence number and the prefix checksum into a sealed frame. */
export function numberPeerFrame(sealed: Uint8Array, number: number): void {
  putU32(sealed, NUMBER_AT, number);
  putU32(sealed, PREFIX_CRC_AT, crc32(sealed.subarray(0, PREFIX_CRC_AT)));
}

const NOTHING = new Uint8Array(0);

/** An outgoing Raft message. `recordBytes` is the size of its records in the tail, which is zero except for appends. */
export interface OutgoingMessage {
  readonly group: number;
  readonly message: Message;
  readonly recordBytes: number;
}

/**
 * A received Raft message. The `entries` of an append start empty. The caller fills them in after it has validated the
 * records at [start, end) in the tail.
 */
export interface IncomingMessage {
  readonly group: number;
  readonly message: Message;
  readonly entries: Entry[];
  readonly start: number;
  readonly end: number;
}

/** The wire number of a message type is its index here plus one. Never reorder this list. */
const TYPES = [
  'preVote',
  'vote',
  'preVoteReply',
  'voteReply',
  'append',
  'heartbeat',
  'appendReply',
  'heartbeatReply',
  'snapshot',
  'timeoutNow',
] as const satisfies readonly Message['type'][];
const TYPE_NUMBER = new Map<string, number>(TYPES.map((type, i) => [type, i + 1]));
/** Message flags. Bits 2 and 3 of a reply hold the sender's disk health. */
const GRANTED = 1;
const HANDED_OVER = 2;
const HEALTH_SHIFT = 2;
const FLAGS_MAX = 15;

export const RAFT_MESSAGE_BYTES = 112;
const RAFT_MESSAGES_MAX = 65_536; // per frame
const VECTOR_AT = 32;

/**
 * Encodes the prefix and head of a RaftFrame, without the tail. This is a hot path, so the FlatBuffer is written
 * without a builder.
 *
 * ```text
 * head: 0 root offset = 16 | 10 vtable {6, 8, 4} | 16 table {to vtable 6, to vector 8} | 28 count | 32 messages …
 * ```
 */
export function encodeRaftFrame(messages: readonly OutgoingMessage[]): OwnBytes {
  // Use Node's buffer pool, because a separate allocation would cost more than the encoding itself.
  const { buffer, byteOffset, length } = Buffer.allocUnsafe(
    PEER_PREFIX_BYTES + VECTOR_AT + messages.length * RAFT_MESSAGE_BYTES,
  );
  const frame = new Uint8Array(buffer, byteOffset, length).fill(0);
  const view = new DataView(buffer, byteOffset + PEER_PREFIX_BYTES, length - PEER_PREFIX_BYTES);
  view.setUint32(0, 16, true);
  view.setUint16(10, 6, true);
  view.setUint16(12, 8, true);
  view.setUint16(14, 4, true);
  view.setInt32(16, 6, true);
  view.setUint32(20, 8, true);
  view.setUint32(28, messages.length, true);
  let tailBytes = 0;
  let at = VECTOR_AT;
  for (const outgoing of messages) {
    writeMessage(view, at, outgoing);
    tailBytes += outgoing.recordBytes;
    at += RAFT_MESSAGE_BYTES;
  }
  sealPeerFrame(frame, PEER_FRAME.raft, tailBytes);
  return frame;
}

function writeMessage(view: DataView, at: number, { group, message: m, recordBytes }: OutgoingMessage): void {
  view.setUint8(at, TYPE_NUMBER.get(m.type) ?? 0);
  view.setUint8(at + 1, flagsOf(m));
  view.setUint32(at + 4, group, true);
  writeI64(view, at + 8, m.from);
  writeI64(view, at + 16, m.to);
  writeI64(view, at + 24, m.term);
  if ('session' in m) writeI64(view, at + 32, m.session);
  if ('index' in m) writeI64(view, at + 40, m.index);
  if ('logTerm' in m) writeI64(view, at + 48, m.logTerm);
  if ('last' in m) writeI64(view, at + 56, m.last);
  if ('commit' in m) writeI64(view, at + 64, m.commit);
  if ('truncatable' in m) writeI64(view, at + 72, m.truncatable);
  if ('round' in m) writeI64(view, at + 80, m.round);
  if ('hintIndex' in m) writeI64(view, at + 88, m.hintIndex);
  if ('hintTerm' in m) writeI64(view, at + 96, m.hintTerm);
  view.setUint32(at + 104, recordBytes, true);
}

function flagsOf(m: Message): number {
  if ('handedOver' in m) return m.handedOver ? HANDED_OVER : 0;
  const granted = 'granted' in m && m.granted ? GRANTED : 0;
  return 'health' in m ? granted | (HEALTH.indexOf(m.health) << HEALTH_SHIFT) : granted;
}

/**
 * Decodes the messages of a RaftFrame. Their records are concatenated in the tail, in message order.
 *
 * @throws ERAFT_BAD_REQUEST if a message is invalid, or the record lengths do not add up to the tail length.
 */
export function decodeRaftFrame(head: Uint8Array, tailLength: number): IncomingMessage[] {
  const table = new TableReader(head);
  const vector = table.vector(0, RAFT_MESSAGE_BYTES);
  const { count } = vector;
  if (count > RAFT_MESSAGES_MAX) throw malformed(`the frame has ${count} Raft messages; the limit is ${RAFT_MESSAGES_MAX}`);
  const messages: IncomingMessage[] = [];
  let start = 0;
  for (let i = 0; i < count; i++) {
    const incoming = readMessage(head, vector.start + i * RAFT_MESSAGE_BYTES, start);
    if (incoming.end > tailLength) throw malformed('log records extend past the end of the tail');
    messages.push(incoming);
    start = incoming.end;
  }
  if (start !== tailLength) throw malformed(`${tailLength - start} trailing bytes after the last log record`);
  return messages;
}

function readMessage(head: Uint8Array, at: number, start: number): IncomingMessage {
  const type = TYPES[(head[at] ?? 0) - 1];
  if (type === undefined) throw malformed(`unknown Raft message type ${head[at] ?? 0}`);
  const flags = head[at + 1] ?? 0;
  if (flags > FLAGS_MAX) throw malformed(`unknown Raft message flags ${flags}`);
  const entries: Entry[] = [];
  const message = readBody(head, at, type, flags, entries);
  if (message.from === 0 || message.to === 0) throw malformed('a Raft message has a zero sender or recipient id');
  const recordBytes = u32At(head, at + 104);
  if (message.type === 'append') {
    if (message.last < message.index) throw malformed('the last index of an append is below its previous index');
    if (recordBytes > 0 !== message.last > message.index) throw malformed('the index range of an append does not match its records');
  } else if (recordBytes > 0) throw malformed(`a ${type} message must not carry log records`);
  return { group: u32At(head, at + 4), message, entries, start, end: start + recordBytes };
}

function readBody(head: Uint8Array, at: number, type: Message['type'], flags: number, entries: Entry[]): Message {
  const granted = (flags & GRANTED) !== 0;
  const health = HEALTH[flags >> HEALTH_SHIFT] as Health;
  const from = readU64(head, at + 8);
  const to = readU64(head, at + 16);
  const term = readU64(head, at + 24);
  const session = readU64(head, at + 32);
  const index = readU64(head, at + 40);
  const logTerm = readU64(head, at + 48);
  const commit = readU64(head, at + 64);
  const truncatable = readU64(head, at + 72);
  const round = readU64(head, at + 80);
  switch (type) {
    case 'preVote':
    case 'vote':
      return { type, from, to, term, index, logTerm, handedOver: (flags & HANDED_OVER) !== 0 };
    case 'preVoteReply':
    case 'voteReply':
      return { type, from, to, term, granted };
    case 'append': {
      const last = readU64(head, at + 56);
      return { type, from, to, term, session, commit, truncatable, round, index, logTerm, entries, last };
    }
    case 'heartbeat':
      return { type, from, to, term, session, commit, truncatable, round };
    case 'snapshot':
      return { type, from, to, term, session, commit, truncatable, round, index, logTerm };
    case 'appendReply': {
      const hintIndex = readU64(head, at + 88);
      const hintTerm = readU64(head, at + 96);
      return { type, from, to, term, session, granted, index, hintIndex, hintTerm, round, health };
    }
    case 'heartbeatReply':
      return { type, from, to, term, session, index, round, health };
    case 'timeoutNow':
      return { type, from, to, term };
  }
}

/**
 * Returns the first id for this process's forwarded requests or snapshot transfers. It is random, so that a late
 * response to an earlier process of this node matches no pending request. It is at most 2^52, which leaves half of the
 * safe integers to count through.
 */
export function firstNumber(random: Random): number {
  return 1 + Math.floor(random() * 2 ** 52);
}

export interface ForwardHead {
  /** An id that the forwarding node chooses and the reply repeats. Different processes use different ids. */
  readonly request: number;
  /** The time that remains of the client's timeout. Zero in replies. */
  readonly deadlineMs: number;
}

/**
 * Encodes the prefix and head of a forwarded request or its reply. The tail is a client frame.
 *
 * ```text
 * head: 0 root offset = 16 | 8 vtable {8, 16, 8, 4} | 16 table {to vtable 8, deadline, request}
 * ```
 */
export function encodeForward(kind: 3 | 4, { request, deadlineMs }: ForwardHead, tail: Uint8Array): Uint8Array {
  const frame = new Uint8Array(PEER_PREFIX_BYTES + 32);
  const view = new DataView(frame.buffer, PEER_PREFIX_BYTES);
  view.setUint32(0, 16, true);
  view.setUint16(8, 8, true);
  view.setUint16(10, 16, true);
  view.setUint16(12, 8, true);
  view.setUint16(14, 4, true);
  view.setInt32(16, 8, true);
  view.setUint32(20, deadlineMs, true);
  writeI64(view, 24, request);
  return sealPeerFrame(frame, kind, tail);
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeForward(head: Uint8Array): ForwardHead {
  const table = new TableReader(head);
  return { request: table.u64(0), deadlineMs: table.u32(1) };
}

/**
 * Wraps a client frame that a joining node and a member exchange on the peer port.
 *
 * @param kind - `PEER_FRAME.joinRequest` or `PEER_FRAME.joinReply`.
 */
export function encodeGuestFrame(kind: number, frame: Uint8Array): Uint8Array {
  const sealed = new Uint8Array(PEER_PREFIX_BYTES + frame.length);
  sealed.set(frame, PEER_PREFIX_BYTES);
  return sealPeerFrame(sealed, kind, 0);
}
