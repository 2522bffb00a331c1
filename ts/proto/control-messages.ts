// Codec for control messages. They are infrequent, so they are encoded as JSON. Any message may be lost, and its sender
// repeats it if necessary.

import { LIMITS, UINT32_MAX } from '../base/limits.js';
import { isVerdict, type Verdict } from './consistency.js';
import { readJson } from './json-frames.js';
import {
  hasFields,
  isBoolean,
  isListOf,
  isNonNegativeInteger,
  isOptional,
  isStringUpTo,
  isTaggedUnion,
  type Validator,
} from './json-validators.js';
import { MEMBERS_MAX } from './limits.js';
import { encodePeerFrame, PEER_FRAME } from './peer-frames.js';
import type { DurablePosition } from './peer-hello.js';
import { isReplicationFault, type ReplicationFault } from './replication.js';
import { isOrigin, type ShardOrigin } from './splitting.js';
import { malformed } from './table-reader.js';

/** A shard's key range, members and leader, as one node knows them. */
export interface ShardDescriptor {
  readonly group: number;
  /** The key range [start, end), as latin1 strings with one code unit per byte. An empty bound means unbounded. */
  readonly start: string;
  readonly end: string;
  /** True if the shard holds system keys instead of client keys. */
  readonly system: boolean;
  /** The ids of the nodes that have a voter. */
  readonly nodes: readonly number[];
  /** The ids of the nodes that have a learner, or a voter that a joint configuration is removing. */
  readonly learners: readonly number[];
  /** The log index of the configuration entry that defines these members. */
  readonly confIndex: number;
  /** The last known leader's node id, if any. It led in `term`. */
  readonly leader?: number | undefined;
  readonly term: number;
  /** True if that leader has stepped down, so that the shard has no leader in `term`. */
  readonly hasSteppedDown: boolean;
  /** The approximate size on disk, measured at applied index `index`. */
  readonly bytes: number;
  readonly index: number;
  /** The split that created the shard. Absent for the meta group. */
  readonly origin?: ShardOrigin | undefined;
  /** The result of the shard's consistency checks, with node ids. Absent until there is one. */
  readonly verdict?: Verdict | undefined;
}

/**
 * A leader asks a member to digest its state at log index `index`, or to archive its current state. The leader repeats
 * the request until the result arrives. An urgent digest is throttled less.
 */
export interface ReplicaTaskRequest {
  readonly type: 'replicaTask';
  readonly group: number;
  readonly term: number;
  /** Identifies the task among those of the group in `term`. */
  readonly id: number;
  readonly task: 'digest' | 'archive';
  readonly index: number;
  readonly isUrgent: boolean;
}

/** The response to a `ReplicaTaskRequest`. */
export interface ReplicaTaskReport {
  readonly type: 'replicaTaskReport';
  readonly group: number;
  readonly term: number;
  readonly id: number;
  readonly status: TaskStatus;
}

export type TaskStatus =
  | { readonly kind: 'running' }
  | { readonly kind: 'digested'; readonly digest: string }
  | { readonly kind: 'archived'; readonly path: string }
  | { readonly kind: 'failed'; readonly problem: string };

export const TASK_TEXT_LENGTH_MAX = 1_024;

/** A working link from the sender to `node`. `roundTripMs` is absent until it has been measured for long enough. */
export interface LinkReport {
  readonly node: number;
  readonly roundTripMs?: number | undefined;
}

interface ClockRequest {
  readonly group: number;
  readonly sentAtMonotonicMs: number;
  readonly sentAtUnixMs: number;
}

export const LOAD_REPORT_LEADERS_MAX = 1_024;

/** To the placement controller: the sender's CPU utilization and its busiest leaders. `group` is the meta group. */
export interface LoadReport {
  readonly type: 'load';
  readonly group: number;
  readonly utilizationPercent: number;
  readonly leaders: readonly { readonly group: number; readonly opsPerSecond: number }[];
}

interface LeaseHolderFields {
  readonly group: number;
  readonly replica: number;
  /** A random number that changes whenever the replica restarts. */
  readonly holderId: number;
}

/** To a leader: asks for a read lease or its renewal (docs/internals/read-leases.md). */
export interface LeaseRequest extends LeaseHolderFields {
  readonly type: 'leaseRequest';
  readonly term: number;
  /** The time on the sender's lease clock, in milliseconds. */
  readonly sentAt: number;
}

/** The response to a `LeaseRequest`, whose fields it repeats. A refused request gets no response. */
export interface LeaseGrant extends Omit<LeaseRequest, 'type'> {
  readonly type: 'leaseGrant';
  readonly durationMs: number;
  /** The leader's last log index. */
  readonly index: number;
  /** The leader's log time at the end of the lease. Keys that expire by then are not read under the lease. */
  readonly logTimeHorizon: number;
}

/** To a leader: this holder will never use a lease again. */
export interface LeaseReturn extends LeaseHolderFields {
  readonly type: 'leaseReturn';
}

export type LeaseMessage = LeaseRequest | LeaseGrant | LeaseReturn;

/** To the other members: the sender's replica is not intact (docs/internals/store-repair.md). */
export interface DamageNotice {
  readonly type: 'damageNotice';
  readonly group: number;
  /** True if the replica can still serve some keys. */
  readonly hasState: boolean;
  /** The index of the first entry that the replica has not compacted. */
  readonly firstIndex: number;
  /** True if the sender will not replace this replica's data, because it has committed entries that a leader lacks. */
  readonly hasConflict?: boolean | undefined;
  /** Asks the receiver for a snapshot at this index or later. */
  readonly snapshotIndexMin?: number | undefined;
}

/** The response of a replica that can supply a snapshot at `index`. */
export interface DamageReply {
  readonly type: 'damageReply';
  readonly group: number;
  readonly index: number;
  /** Set if the replica is damaged too. */
  readonly isImpaired?: boolean | undefined;
}

/** Asks the receiver to confirm that its store holds the group's data (docs/internals/replica-safety.md). */
export interface CopyRequest {
  readonly type: 'copyRequest';
  readonly group: number;
  /** Identifies the step that is about to delete data. */
  readonly id: number;
  /**
   * What the sender is about to delete, which decides what the receiver verifies first, once for each `id`. For the
   * `removal` of a replica, it verifies nothing. For a removal that leaves a `lastCopy`, it reads the group's data. For
   * the `discard` of the sender's store, it reads its own whole store.
   */
  readonly purpose: 'removal' | 'lastCopy' | 'discard';
}

/**
 * The response of an intact replica to a `CopyRequest`. The fields after `index` are as in `ShardDescriptor`, but the
 * members are those of the last configuration in the replica's log.
 */
export interface CopyConfirmation {
  readonly type: 'copyConfirmation';
  readonly group: number;
  readonly id: number;
  readonly replica: number;
  /** The applied index. */
  readonly index: number;
  readonly end: string;
  readonly system: boolean;
  readonly nodes: readonly number[];
  readonly learners: readonly number[];
}

/** The response of the leader of `term` to a `CopyRequest` for a discard. It names the copies that may be relied on. */
export interface DiscardSources {
  readonly type: 'discardSources';
  readonly group: number;
  readonly id: number;
  readonly term: number;
  /** A source must have applied this index: that of the term's first entry, or the commit index if that is lower. */
  readonly index: number;
  /** The members of the last configuration in the leader's log. */
  readonly members: readonly number[];
}

/** The disk space that a node keeps for deletions, and the part of it that is still free. */
export interface DiskReserve {
  readonly bytes: number;
  readonly leftBytes: number;
}

export type ControlMessage =
  | DamageNotice
  | DamageReply
  | CopyRequest
  | CopyConfirmation
  | DiscardSources
  /** From a leader to a node that has just connected: the first entry of its term is at `index`. */
  | { readonly type: 'termStart'; readonly group: number; readonly term: number; readonly index: number }
  | LeaseMessage
  | LoadReport
  | ReplicaTaskRequest
  | ReplicaTaskReport
  /** To a leader: the sender received a Raft message for a replica that it does not have. */
  | { readonly type: 'replicaMissing'; readonly group: number }
  /** To a leader: the sender has created the replica, which is still empty. */
  | { readonly type: 'replicaCreated'; readonly group: number }
  /**
   * Asks the receiver to create a replica. `conf` is the base64-encoded configuration at log index `index`, and `start`
   * is the shard's start key.
   */
  | {
      readonly type: 'createReplica';
      readonly group: number;
      readonly replica: number;
      readonly isVoter: boolean;
      readonly index: number;
      readonly conf: string;
      readonly start: string;
    }
  /** This replica was removed from the group, as were all earlier replicas of the group on the same node. */
  | {
      readonly type: 'replicaRemoved';
      readonly group: number;
      readonly replica: number;
    }
  /** Asks whether this replica is still a member of the group. */
  | { readonly type: 'checkMembership'; readonly group: number; readonly replica: number }
  /** The sender does not create this replica, because it may have used the id. The group must continue without it. */
  | { readonly type: 'replicaLost'; readonly group: number; readonly replica: number }
  /** An idle leader, whose log is committed up to `index`, asks a follower to quiesce. The follower confirms it. */
  | { readonly type: 'quiesce' | 'quiesced'; readonly group: number; readonly term: number; readonly index: number }
  /** To a leader: a follower has unquiesced because of an election, and needs heartbeats again. */
  | { readonly type: 'unquiesce'; readonly group: number }
  | ({ readonly type: 'descriptor' } & ShardDescriptor)
  /**
   * Lets two nodes find differences between their caches of shard descriptors (ts/placement/digest.ts). `group` is the
   * meta group. The first message has one hash sum over all descriptors. If the receiver's sum differs, it replies with
   * one sum per bucket of descriptors, and the sender then sends the descriptors of the buckets that differ.
   */
  | { readonly type: 'digest'; readonly group: number; readonly sums: readonly number[] }
  /**
   * The number of nodes that the sender cannot reach, among the members of the configuration at log index `confIndex`
   * (ts/multiraft/peers/partial-partition.ts). `group` is the meta group.
   */
  | { readonly type: 'unreachableCount'; readonly group: number; readonly confIndex: number; readonly count: number }
  /**
   * Measures a link, and lists the sender's working links (ts/multiraft/peers/link-monitor.ts). The receiver returns
   * `sentAt`, a reading of the sender's clock, in a `pong`. `group` is the meta group.
   */
  | {
      readonly type: 'ping';
      readonly group: number;
      readonly sentAt: number;
      readonly links: readonly LinkReport[];
      /** The time in which the sender's entries become durable. Absent until it has been measured for long enough. */
      readonly syncMs?: number | undefined;
      readonly replicationFault?: ReplicationFault | undefined;
      /** The free space of the sender's disk beyond its reserve. */
      readonly roomBytes: number;
      /** Present only while the sender has no room. */
      readonly reserve?: DiskReserve | undefined;
      /** The sender's compaction backlog. Absent while it is zero. */
      readonly backlogPercent?: number | undefined;
      readonly durablePosition?: DurablePosition | undefined;
    }
  | { readonly type: 'pong'; readonly group: number; readonly sentAt: number }
  /**
   * Asks for a reading of the receiver's wall clock (ts/multiraft/peers/wall-clocks.ts). The reply adds it as `unixMs`,
   * and repeats the sender's own two clock readings. `group` is the meta group.
   */
  | ({ readonly type: 'readClock' } & ClockRequest)
  | ({ readonly type: 'clock'; readonly unixMs: number } & ClockRequest)
  /** The sender no longer receives any frames from the receiver, so the receiver must open a new connection. */
  | { readonly type: 'reconnect'; readonly group: number }
  /**
   * To a leader: move the keys from `key` upwards to the new group `id`. If `end` is set, split only if the shard still
   * ends there.
   */
  | {
      readonly type: 'split';
      readonly group: number;
      readonly id: number;
      readonly key: string;
      readonly end?: string | undefined;
      readonly origin?: ShardOrigin;
      /** See `GroupConf.firstSplitKey`. */
      readonly firstSplitKey?: string;
    }
  /**
   * To a leader: place the shard on exactly these nodes, provided that its configuration is still the one at log index
   * `confIndex`.
   */
  | { readonly type: 'place'; readonly group: number; readonly nodes: readonly number[]; readonly confIndex: number }
  /** To a leader: transfer leadership to this node. */
  | { readonly type: 'transferLeadership'; readonly group: number; readonly node: number };

const MESSAGES_PER_FRAME_MAX = 4_096;
const FRAME_TARGET_BYTES = 1024 * 1024;
const CONF_LENGTH_MAX = 96 * 1024;
/** The number of buckets into which a `digest` message divides the shard descriptors. */
export const DIGEST_BUCKETS = 256;

/** Encodes messages into as many frames as needed. An empty list produces one empty frame. */
export function encodeControlMessages(messages: readonly ControlMessage[]): readonly Uint8Array[] {
  const frames: Uint8Array[] = [];
  let serialized: string[] = [];
  let length = 0;
  for (const message of messages) {
    const json = JSON.stringify(message);
    if (serialized.length === MESSAGES_PER_FRAME_MAX || (length > 0 && length + json.length > FRAME_TARGET_BYTES)) {
      frames.push(buildFrame(serialized));
      serialized = [];
      length = 0;
    }
    serialized.push(json);
    length += json.length;
  }
  return [...frames, buildFrame(serialized)];
}

function buildFrame(serialized: readonly string[]): Uint8Array {
  return encodePeerFrame(PEER_FRAME.controlMessages, Buffer.from(`[${serialized.join()}]`));
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeControlMessages(json: Uint8Array): readonly ControlMessage[] {
  const messages = readJson(Buffer.from(json.buffer, json.byteOffset, json.length).toString());
  if (!Array.isArray(messages) || messages.length > MESSAGES_PER_FRAME_MAX || !messages.every(isControlMessage))
    throw malformed('invalid control messages');
  return messages;
}

const isPositive: Validator = (value) => isNonNegativeInteger(value) && value !== 0;
const isPositiveU32: Validator = (value) => isPositive(value) && (value as number) <= UINT32_MAX;
const isKey: Validator = (value) => isStringUpTo(LIMITS.keyBytesMax)(value) && !/[^\0-\xff]/.test(value as string);
const isNodeList = isListOf(isPositiveU32, MEMBERS_MAX);
const isSumList = isListOf(isNonNegativeInteger, DIGEST_BUCKETS);
const CLOCK_REQUEST_FIELDS = { sentAtMonotonicMs: isNonNegativeInteger, sentAtUnixMs: isNonNegativeInteger };
const LEASE_HOLDER_FIELDS = { replica: isPositive, holderId: isNonNegativeInteger };
const LEASE_REQUEST_FIELDS = { ...LEASE_HOLDER_FIELDS, term: isPositive, sentAt: isNonNegativeInteger };

const FIELD_VALIDATORS: Readonly<Record<ControlMessage['type'], Readonly<Record<string, Validator>>>> = {
  replicaTask: {
    term: isNonNegativeInteger,
    id: isPositive,
    task: (value) => value === 'digest' || value === 'archive',
    index: isNonNegativeInteger,
    isUrgent: isBoolean,
  },
  replicaTaskReport: {
    term: isNonNegativeInteger,
    id: isPositive,
    status: isTaggedUnion('kind', {
      running: {},
      digested: { digest: isStringUpTo(TASK_TEXT_LENGTH_MAX) },
      archived: { path: isStringUpTo(TASK_TEXT_LENGTH_MAX) },
      failed: { problem: isStringUpTo(TASK_TEXT_LENGTH_MAX) },
    }),
  },
  load: {
    utilizationPercent: isNonNegativeInteger,
    leaders: isListOf(hasFields({ group: isPositiveU32, opsPerSecond: isNonNegativeInteger }), LOAD_REPORT_LEADERS_MAX),
  },
  leaseRequest: LEASE_REQUEST_FIELDS,
  leaseGrant: {
    ...LEASE_REQUEST_FIELDS,
    durationMs: isPositiveU32,
    index: isPositive,
    logTimeHorizon: isNonNegativeInteger,
  },
  leaseReturn: LEASE_HOLDER_FIELDS,
  damageNotice: {
    hasState: isBoolean,
    firstIndex: isPositive,
    hasConflict: isOptional(isBoolean),
    snapshotIndexMin: isOptional(isPositive),
  },
  damageReply: { index: isPositive, isImpaired: isOptional(isBoolean) },
  copyRequest: {
    id: isPositive,
    purpose: (value) => value === 'removal' || value === 'lastCopy' || value === 'discard',
  },
  copyConfirmation: {
    id: isPositive,
    replica: isPositive,
    index: isPositive,
    end: isKey,
    system: isBoolean,
    nodes: isNodeList,
    learners: isNodeList,
  },
  discardSources: {
    id: isPositive,
    term: isPositive,
    index: isPositive,
    members: isListOf(isPositive, 2 * MEMBERS_MAX),
  },
  termStart: { term: isPositive, index: isPositive },
  replicaMissing: {},
  replicaCreated: {},
  createReplica: {
    replica: isPositive,
    isVoter: isBoolean,
    index: isNonNegativeInteger,
    conf: isStringUpTo(CONF_LENGTH_MAX),
    start: isKey,
  },
  replicaRemoved: { replica: isPositive },
  checkMembership: { replica: isPositive },
  replicaLost: { replica: isPositive },
  quiesce: { term: isNonNegativeInteger, index: isNonNegativeInteger },
  quiesced: { term: isNonNegativeInteger, index: isNonNegativeInteger },
  unquiesce: {},
  reconnect: {},
  ping: {
    sentAt: isNonNegativeInteger,
    roomBytes: isNonNegativeInteger,
    reserve: isOptional(hasFields({ bytes: isNonNegativeInteger, leftBytes: isNonNegativeInteger })),
    links: isListOf(hasFields({ node: isPositiveU32, roundTripMs: isOptional(isNonNegativeInteger) }), MEMBERS_MAX),
    syncMs: isOptional(isNonNegativeInteger),
    backlogPercent: isOptional(isNonNegativeInteger),
    replicationFault: isOptional(isReplicationFault),
    durablePosition: isOptional(hasFields({ group: isPositiveU32, replica: isPositive, index: isNonNegativeInteger })),
  },
  pong: { sentAt: isNonNegativeInteger },
  readClock: CLOCK_REQUEST_FIELDS,
  clock: { ...CLOCK_REQUEST_FIELDS, unixMs: isNonNegativeInteger },
  descriptor: {
    term: isNonNegativeInteger,
    index: isNonNegativeInteger,
    start: isKey,
    end: isKey,
    system: isBoolean,
    nodes: isNodeList,
    learners: isNodeList,
    leader: isOptional(isPositiveU32),
    hasSteppedDown: isBoolean,
    bytes: isNonNegativeInteger,
    confIndex: isNonNegativeInteger,
    origin: isOptional(isOrigin),
    verdict: isOptional(isVerdict),
  },
  digest: { sums: isSumList },
  unreachableCount: { confIndex: isNonNegativeInteger, count: isNonNegativeInteger },
  split: {
    id: isPositiveU32,
    key: isKey,
    end: isOptional(isKey),
    origin: isOptional(isOrigin),
    firstSplitKey: isOptional(isKey),
  },
  place: { nodes: isNodeList, confIndex: isNonNegativeInteger },
  transferLeadership: { node: isPositiveU32 },
};

const hasFieldsOfType = isTaggedUnion('type', FIELD_VALIDATORS);
const hasGroup = hasFields({ group: isPositiveU32 });

function isControlMessage(message: unknown): message is ControlMessage {
  return hasGroup(message) && hasFieldsOfType(message);
}
