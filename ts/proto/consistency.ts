// The results of consistency checks, which compare the replicas of a shard (docs/internals/consistency-checks.md), and
// the codec for an operator's requests. Those are infrequent, so they are encoded as JSON. docs/internals/protocol.md
// describes their use.
import { FRAME } from './frame.js';
import { decodeJson, encodeJson } from './json-frames.js';
import { hasFields, isBoolean, isListOf, isNonNegativeInteger, isOptional, isString } from './json-validators.js';
import { MEMBERS_MAX } from './limits.js';
import { malformed } from './table-reader.js';

/** What the checks of a shard have established so far. It is part of the group's configuration. */
export interface Verdict {
  /** When the last check started in which all members took part, in ms since the Unix epoch, if there was one. */
  readonly checkedAtMs: number | undefined;
  /** The members that disagreed with a quorum: replica ids in a configuration, and node ids in a shard descriptor. */
  readonly diverged: readonly number[];
  /** True if members disagreed, and no quorum agreed. It is then unknown which data is right. */
  readonly isDisputed: boolean;
  /** The replicas that were voters when the dispute began. Absent without a dispute, and in a shard descriptor. */
  readonly disputants?: readonly number[];
}

export const NO_VERDICT: Verdict = { checkedAtMs: undefined, diverged: [], isDisputed: false };

/** One replica's part in a check. */
export interface ReplicaCheck {
  /** The id of the replica's node. */
  readonly node: number;
  /** A hash of the replica's whole state. Absent if the replica could not be compared. */
  readonly digest?: string;
  /** The reason why the replica could not be compared. */
  readonly problem?: string;
}

const OUTCOMES = ['consistent', 'diverged', 'disputed', 'incomplete'] as const;

/** The result of checking one shard. */
export interface ShardCheck {
  /** The shard's id. Shard 1 is the meta group, which holds all keys until the first split. */
  readonly shard: number;
  /**
   * - `consistent`: all replicas have the same data.
   * - `diverged`: the replicas in `diverged` disagree with a quorum. They serve nothing until they are rebuilt.
   * - `disputed`: replicas disagree, and no quorum agrees. They keep serving.
   * - `incomplete`: no difference was found, but not all replicas could be compared.
   */
  readonly outcome: (typeof OUTCOMES)[number];
  /** The log index at which the replicas were compared. Absent if the check could not run. */
  readonly index?: number | undefined;
  /** The ids of the nodes whose replica has diverged. */
  readonly diverged: readonly number[];
  /** The members of the shard, including learners. Empty if the check could not run. */
  readonly replicas: readonly ReplicaCheck[];
  /** The reason why the check could not run, such as a shard without a leader. */
  readonly problem?: string;
}

/**
 * A request to the leader of the frame's group. The client chooses `id`, and repeats the request to poll for the
 * result.
 */
export type ConsistencyRequest =
  | { readonly type: 'check'; readonly id: number }
  /**
   * Replaces the data of the replica on `node` with the leader's. If `from` is set, that node must be the leader, and
   * no other replica has to confirm its data.
   */
  | { readonly type: 'rebuild'; readonly id: number; readonly node: number; readonly from?: number | undefined };

export interface ConsistencyReply {
  /** Absent while the request is in progress. A rebuild ends with a check too. */
  readonly check?: ShardCheck | undefined;
  /** The file in which a rebuild has kept the old data, relative to that node's data directory. */
  readonly archive?: string | undefined;
}

const JSON_BYTES_MAX = 256 * 1024;

export const isVerdict = hasFields({
  checkedAtMs: isOptional(isNonNegativeInteger),
  diverged: isListOf(isNonNegativeInteger, MEMBERS_MAX),
  isDisputed: isBoolean,
});
const isOptionalString = isOptional(isString);
const isShardCheck = hasFields({
  shard: isNonNegativeInteger,
  outcome: (value) => OUTCOMES.some((outcome) => outcome === value),
  index: isOptional(isNonNegativeInteger),
  diverged: isListOf(isNonNegativeInteger),
  replicas: isListOf(hasFields({ node: isNonNegativeInteger, digest: isOptionalString, problem: isOptionalString })),
  problem: isOptionalString,
});
const isReply = hasFields({ check: isOptional(isShardCheck), archive: isOptionalString });
const hasId = hasFields({ id: isNonNegativeInteger });
const hasRebuildFields = hasFields({ node: isNonNegativeInteger, from: isOptional(isNonNegativeInteger) });

/** Encodes a whole request frame. */
export function encodeConsistencyRequest(request: ConsistencyRequest, group: number): Uint8Array {
  return encodeJson(request, FRAME.consistency, group, /* requestId */ 0);
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeConsistencyRequest(body: Uint8Array): ConsistencyRequest {
  const request = decodeJson(body, JSON_BYTES_MAX) as ConsistencyRequest;
  if (hasId(request) && request.type === 'check') return { type: 'check', id: request.id };
  if (hasId(request) && request.type === 'rebuild' && hasRebuildFields(request))
    return {
      type: 'rebuild',
      id: request.id,
      node: request.node,
      ...(request.from !== undefined && { from: request.from }),
    };
  throw malformed('invalid consistency request');
}

/** Encodes a whole reply frame. */
export function encodeConsistencyReply(reply: ConsistencyReply, group: number, requestId: number): Uint8Array {
  return encodeJson(reply, FRAME.consistencyReply, group, requestId);
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeConsistencyReply(body: Uint8Array): ConsistencyReply {
  const reply = decodeJson(body, JSON_BYTES_MAX);
  if (isReply(reply)) return reply;
  throw malformed('invalid consistency reply');
}
