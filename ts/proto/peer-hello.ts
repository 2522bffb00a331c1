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
import { u32At } from './integers.js';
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
  /** The sender's current term in the meta group. */
  readonly term: number;
  /** True if the sender's log lost entries that it may have acknowledged. */
  readonly isLogDamaged: boolean;
  /** 16 hex digits. A changed value means that the node has restarted. */
  readonly incarnation: string;
  /** The cluster id. Undefined if the sender does not know it yet. */
  readonly cluster: string | undefined;
  /** The receiver's incarnations that the sender has persisted, oldest first. At most `KNOWN_INCARNATIONS_MAX`. */
  readonly knownIncarnations: readonly string[];
  /**
   * The sender's confirmation that it was not rolled back: the last of the `knownIncarnations` in the receiver's hello,
   * if the sender's data directory has a record of it. Null if it has none, or if the receiver listed none.
   */
  readonly confirmedIncarnation: string | null;
  /** The meta group's members, in the sender's committed and uncommitted configurations. */
  readonly members: readonly number[];
  /**
   * A node whose id is below `nextId` and not in `members` was removed permanently. Undefined if membership has
   * never changed.
   */
  readonly nextId: number | undefined;
  /** The sender's placement labels, such as its zone. */
  readonly labels: Labels;
  /** The voters of the last configuration in the sender's log. `outgoing` has the old voters if it is joint. */
  readonly voters: readonly number[];
  readonly outgoing: readonly number[];
  /**
   * True if the sender's log is damaged, but `term` is at least the term of each voter in a quorum of voters with
   * intact logs.
   */
  readonly hasHeardIntactQuorum: boolean;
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
/** Incarnations have the same format as directory ids, so they share this constant. */
const DIRECTORY_ID_DIGITS = 16;
/** What the decoder reads if the field is absent. */
const ABSENT_DIRECTORY_ID = '0'.repeat(DIRECTORY_ID_DIGITS);
export const KNOWN_INCARNATIONS_MAX = TEXT_BYTES_MAX / DIRECTORY_ID_DIGITS;

/** Encodes a whole hello frame. */
export function encodePeerHello(hello: PeerHello): Uint8Array {
  const builder = new Builder(512);
  const version = builder.createString(hello.version);
  const bootstrapId = builder.createString(hello.bootstrapId);
  const cluster = optionalString(builder, hello.cluster);
  const knownIncarnations = builder.createString(hello.knownIncarnations.join(''));
  const clientAddress = optionalString(builder, hello.clientAddress);
  const peerAddress = optionalString(builder, hello.peerAddress);
  const labels = builder.createString(JSON.stringify(hello.labels));
  const members = Hello.createMembersVector(builder, [...hello.members]);
  const voters = Hello.createVotersVector(builder, [...hello.voters]);
  const outgoing = Hello.createOutgoingVector(builder, [...hello.outgoing]);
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
  Hello.addTerm(builder, BigInt(hello.term));
  Hello.addLogDamaged(builder, hello.isLogDamaged);
  Hello.addCluster(builder, cluster);
  Hello.addIncarnation(builder, BigInt(`0x${hello.incarnation}`));
  Hello.addKnownIncarnations(builder, knownIncarnations);
  if (hello.confirmedIncarnation !== null)
    Hello.addConfirmedIncarnation(builder, BigInt(`0x${hello.confirmedIncarnation}`));
  Hello.addMembers(builder, members);
  if (hello.nextId !== undefined) Hello.addNextId(builder, hello.nextId);
  Hello.addLabels(builder, labels);
  Hello.addVoters(builder, voters);
  Hello.addOutgoing(builder, outgoing);
  Hello.addHeardIntactQuorum(builder, hello.hasHeardIntactQuorum);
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
    term: table.u64(HELLO.term),
    isLogDamaged: table.bool(HELLO.logDamaged),
    incarnation: table.hex(HELLO.incarnation),
    cluster: table.optionalString(HELLO.cluster, TEXT_BYTES_MAX),
    knownIncarnations: parseIncarnations(table.string(HELLO.knownIncarnations, TEXT_BYTES_MAX)),
    confirmedIncarnation: table.optional('hex', HELLO.confirmedIncarnation) ?? null,
    members: readNodeIds(table, HELLO.members),
    nextId: table.optional('u32', HELLO.nextId),
    labels: parseLabels(table.string(HELLO.labels, TEXT_BYTES_MAX)),
    voters: readNodeIds(table, HELLO.voters),
    outgoing: readNodeIds(table, HELLO.outgoing),
    hasHeardIntactQuorum: table.bool(HELLO.heardIntactQuorum),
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

function readNodeIds(table: TableReader, slot: number): number[] {
  const { start, count } = table.vector(slot, 4);
  return Array.from({ length: count }, (_, i) => u32At(table.bytes, start + 4 * i));
}

function parseIncarnations(text: string): string[] {
  const incarnations = text.match(/[0-9a-f]{16}/g) ?? [];
  if (incarnations.length * DIRECTORY_ID_DIGITS !== text.length)
    throw malformed('the hello has an invalid list of incarnations');
  return incarnations;
}

/** Truncates a human-readable reason to the decoder's limit, allowing four UTF-8 bytes per character. */
function truncateReason(text: string): string {
  return text.slice(0, TEXT_BYTES_MAX / 4);
}
