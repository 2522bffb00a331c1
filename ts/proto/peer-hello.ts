// Codecs for the handshake between two nodes: the hello, and the refusal with which a node rejects it.
//
// The handshake detects a node whose data was wiped or rolled back, which Raft cannot tolerate. A wiped data directory
// has a new directory id. A rolled-back directory lacks an incarnation that the peers remember.
import { Builder } from 'flatbuffers';
import { ERRORS, type ErrorCode, errorCodeFromWire } from '../base/errors.js';
import type { Labels } from '../base/labels.js';
import { DurablePosition as PositionTable } from './generated/peer/durable-position.js';
import { Hello } from './generated/peer/hello.js';
import { Refusal as RefusalTable } from './generated/peer/refusal.js';
import { DURABLE_POSITION, HELLO, REFUSAL } from './generated/peer/slots.js';
import { optionalOffset, optionalString } from './optional-fields.js';
import { finishPeerFrame, PEER_FRAME } from './peer-frames.js';
import { malformed, TableReader } from './table-reader.js';

/** 16 hex digits. */
export type DirectoryId = string;

/** The sender's identity, and the facts that it has recorded about the receiver. */
export interface PeerHello {
  /** The sender's eraft version. */
  readonly version: string;
  /** The highest feature level that the sender supports. */
  readonly levelMax: number;
  /** Only nodes with the same bootstrap id can form a cluster. */
  readonly bootstrapId: string;
  readonly node: number;
  readonly directoryId: DirectoryId;
  /** The node id that the sender expects the receiver to have. */
  readonly to: number;
  readonly clientAddress: string | undefined;
  readonly peerAddress: string | undefined;
  /** True if the sender has never voted or acknowledged an entry. */
  readonly isUninitialized: boolean;
  /** The directory id that the sender has persisted for the receiver's node id. Null if there is none. */
  readonly knownDirectoryId: DirectoryId | null;
  readonly frameBytesMax: number;
  /** 16 hex digits. A changed value means that the node has restarted. */
  readonly incarnation: string;
  /** The cluster id. Undefined if the sender does not know it yet. */
  readonly cluster: string | undefined;
  /** The last incarnation of the receiver that the sender has recorded. Null if there is none. */
  readonly knownIncarnation: string | null;
  /** The sender's confirmation that it was not rolled back: the `knownIncarnation` in the receiver's hello, if any. */
  readonly confirmedIncarnation: string | null;
  /** The sender's placement labels, such as its zone. */
  readonly labels: Labels;
  /** The last position that the receiver has reported to the sender, if any. */
  readonly knownDurablePosition?: DurablePosition | undefined;
}

/** See ts/multiraft/membership/durable-position.ts. */
export interface DurablePosition {
  readonly group: number;
  readonly replica: number;
  readonly index: number;
}

/** The reason why a node rejects a peer. */
export interface PeerRefusal {
  readonly code: ErrorCode;
  /** The node whose directory id does not match the sender's record, if that is the reason. */
  readonly subjectNode?: number | undefined;
  readonly reason: string;
}

export const PEER_HELLO_BYTES_MAX = 4096;
const TEXT_BYTES_MAX = 1024;
const DIRECTORY_ID_DIGITS = 16;
/** What the decoder reads if the field is absent. */
const ABSENT_DIRECTORY_ID = '0'.repeat(DIRECTORY_ID_DIGITS);

/** Encodes a whole hello frame. */
export function encodePeerHello(hello: PeerHello): Uint8Array {
  const builder = new Builder(512);
  const version = builder.createString(hello.version);
  const bootstrapId = builder.createString(hello.bootstrapId);
  const cluster = optionalString(builder, hello.cluster);
  const clientAddress = optionalString(builder, hello.clientAddress);
  const peerAddress = optionalString(builder, hello.peerAddress);
  const labels = builder.createString(JSON.stringify(hello.labels));
  const position = optionalOffset(hello.knownDurablePosition, ({ group, replica, index }) =>
    PositionTable.createDurablePosition(builder, group, BigInt(replica), BigInt(index)),
  );
  Hello.startHello(builder);
  Hello.addVersion(builder, version);
  Hello.addLevelMax(builder, hello.levelMax);
  Hello.addBootstrapId(builder, bootstrapId);
  Hello.addNode(builder, hello.node);
  Hello.addDirectoryId(builder, BigInt(`0x${hello.directoryId}`));
  Hello.addTo(builder, hello.to);
  Hello.addClientAddress(builder, clientAddress);
  Hello.addPeerAddress(builder, peerAddress);
  Hello.addUninitialized(builder, hello.isUninitialized);
  if (hello.knownDirectoryId !== null) Hello.addKnownDirectoryId(builder, BigInt(`0x${hello.knownDirectoryId}`));
  Hello.addFrameBytesMax(builder, hello.frameBytesMax);
  Hello.addCluster(builder, cluster);
  Hello.addIncarnation(builder, BigInt(`0x${hello.incarnation}`));
  if (hello.knownIncarnation !== null) Hello.addKnownIncarnation(builder, BigInt(`0x${hello.knownIncarnation}`));
  if (hello.confirmedIncarnation !== null)
    Hello.addConfirmedIncarnation(builder, BigInt(`0x${hello.confirmedIncarnation}`));
  Hello.addLabels(builder, labels);
  Hello.addDurablePosition(builder, position);
  return finishPeerFrame(builder, Hello.endHello(builder), PEER_FRAME.hello);
}

/** Encodes a whole refusal frame. */
export function encodePeerRefusal({ code, subjectNode, reason }: PeerRefusal): Uint8Array {
  const builder = new Builder(256);
  const reasonOffset = builder.createString(truncateReason(reason));
  return finishPeerFrame(
    builder,
    RefusalTable.createRefusal(builder, ERRORS[code].wire, subjectNode ?? null, reasonOffset),
    PEER_FRAME.refusal,
  );
}

/** @throws ERAFT_BAD_REQUEST */
export function decodePeerRefusal(head: Uint8Array): PeerRefusal {
  const table = new TableReader(head);
  const code = errorCodeFromWire(table.u16(REFUSAL.code)) ?? 'ERAFT_BAD_REQUEST';
  return {
    code,
    subjectNode: table.optional('u32', REFUSAL.subjectNode),
    reason: table.string(REFUSAL.reason, TEXT_BYTES_MAX),
  };
}

/** @throws ERAFT_BAD_REQUEST */
export function decodePeerHello(head: Uint8Array): PeerHello {
  const table = new TableReader(head);
  const position = table.table(HELLO.durablePosition);
  const hello: PeerHello = {
    version: table.string(HELLO.version, TEXT_BYTES_MAX),
    levelMax: table.u32(HELLO.levelMax),
    bootstrapId: table.string(HELLO.bootstrapId, TEXT_BYTES_MAX),
    node: table.u32(HELLO.node),
    directoryId: table.hex(HELLO.directoryId),
    to: table.u32(HELLO.to),
    clientAddress: table.optionalString(HELLO.clientAddress, TEXT_BYTES_MAX),
    peerAddress: table.optionalString(HELLO.peerAddress, TEXT_BYTES_MAX),
    isUninitialized: table.bool(HELLO.uninitialized),
    knownDirectoryId: table.optional('hex', HELLO.knownDirectoryId) ?? null,
    frameBytesMax: table.u32(HELLO.frameBytesMax),
    incarnation: table.hex(HELLO.incarnation),
    cluster: table.optionalString(HELLO.cluster, TEXT_BYTES_MAX),
    knownIncarnation: table.optional('hex', HELLO.knownIncarnation) ?? null,
    confirmedIncarnation: table.optional('hex', HELLO.confirmedIncarnation) ?? null,
    labels: parseLabels(table.string(HELLO.labels, TEXT_BYTES_MAX)),
    knownDurablePosition: position && {
      group: position.u32(DURABLE_POSITION.group),
      replica: position.u64(DURABLE_POSITION.replica),
      index: position.u64(DURABLE_POSITION.index),
    },
  };
  if (hello.node === 0 || hello.directoryId === ABSENT_DIRECTORY_ID)
    throw malformed('the hello lacks a node id or a directory id');
  return hello;
}

function parseLabels(json: string): Labels {
  try {
    const labels = Object.entries(JSON.parse(json || '{}') as object);
    return Object.fromEntries(labels.filter(([, value]) => typeof value === 'string')) as Labels;
  } catch {
    throw malformed('the hello has invalid labels');
  }
}

/** Truncates a human-readable reason to the decoder's limit, allowing four UTF-8 bytes per character. */
function truncateReason(text: string): string {
  return text.slice(0, TEXT_BYTES_MAX / 4);
}
