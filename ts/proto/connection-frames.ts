// Codecs for the hello, welcome, leader, status, error and close-read-snapshot frames. A client opens a connection with
// a hello, and the node responds with a welcome. These frames are not on the hot path, so they use the FlatBuffers
// builder.
import { Builder } from 'flatbuffers';
import {
  ERRORS,
  EraftError,
  type ErrorCode,
  errorCodeFromWire,
  type NodeAddress,
  type Outcome,
} from '../base/errors.js';
import { encodeFrame, FRAME, META_GROUP } from './frame.js';
import { CloseReadSnapshot as WireCloseReadSnapshot } from './generated/client/close-read-snapshot.js';
import { ErrorReply as WireErrorReply } from './generated/client/error-reply.js';
import { ExceededSize } from './generated/client/exceeded-size.js';
import { Hello as WireHello } from './generated/client/hello.js';
import { Leader as WireLeader } from './generated/client/leader.js';
import { NodeAddress as WireNodeAddress } from './generated/client/node-address.js';
import {
  CLOSE_READ_SNAPSHOT,
  ERROR_REPLY,
  EXCEEDED_SIZE,
  HELLO,
  LEADER,
  NODE_ADDRESS,
  STATUS_REPLY,
  WELCOME,
} from './generated/client/slots.js';
import { StatusReply as WireStatusReply } from './generated/client/status-reply.js';
import { Welcome as WireWelcome } from './generated/client/welcome.js';
import { UTF8_BYTES_PER_UNIT_MAX } from './limits.js';
import { optionalOffset, optionalString } from './optional-fields.js';
import { TableReader } from './table-reader.js';

const NAME_BYTES_MAX = 256;
const ENDPOINTS_BYTES_MAX = 64 * 1024;
const MESSAGE_BYTES_MAX = 16 * 1024;
const STATUS_BYTES_MAX = 4 * 1024 * 1024;

/** A bit set of optional features. The hello requests them, and the welcome lists those that the node supports. */
export type Features = bigint;
export const FEATURE = {
  /**
   * The node serves this connection's reads and writes only if it leads their group. Otherwise it rejects them
   * immediately, instead of forwarding or queueing them.
   */
  direct: 1n,
  /** After the welcome, both sides may send several frames as one message (see bundle.ts). */
  bundles: 2n,
} as const;

export interface Hello {
  readonly versionMin: number;
  readonly versionMax: number;
  readonly features: Features;
  /** The cluster id that the client expects, as 32 hex digits. Without it, any cluster is accepted. */
  readonly cluster?: string | undefined;
  /** The client's name and version, for logs. */
  readonly client: string;
}

/** The limits of the connected node, as reported in its handshake response. */
export interface TransportLimits {
  readonly keyBytesMax: number;
  readonly valueBytesMax: number;
  readonly frameBytesMax: number;
  readonly batchCommandsMax: number;
  /**
   * The maximum number of write frames that may await a response. The same limit applies separately to read frames. At
   * least 1.
   */
  readonly inflightBatchesMax: number;
}

export interface Welcome extends TransportLimits {
  readonly version: number;
  readonly features: Features;
  readonly cluster: string;
  readonly node: number;
  readonly server: string;
}

/** The node to which a client should send a group's requests. */
export interface Leader extends NodeAddress {
  /** True if the sender was removed from the cluster, so that its clients must connect to another node. */
  readonly removed?: boolean | undefined;
}

export interface LeaderNotice {
  /** Normally the leader. Undefined if the sender knows no better node. */
  readonly target: NodeAddress | undefined;
  /** The client addresses of all nodes, as comma-separated host:port pairs. */
  readonly endpoints: string;
  readonly removed?: boolean | undefined;
}

export function encodeHello(hello: Hello): Uint8Array {
  const builder = new Builder(256);
  const cluster = optionalString(builder, hello.cluster);
  const client = builder.createString(hello.client);
  builder.finish(WireHello.createHello(builder, hello.versionMin, hello.versionMax, hello.features, cluster, client));
  return encodeFrame(FRAME.hello, META_GROUP, /* requestId */ 0, /* deadlineMs */ 0, builder.asUint8Array());
}

export function decodeHello(body: Uint8Array): Hello {
  const table = new TableReader(body);
  return {
    versionMin: table.u16(HELLO.versionMin),
    versionMax: table.u16(HELLO.versionMax),
    features: readFeatures(table, HELLO.features),
    cluster: table.optionalString(HELLO.cluster, NAME_BYTES_MAX),
    client: table.string(HELLO.client, NAME_BYTES_MAX),
  };
}

export function encodeWelcome(welcome: Welcome): Uint8Array {
  const builder = new Builder(256);
  const cluster = builder.createString(welcome.cluster);
  const server = builder.createString(welcome.server);
  WireWelcome.startWelcome(builder);
  WireWelcome.addVersion(builder, welcome.version);
  WireWelcome.addFeatures(builder, welcome.features);
  WireWelcome.addCluster(builder, cluster);
  WireWelcome.addNode(builder, welcome.node);
  WireWelcome.addServer(builder, server);
  WireWelcome.addKeyBytesMax(builder, welcome.keyBytesMax);
  WireWelcome.addValueBytesMax(builder, welcome.valueBytesMax);
  WireWelcome.addFrameBytesMax(builder, welcome.frameBytesMax);
  WireWelcome.addBatchCommandsMax(builder, welcome.batchCommandsMax);
  WireWelcome.addInflightBatchesMax(builder, welcome.inflightBatchesMax);
  builder.finish(WireWelcome.endWelcome(builder));
  return encodeFrame(FRAME.welcome, META_GROUP, /* requestId */ 0, /* deadlineMs */ 0, builder.asUint8Array());
}

export function decodeWelcome(body: Uint8Array): Welcome {
  const table = new TableReader(body);
  return {
    version: table.u16(WELCOME.version),
    features: readFeatures(table, WELCOME.features),
    cluster: table.string(WELCOME.cluster, NAME_BYTES_MAX),
    node: table.u32(WELCOME.node),
    server: table.string(WELCOME.server, NAME_BYTES_MAX),
    keyBytesMax: table.u32(WELCOME.keyBytesMax),
    valueBytesMax: table.u32(WELCOME.valueBytesMax),
    frameBytesMax: table.u32(WELCOME.frameBytesMax),
    batchCommandsMax: table.u32(WELCOME.batchCommandsMax),
    inflightBatchesMax: table.u32(WELCOME.inflightBatchesMax),
  };
}

export function encodeLeader({ target, endpoints, removed = false }: LeaderNotice, group: number): Uint8Array {
  const builder = new Builder(256);
  const targetOffset = createNodeAddress(builder, target);
  builder.finish(WireLeader.createLeader(builder, targetOffset, builder.createString(endpoints), removed));
  return encodeFrame(FRAME.leader, group, /* requestId */ 0, /* deadlineMs */ 0, builder.asUint8Array());
}

export function decodeLeader(body: Uint8Array): LeaderNotice {
  const table = new TableReader(body);
  return {
    target: readNodeAddress(table.table(LEADER.target)),
    endpoints: table.string(LEADER.endpoints, ENDPOINTS_BYTES_MAX),
    removed: table.bool(LEADER.removed),
  };
}

function createNodeAddress(builder: Builder, node: NodeAddress | undefined): number {
  return optionalOffset(node, ({ id, address }) =>
    WireNodeAddress.createNodeAddress(builder, id, optionalString(builder, address)),
  );
}

function readNodeAddress(table: TableReader | undefined): NodeAddress | undefined {
  return (
    table && { id: table.u32(NODE_ADDRESS.node), address: table.optionalString(NODE_ADDRESS.address, NAME_BYTES_MAX) }
  );
}

export function encodeCloseReadSnapshot(snapshotId: number, group: number, requestId: number): Uint8Array {
  const builder = new Builder(64);
  builder.finish(WireCloseReadSnapshot.createCloseReadSnapshot(builder, BigInt(snapshotId)));
  return encodeFrame(FRAME.closeReadSnapshot, group, requestId, /* deadlineMs */ 0, builder.asUint8Array());
}

/** Returns the id of the read snapshot to release. */
export function decodeCloseReadSnapshot(body: Uint8Array): number {
  return new TableReader(body).u64(CLOSE_READ_SNAPSHOT.snapshot);
}

/** @param json - A serialized `ClusterStatus` (see status.ts). */
export function encodeStatusReply(json: string, group: number, requestId: number): Uint8Array {
  const builder = new Builder(json.length + 64);
  const jsonOffset = builder.createString(json);
  builder.finish(WireStatusReply.createStatusReply(builder, jsonOffset));
  return encodeFrame(FRAME.statusReply, group, requestId, /* deadlineMs */ 0, builder.asUint8Array());
}

export function decodeStatusReply(body: Uint8Array): string {
  return new TableReader(body).string(STATUS_REPLY.json, STATUS_BYTES_MAX);
}

/** Whether a failed write certainly had no effect or may have been applied. The index is the value on the wire. */
const OUTCOMES: readonly (Outcome | undefined)[] = [undefined, 'not-applied', 'unknown'];

/** Encodes the error response to a request. The error's `cause` is not sent. */
export function encodeError(error: EraftError, group: number, requestId: number): Uint8Array {
  const builder = new Builder(256);
  const message = builder.createString(truncateMessage(error.message));
  const leader = createNodeAddress(builder, error.leader);
  const size = optionalOffset(error.bytesMax, (max) =>
    ExceededSize.createExceededSize(builder, BigInt(error.bytes ?? max), BigInt(max)),
  );
  WireErrorReply.startErrorReply(builder);
  WireErrorReply.addCode(builder, ERRORS[error.code].wire);
  if (error.outcome !== undefined) WireErrorReply.addOutcome(builder, OUTCOMES.indexOf(error.outcome));
  WireErrorReply.addMessage(builder, message);
  WireErrorReply.addLeader(builder, leader);
  WireErrorReply.addSize(builder, size);
  if (error.shard !== undefined) WireErrorReply.addShard(builder, error.shard);
  builder.finish(WireErrorReply.endErrorReply(builder));
  return encodeFrame(FRAME.error, group, requestId, /* deadlineMs */ 0, builder.asUint8Array());
}

/**
 * Decodes an error response. An unknown error code becomes ERAFT_BAD_REQUEST if the node reports that nothing was
 * applied, and ERAFT_OUTCOME_UNKNOWN otherwise.
 */
export function decodeError(body: Uint8Array): EraftError {
  const table = new TableReader(body);
  const wireCode = table.u16(ERROR_REPLY.code);
  const outcome = OUTCOMES[table.u8(ERROR_REPLY.outcome)];
  const message = table.string(ERROR_REPLY.message, MESSAGE_BYTES_MAX);
  const size = table.table(ERROR_REPLY.size);
  const knownCode = errorCodeFromWire(wireCode);
  return new EraftError(
    codeForOutcome(knownCode, outcome),
    knownCode === undefined ? `unknown error code ${wireCode} from a newer node: ${message}` : message,
    {
      outcome,
      leader: readNodeAddress(table.table(ERROR_REPLY.leader)),
      bytes: size?.u64(EXCEEDED_SIZE.bytes),
      bytesMax: size?.u64(EXCEEDED_SIZE.bytesMax),
      shard: table.optional('u32', ERROR_REPLY.shard),
    },
  );
}

/** Chooses the error code, so that an `unknown` outcome never gets a code that guarantees `not-applied`. */
function codeForOutcome(knownCode: ErrorCode | undefined, outcome: Outcome | undefined): ErrorCode {
  if (knownCode === undefined) return outcome === 'not-applied' ? 'ERAFT_BAD_REQUEST' : 'ERAFT_OUTCOME_UNKNOWN';
  return outcome === 'unknown' && ERRORS[knownCode].outcome === 'not-applied' ? 'ERAFT_OUTCOME_UNKNOWN' : knownCode;
}

/** Truncates a message to the size that the decoder accepts. */
function truncateMessage(message: string): string {
  const lengthMax = Math.floor(MESSAGE_BYTES_MAX / UTF8_BYTES_PER_UNIT_MAX);
  return message.length <= lengthMax ? message : `${message.slice(0, lengthMax - 1)}…`;
}

function readFeatures(table: TableReader, slot: number): Features {
  const [low, high] = table.u64Halves(slot);
  return (BigInt(high) << 32n) | BigInt(low);
}
