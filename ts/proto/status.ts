// What a cluster says of itself: the JSON of a StatusReply. docs/protocol.md describes each field.

import type { JsonBytes } from '../base/bytes.js';
import type { TlsStatus } from '../tls/status.js';
import type { ShardOrigin, SplitLimits, Unsplit } from './splitting.js';
import { malformed } from './table.js';
import type { Vitals } from './vitals.js';

/**
 * What a replica is doing. `blank`: it has never taken part and asks its peers before it does. `unknown`: the cluster
 * knows another uid in its place (an emptied disk). `removed`: the cluster goes on without it. `failed`: it has met an error that it cannot survive. `unreachable`:
 * it did not answer the replica that was asked.
 */
export type ReplicaRole =
  | 'leader'
  | 'follower'
  | 'candidate'
  | 'preCandidate'
  | 'blank'
  | 'unknown'
  | 'removed'
  | 'failed'
  | 'unreachable';

/** Another replica, as one sees it. */
export interface PeerStatus {
  readonly id: number;
  readonly address: string;
  readonly connected: boolean;
  /** 16 hex digits; null while nobody has vouched for one. */
  readonly uid: string | null;
  /** Why it does not take us in, or we do not take it in. */
  readonly refused?: string;
  /** Why the last attempt to connect has failed. */
  readonly unreachable?: string;
  /** Seen by a leader: the last log index that it holds durably, and how it is sent the rest: probe, replicate, snapshot. */
  readonly match?: number;
  readonly sending?: string;
  /** Seen by a leader: it is so far behind that the log is no longer kept for it. */
  readonly outrun?: boolean;
}

/** One replica, as it was seen by the one that answered. Fields that nobody could tell are absent. */
export interface ReplicaStatus {
  readonly id: number;
  /** Where clients reach it: host:port. */
  readonly address: string;
  readonly reachable: boolean;
  readonly role: ReplicaRole;
  readonly term?: number;
  readonly commitIndex?: number;
  readonly appliedIndex?: number;
  /** Bytes of log on disk. */
  readonly logBytes?: number;
  readonly storeBytes?: number;
  readonly snapshotBytes?: number;
  /** The last entry in the last complete snapshot there; 0: there is none. */
  readonly snapshotIndex?: number;
  /** A snapshot is being installed. */
  readonly installing?: boolean;
  readonly diskFull?: boolean;
  /** Shards of which it has a replica, and those of them that it leads. */
  readonly shardsHeld?: number;
  readonly shardsLed?: number;
  /** Shards that it has no leader of, or has not caught up with: while there are any, the next node should not be stopped. */
  readonly shardsBehind?: number;
  /** Shards that it leads, and that are not split although they are over a limit. Of many, the first ones. */
  readonly unsplit?: readonly Unsplit[];
  /** Shards that it leads, some of whose keys have waited for seconds for a transaction in the shard `home`. */
  readonly stuckLoans?: readonly { readonly shard: number; readonly home: number }[];
  /** Of eraft, and the highest feature level that it understands. */
  readonly version?: string;
  readonly featureLevelMax?: number;
  /** Where Redis clients reach it, if they can. */
  readonly redisAddress?: string;
  /** Absent without TLS. */
  readonly tls?: TlsStatus;
  /** Absent without access control. */
  readonly auth?: true;
  /** Why it does not take part, or what else its operator should know. */
  readonly problem?: string;
  readonly peers?: readonly PeerStatus[];
  readonly vitals?: Vitals;
  /** Its clock is ahead of that of the replica that answered by at least so much; negative: behind. */
  readonly clockAheadMs?: number;
  /** Newer replicas say more. */
  readonly [more: string]: unknown;
}

/** A shard as JSON tells it, here and in answers to `GET /v1/cluster/shards`. */
export interface ShardStatus {
  readonly id: number;
  /** Its first key; '': from the first of all. */
  readonly start: JsonBytes;
  /** The first key behind it; null: it goes on to the last of all. */
  readonly end: JsonBytes | null;
  /** The nodes that have it, and those that are getting it. */
  readonly nodes: readonly number[];
  readonly learners: readonly number[];
  /** null: nobody is known to lead it. */
  readonly leader: number | null;
  /** On the disk of each node, about. */
  readonly bytes: number;
  /** Why there is this shard; null: the store was never split. */
  readonly origin?: ShardOrigin | null;
  /** Somebody has said where it is to live. Not told in a status. */
  readonly pinned?: boolean;
  readonly wanted?: readonly number[];
  readonly wantedLeader?: number | null;
}

export interface ClusterStatus {
  /** 32 hexadecimal digits. */
  readonly clusterId: string;
  /** The leader's replica id; null: none is known. */
  readonly leader: number | null;
  /** The replica that was asked. */
  readonly answeredBy?: number;
  /** In force, as far as the replica that answered knows. docs/upgrades.md */
  readonly featureLevel?: number;
  readonly replicas: readonly ReplicaStatus[];
  /** Those of them that do not vote. */
  readonly learners?: readonly number[];
  /** In the order of their keys, once the store was split. Of very many, the first ones: `shardCount` is the number of all. */
  readonly shards?: readonly ShardStatus[];
  readonly shardCount?: number;
  readonly splitLimits?: SplitLimits;
}

/** Reads the JSON of a StatusReply. @throws ERAFT_BAD_REQUEST when it is not a ClusterStatus */
export function parseClusterStatus(json: string): ClusterStatus {
  let value: unknown;
  try {
    value = JSON.parse(json);
  } catch {
    throw malformed('status that is not JSON');
  }
  if (!isClusterStatus(value)) throw malformed('status with missing fields');
  return value;
}

function isClusterStatus(value: unknown): value is ClusterStatus {
  if (!isObject(value)) return false;
  const leader = value.leader;
  if (typeof value.clusterId !== 'string' || !(leader === null || typeof leader === 'number')) return false;
  const replicas = value.replicas;
  return Array.isArray(replicas) && replicas.every(isReplicaStatus);
}

function isReplicaStatus(value: unknown): value is ReplicaStatus {
  return (
    isObject(value) &&
    typeof value.id === 'number' &&
    typeof value.address === 'string' &&
    typeof value.reachable === 'boolean' &&
    typeof value.role === 'string'
  );
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}
