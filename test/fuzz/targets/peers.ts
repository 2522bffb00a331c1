// Fuzz targets for frames between nodes, IPC messages between processes that share a data directory, and the payloads
// of log entries. Each item of `PEERS` pairs a decoder with valid samples, which the fuzzer mutates; see `Decoder`. The
// values in the samples are arbitrary. ts/proto/peer-frames.ts describes the layout of a peer frame: a prefix, a head
// (the message) and a tail (bulk data).
import assert from 'node:assert/strict';
import type { Socket } from 'node:net';
import { crc32 } from 'node:zlib';
import { IpcChannel } from '../../../ts/embed/shared/ipc-channel.js';
import { type ControlMessage, decodeControlMessages } from '../../../ts/proto/control-messages.js';
import { decodeGroupConf, encodeGroupConf, initialConf, ROLE } from '../../../ts/proto/group-conf.js';
import {
  decodeForward,
  decodeRaftFrame,
  encodeForward,
  encodePeerFrame,
  encodeRaftFrame,
  FrameReader,
  PEER_FRAME,
  PEER_PREFIX_BYTES,
  readPeerPrefix,
  stampPeerFrameSequence,
} from '../../../ts/proto/peer-frames.js';
import {
  decodePeerHello,
  decodePeerRefusal,
  encodePeerHello,
  encodePeerRefusal,
} from '../../../ts/proto/peer-hello.js';
import { decodeReadRounds, encodeReadRounds } from '../../../ts/proto/read-round-frames.js';
import {
  decodeSnapshotAck,
  decodeSnapshotChunk,
  decodeSnapshotFrame,
  decodeSnapshotOffer,
  encodeSnapshotAck,
  encodeSnapshotChunk,
  encodeSnapshotOffer,
} from '../../../ts/proto/snapshot-frames.js';
import type { Message } from '../../../ts/raft/messages.js';
import { BatchWriter, decodeBatch, type JournalBatch } from '../../../ts/state-machine/batch.js';
import { unpackPieces } from '../../../ts/state-machine/snapshot-framing.js';
import { bufferOf, decoder, hasErrorCode, streamDecoder, type Target } from '../decoder.js';
import { afterHeader, DIRECTORY_ID, EMPTY, HEX_ID, jsonOf, KEY_A, KEY_M } from './helpers.js';

/** Builds a `Decoder` for the head of a peer frame. See `afterHeader` for the parameters. */
const peerFrameDecoder = afterHeader(PEER_PREFIX_BYTES);
/** The same, for an encoding without a prefix. */
const payloadDecoder = afterHeader(0);
/** The size limit that the frame reader is given. */
const FRAME_BYTES_MAX = 48;
/** The size of the tail that the Raft frame decoder is told to assume. */
const TAIL_BYTES = 64;
const FORWARD = { requestId: 1, deadlineMs: 2 };
const OFFER = { transferId: 1, group: 2, term: 4, index: 5, logTerm: 3, id: HEX_ID, bytes: 7 };
const MESSAGE_FIELDS = {
  from: 1,
  to: 2,
  term: 3,
  session: 4,
  commit: 5,
  compactionLimit: 1,
  index: 7,
  logTerm: 2,
};
const APPEND: Message = { ...MESSAGE_FIELDS, type: 'append', entries: [], last: 8 };
const NON_APPEND_MESSAGES: Message[] = [
  { ...MESSAGE_FIELDS, type: 'vote', isTransfer: true },
  { ...MESSAGE_FIELDS, type: 'snapshot' },
];
const READ_ROUND = { from: 1, to: 2, term: 3, session: 4, commit: 5, round: 6 };
const CONTROL_MESSAGES: ControlMessage[] = [
  { type: 'createReplica', group: 2, replica: 3, isVoter: true, index: 4, conf: 'AA==', start: 'é' },
  { type: 'place', group: 2, nodes: [1, 2], confIndex: 3 },
  { type: 'load', group: 1, utilizationPercent: 90, leaders: [{ group: 2, opsPerSecond: 100 }] },
  { type: 'digest', group: 1, sums: [5] },
  {
    type: 'ping',
    group: 1,
    sentAt: 5,
    roomBytes: 0,
    reserve: { bytes: 8, leftBytes: 7 },
    links: [],
    replicationFault: { kind: 'behind', groups: [2], durationMs: 9 },
  },
  { type: 'ping', group: 1, sentAt: 5, roomBytes: 7, links: [{ node: 2, roundTripMs: 3 }, { node: 3 }] },
  { type: 'pong', group: 1, sentAt: 5 },
  { type: 'unreachableCount', group: 1, confIndex: 2, count: 1 },
  { type: 'replicaTask', group: 2, term: 1, id: 1, task: 'digest', index: 2, isUrgent: false },
  { type: 'replicaTaskReport', group: 2, term: 1, id: 1, status: { kind: 'digested', digest: 'ab' } },
  { type: 'leaseRequest', group: 2, term: 1, replica: 2, holderId: 7, sentAt: 5 },
  {
    type: 'leaseGrant',
    group: 2,
    term: 1,
    replica: 2,
    holderId: 7,
    sentAt: 5,
    durationMs: 500,
    index: 2,
    logTimeHorizon: 9,
  },
  { type: 'leaseReturn', group: 2, replica: 2, holderId: 7 },
  { type: 'clock', group: 1, sentAtMonotonicMs: 2, sentAtUnixMs: 3, unixMs: 4 },
  { type: 'quiesce', group: 2, term: 1, index: 2 },
  { type: 'split', group: 2, id: 3, key: 'm' },
  { type: 'damageNotice', group: 2, hasState: false, firstIndex: 3, snapshotIndexMin: 4 },
  { type: 'damageReply', group: 2, index: 4 },
  { type: 'copyRequest', group: 2, id: 3, purpose: 'discard' },
  {
    type: 'copyConfirmation',
    group: 2,
    id: 3,
    replica: 1,
    index: 4,
    end: 'm',
    system: false,
    nodes: [1],
    learners: [],
  },
  { type: 'discardSources', group: 2, id: 3, term: 1, index: 2, members: [1, 2] },
  { type: 'termStart', group: 2, term: 1, index: 2 },
];

/** Rewrites the sequence number and checksum of every frame in place, so that mutated frames get past those checks. */
function repairFrames(bytes: Buffer): Buffer {
  for (let offset = 0, sequence = 0; offset + PEER_PREFIX_BYTES <= bytes.length; sequence++) {
    // The prefix has the length of head and tail at offset 0, and their checksum at offset 8.
    const end = offset + PEER_PREFIX_BYTES + bytes.readUInt32LE(offset);
    bytes.writeUInt32LE(crc32(bytes.subarray(offset + PEER_PREFIX_BYTES, end)), offset + 8);
    stampPeerFrameSequence(bytes.subarray(offset), sequence);
    offset = end;
  }
  return bytes;
}

function readFrames(chunks: readonly Buffer[]): unknown[] {
  const [reader, results] = [new FrameReader(FRAME_BYTES_MAX), [] as unknown[]];
  for (const chunk of chunks)
    reader.push(chunk, (kind, head, tail) => results.push([kind, head.slice(), tail.slice()]));
  // No input may make the reader allocate more than one frame of the maximum size.
  assert.ok(reader.freeSpace().buffer.byteLength <= PEER_PREFIX_BYTES + FRAME_BYTES_MAX);
  return results;
}

/** Feeds the chunks to an IpcChannel through a fake socket. Returns undefined if the channel rejects them. */
function readIpcMessages(chunks: readonly Buffer[]): unknown[] | undefined {
  const listeners = new Map<string, (chunk: Buffer) => void>();
  const socket = {
    destroyed: false,
    unref: () => socket,
    on: listeners.set.bind(listeners),
    destroy: () => {
      socket.destroyed = true;
    },
  };
  const results: unknown[] = [];
  const collect = (message: unknown): void => void results.push(message);
  new IpcChannel(socket as unknown as Socket, {
    onFrame: collect,
    onMessage: collect,
    onClose: () => undefined,
  });
  for (const chunk of chunks) listeners.get('data')?.(chunk);
  return socket.destroyed ? undefined : results;
}

async function readSnapshotPieces(chunks: readonly Buffer[]): Promise<Uint8Array[]> {
  async function* source(): AsyncGenerator<Buffer> {
    yield* chunks;
  }
  const [results, bytes] = [[] as Uint8Array[], Buffer.concat(chunks).length];
  for await (const piece of unpackPieces(source(), bytes)) results.push(piece);
  assert.equal(
    // Each piece is preceded by a 4-byte length.
    4 * results.length + Buffer.concat(results).length,
    bytes,
    'the decoded pieces must account for all input bytes',
  );
  return results;
}

const batchWriter = new BatchWriter();

function encodeBatch({ proposerId, sequence, commands }: JournalBatch): Uint8Array {
  for (const command of commands) batchWriter.add(command, command.length);
  return Buffer.from(batchWriter.finish(proposerId, sequence));
}

export const PEERS: Target = {
  'peer-stream': decoder({
    isExpectedError: hasErrorCode('ERAFT_BAD_REQUEST', 'ERAFT_VERSION'),
    samples: [
      Buffer.concat([
        encodeForward(PEER_FRAME.forwardRequest, FORWARD, KEY_A),
        KEY_A,
        encodePeerFrame(PEER_FRAME.joinRequest, KEY_M),
      ]),
    ],
    ...streamDecoder(readFrames),
    decode: (input) => readFrames([repairFrames(input)]),
  }),
  'peer-prefix': decoder({
    isExpectedError: hasErrorCode('ERAFT_BAD_REQUEST', 'ERAFT_VERSION'),
    samples: [encodePeerFrame(PEER_FRAME.joinRequest, KEY_M)],
    decode: (input) => readPeerPrefix(repairFrames(Buffer.concat([input], PEER_PREFIX_BYTES)), 0, FRAME_BYTES_MAX),
    check: ({ headLength, length }) => assert.ok(headLength <= length && length <= FRAME_BYTES_MAX),
  }),
  'peer-hello': peerFrameDecoder(decodePeerHello, encodePeerHello, {
    ...{ version: '0.1.0', levelMax: 1, bootstrapId: 'f', cluster: 'c', node: 1, to: 2, frameBytesMax: 4 },
    ...{
      directoryId: DIRECTORY_ID,
      knownDirectoryId: DIRECTORY_ID,
      incarnation: DIRECTORY_ID,
      knownIncarnation: DIRECTORY_ID,
      confirmedIncarnation: DIRECTORY_ID,
      isUninitialized: true,
    },
    ...{ clientAddress: 'a:1', peerAddress: 'a:2', labels: { zone: 'a' } },
  }),
  'peer-refusal': peerFrameDecoder(decodePeerRefusal, encodePeerRefusal, {
    code: 'ERAFT_CONFIG',
    subjectNode: 1,
    reason: 'why',
  }),
  raft: peerFrameDecoder(
    (head) =>
      decodeRaftFrame(head, TAIL_BYTES).map(({ group, message, start, end }) => ({
        group,
        message,
        recordBytes: end - start,
      })),
    encodeRaftFrame,
    ...NON_APPEND_MESSAGES.map((message) => [
      { group: 1, message, recordBytes: 0 },
      { group: 2, message: APPEND, recordBytes: TAIL_BYTES },
    ]),
  ),
  'read-rounds': peerFrameDecoder(decodeReadRounds, encodeReadRounds, [
    { group: 1, message: { type: 'readRound', ...READ_ROUND } },
    { group: 2, message: { type: 'readRoundReply', ...READ_ROUND } },
  ]),
  forward: peerFrameDecoder(decodeForward, (head) => encodeForward(PEER_FRAME.forwardRequest, head, EMPTY), FORWARD),
  'snapshot-offer': peerFrameDecoder(decodeSnapshotOffer, encodeSnapshotOffer, OFFER),
  'snapshot-ack': peerFrameDecoder(
    decodeSnapshotAck,
    encodeSnapshotAck,
    { kind: 'progress', group: 1, transferId: 2, nextChunk: 3 },
    { kind: 'rejected', group: 1, transferId: 2, code: 'ERAFT_IO', reason: 'why' },
    { kind: 'missing', group: 1 },
  ),
  'snapshot-chunk': peerFrameDecoder(decodeSnapshotChunk, (chunk) => encodeSnapshotChunk(chunk, 0), {
    group: 1,
    transferId: 2,
    chunkIndex: 3,
  }),
  'snapshot-frame': {
    samples: [encodeSnapshotOffer(OFFER)],
    // Byte 12 of the prefix is the frame's kind.
    decode: (frame) => decodeSnapshotFrame(frame[12] ?? 0, frame.subarray(PEER_PREFIX_BYTES)),
  },
  'control-messages': {
    samples: CONTROL_MESSAGES.map((message) => jsonOf([message])),
    decode: decodeControlMessages,
    allowsUnsafeNumbers: true,
  },
  'group-conf': payloadDecoder(decodeGroupConf, encodeGroupConf, initialConf([1, 2]), {
    ...initialConf([1]),
    members: new Map([[2 ** 32 + 1, { directoryId: DIRECTORY_ID, role: ROLE.voter, address: 'a:1' }]]),
    nextId: 2 ** 33,
    isInherited: true,
    splitLimits: { size: 2 ** 30, load: null },
    origin: { from: 2, by: 'size', limit: 5 },
    readLeaseMs: 0,
    backup: { target: '/backups', fullEveryMs: 1_000, retentionMs: 2_000 },
    verdict: { checkedAtMs: 2 ** 41, diverged: [2 ** 32 + 1], isDisputed: true, disputants: [2 ** 32 + 1] },
  }),
  'ipc-stream': {
    // Two messages, each after a u32 length: a client frame, and a zero byte followed by JSON.
    samples: [bufferOf('\x03\0\0\0abc\x15\0\0\0\0{"kind":"getReport"}')],
    ...streamDecoder(readIpcMessages),
    allowsUnsafeNumbers: true,
  },
  // The last two decoders belong to `ReplicatedStateMachine`: its log entries and its snapshot stream.
  'state-machine-batch': {
    ...payloadDecoder(decodeBatch, encodeBatch, {
      proposerId: 1,
      sequence: 2,
      commands: [KEY_A, EMPTY, Buffer.from(DIRECTORY_ID)],
    }),
    isExpectedError: hasErrorCode('ERAFT_DATA_DAMAGED'),
    allowsUnsafeNumbers: true,
  },
  'state-machine-snapshot': {
    samples: [bufferOf('\x05\0\0\0first\0\0\0\0\x05\0\0\0third')],
    ...streamDecoder(readSnapshotPieces),
    isExpectedError: hasErrorCode('ERAFT_DATA_DAMAGED'),
  },
};
