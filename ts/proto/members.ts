// Codecs for membership requests and their replies. They are infrequent, so they are encoded as JSON.
// docs/internals/protocol.md describes their use.

import type { BuildInfo } from '../base/feature-level.js';
import { UINT32_MAX } from '../base/limits.js';
import {
  type BackupOptions,
  type BackupStatus,
  isBackupOptions,
  isBackupSetting,
  isBackupStatus,
} from './continuous-backup.js';
import {
  COST_BUDGET_MAX,
  COST_BUDGET_MIN,
  type CostBudgets,
  isCostBudgetOverrides,
  pickCostBudgets,
} from './cost-budgets.js';
import { FRAME, META_GROUP } from './frame.js';
import { type ClusterSettings, type Decommission, VOTERS_MAX } from './group-conf.js';
import { decodeJson, encodeJson } from './json-frames.js';
import {
  hasFields,
  isBoolean,
  isListOf,
  isNonNegativeInteger,
  isNullable,
  isOptional,
  isString,
  requirePositiveInteger,
} from './json-validators.js';
import { type Forceable, readForce } from './placement.js';
import { isReadLeaseSetting, READ_LEASE_RANGE } from './read-lease-setting.js';
import { isSplitLimitOverrides, pickSplitLimits, type SplitLimits } from './splitting.js';
import { malformed } from './table-reader.js';

/** The kind of state that a cluster replicates: the key-value store, or an application's own state machine. */
export type ClusterKind = 'store' | 'stateMachine';

/** A node's request to join a cluster. */
export interface JoinRequest extends BuildInfo {
  /** The data directory's random id, as 16 hex digits. */
  readonly directoryId: string;
  /** The node's peer address, as `host:port`. */
  readonly address: string;
  /** The node id in the node's TLS certificate, if it has one. The node joins with this id or not at all. */
  readonly id?: number;
  /** True if the node was already assigned an id. If it has been removed since, it is rejected. */
  readonly isRetry?: boolean;
  /** Whether the node runs the key-value store or a custom state machine. Default: `'store'`. */
  readonly kind?: ClusterKind;
}

/** A change to the configuration of the meta group. Every change is idempotent, so it can be retried. */
export type MembershipChange =
  | ({ readonly type: 'join' } & JoinRequest)
  | ({ readonly type: 'remove'; readonly id: number } & Forceable)
  /** Replaces node `id` with node `by`. */
  | ({ readonly type: 'replace'; readonly id: number; readonly by: number } & Forceable)
  /** Ends the decommissioning of node `id`, which stays a member. */
  | { readonly type: 'cancelRemoval'; readonly id: number }
  /** Sets the target number of voters. */
  | { readonly type: 'voters'; readonly count: number }
  /** Sets the duration of read leases. Zero turns them off. */
  | { readonly type: 'readLease'; readonly ms: number }
  /** Sets the cost budgets of Redis requests. An omitted budget is unchanged. */
  | ({ readonly type: 'costBudgets' } & Partial<CostBudgets>)
  /** Configures continuous backup, or turns it off if there is no setting. */
  | { readonly type: 'backup'; readonly setting?: BackupOptions | undefined }
  /** Sets the limits above which shards split automatically. An omitted limit is unchanged. */
  | ({ readonly type: 'limits' } & Partial<SplitLimits>);

export type MembersRequest =
  | MembershipChange
  | { readonly type: 'list' }
  /** Transfers leadership to node `id`. */
  | { readonly type: 'lead'; readonly id: number };

/** A node of the cluster, as the leader sees it. */
export interface NodeInfo {
  /** The node id. */
  readonly id: number;
  /** The id of the node's data directory, as 16 hex digits. Null if the node has never run. */
  readonly directoryId: string | null;
  /**
   * A `voter` counts towards the quorum. A `learner` receives all data, but does not vote or count towards the quorum.
   * A `leaving` node is in the last step of its removal.
   */
  readonly role: 'voter' | 'learner' | 'leaving';
  /** The address for clients, as host:port. Null if it is not known yet. */
  readonly address: string | null;
  /** The address for other nodes, as host:port. Null if it is not known yet. */
  readonly peerAddress: string | null;
  /** Whether the leader is connected to this node. */
  readonly connected: boolean;
  /** Whether this node is the leader. */
  readonly leader: boolean;
  /** Present while the node is decommissioning: the cluster moves its shards away, and then removes it. */
  readonly decommission?: Decommission | undefined;
}

export interface MembersReply extends ClusterSettings {
  readonly cluster: string;
  /** 32 hex digits. A joining node must present it in its peer handshake. */
  readonly bootstrapId: string;
  /** The log index of the configuration entry that defines these members. */
  readonly index: number;
  /** The lowest node id that has never been assigned. Absent if membership has never changed. */
  readonly nextId?: number | undefined;
  /** Absent if continuous backup is off. */
  readonly backupStatus?: BackupStatus | undefined;
  readonly nodes: readonly NodeInfo[];
}

/** Matches host:port with a nonzero port. */
const ADDRESS_PATTERN = /^(\[[0-9a-fA-F:.]{2,45}\]|[\w.-]{1,240}):(?!0+$)\d{1,5}$/;
const VERSION_PATTERN = /^[\w.+-]{1,64}$/;
const DIRECTORY_ID_PATTERN = /^[0-9a-f]{16}$/;
const JSON_BYTES_MAX = 1024 * 1024;

const isNode = hasFields({
  id: isNonNegativeInteger,
  directoryId: (directoryId) =>
    directoryId === null || (typeof directoryId === 'string' && DIRECTORY_ID_PATTERN.test(directoryId)),
  role: isString,
  address: isNullable(isString),
  peerAddress: isNullable(isString),
  connected: isBoolean,
  leader: isBoolean,
  decommission: isOptional(hasFields({ replacement: isOptional(isNonNegativeInteger), isForced: isBoolean })),
});
const isReply = hasFields({
  cluster: isString,
  bootstrapId: isString,
  index: isNonNegativeInteger,
  nextId: isOptional(isNonNegativeInteger),
  voters: isNonNegativeInteger,
  level: hasFields({ number: isNonNegativeInteger, since: isString }),
  splitLimits: isOptional(isSplitLimitOverrides),
  costBudgets: isOptional(isCostBudgetOverrides),
  readLeaseMs: isOptional(isReadLeaseSetting),
  backup: isOptional(isBackupSetting),
  backupStatus: isOptional(isBackupStatus),
  nodes: isListOf(isNode),
});

/** @param token - The access token of a node that joins through the peer port, which has no HTTP header to carry it. */
export function encodeMembersRequest(request: MembersRequest, token?: string): Uint8Array {
  return encodeJson({ ...request, token }, FRAME.members, META_GROUP, /* requestId */ 0);
}

/**
 * Returns the access token of a request. It is decoded separately because the decoded request is logged.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export function decodeJoinToken(body: Uint8Array): string | undefined {
  const { token } = decodeJson(body, JSON_BYTES_MAX) as { readonly token?: unknown };
  return typeof token === 'string' ? token : undefined;
}

export function encodeMembersReply(reply: MembersReply, group: number, requestId: number): Uint8Array {
  return encodeJson(reply, FRAME.membersReply, group, requestId);
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeMembersRequest(body: Uint8Array): MembersRequest {
  const fields = decodeJson(body, JSON_BYTES_MAX) as Readonly<Record<string, unknown>>;
  const readInteger = (name: string, max: number): number => requirePositiveInteger(fields[name], max, name);
  switch (fields.type) {
    case 'list':
      return { type: 'list' };
    case 'join':
      return {
        type: 'join',
        ...(fields.id === undefined ? {} : { id: readInteger('id', UINT32_MAX) }),
        isRetry: fields.isRetry === true,
        ...(fields.kind === 'stateMachine' ? { kind: 'stateMachine' } : {}),
        directoryId: matchString(fields.directoryId, DIRECTORY_ID_PATTERN),
        address: matchString(fields.address, ADDRESS_PATTERN),
        version: matchString(fields.version, VERSION_PATTERN),
        levelMin: readInteger('levelMin', UINT32_MAX),
        levelMax: readInteger('levelMax', UINT32_MAX),
      };
    case 'lead':
    case 'cancelRemoval':
      return { type: fields.type, id: readInteger('id', UINT32_MAX) };
    case 'remove':
      return { type: 'remove', id: readInteger('id', UINT32_MAX), ...readForce(fields) };
    case 'replace':
      return {
        type: 'replace',
        id: readInteger('id', UINT32_MAX),
        by: readInteger('by', UINT32_MAX),
        ...readForce(fields),
      };
    case 'voters':
      return { type: 'voters', count: readInteger('count', VOTERS_MAX) };
    case 'readLease':
      if (isReadLeaseSetting(fields.ms)) return { type: 'readLease', ms: fields.ms };
      throw malformed(`the duration of read leases must be 0 or an integer ${READ_LEASE_RANGE}`);
    case 'backup':
      return fields.setting === undefined
        ? { type: 'backup' }
        : { type: 'backup', setting: readBackupOptions(fields.setting) };
    case 'costBudgets':
      if (isCostBudgetOverrides(fields)) return { type: 'costBudgets', ...pickCostBudgets(fields) };
      throw malformed(`each cost budget must be an integer from ${COST_BUDGET_MIN} to ${COST_BUDGET_MAX}`);
    case 'limits':
      if (isSplitLimitOverrides(fields)) return { type: 'limits', ...pickSplitLimits(fields) };
      throw malformed('each split limit must be a positive integer or null');
    default:
      throw malformed('unknown membership request type');
  }
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeMembersReply(body: Uint8Array): MembersReply {
  const reply = decodeJson(body, JSON_BYTES_MAX) as MembersReply;
  if (isReply(reply)) return reply;
  throw malformed('invalid membership reply');
}

function readBackupOptions(value: unknown): BackupOptions {
  if (!isBackupOptions(value)) throw malformed('the backup setting has an invalid target, interval or retention');
  const { target, fullEveryMs, retentionMs } = value;
  return { target, fullEveryMs, retentionMs };
}

/** Returns a field of a join request, and throws unless it is a string that matches `pattern`. */
function matchString(value: unknown, pattern: RegExp): string {
  if (typeof value === 'string' && pattern.test(value)) return value;
  throw malformed('the join request has an invalid directory id, address or version');
}
