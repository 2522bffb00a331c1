// What the server needs of the replica that it serves: structural, so that a test can stand in for one.
import type { Bytes } from '../base/bytes.js';
import type { EraftError } from '../base/errors.js';
import type { Access } from '../kv/access/access.js';
import type { Requester } from '../kv/requester.js';
import type { MetricsSnapshot } from '../kv/status/metrics.js';
import type { ClusterStatus, ReplicaStatus } from '../kv/status/status.js';

export interface ServedLeader {
  /** 0: none is known. */
  readonly id: number;
  /** Where clients reach it; empty when not known. */
  readonly address: string;
}

/** A complete snapshot of this replica. */
export interface ServedSnapshot {
  readonly id: string;
  readonly index: number;
  readonly term: number;
  readonly bytes: number;
}

export interface ServedSnapshots {
  /** Has one made of what is applied here now, and the log cut behind it. */
  compact(): Promise<ServedSnapshot>;
}

/** The part of KvService behind the fronts. */
export interface ServedService {
  readonly access: Access;
  readonly clusterId: string;
  readonly replica: number;
  readonly leader: ServedLeader;
  /** Can it reach a leader: that of the cluster, or of any shard? */
  readonly isLed: boolean;
  readonly shardCount: number;
  /** Where clients reach the members: host:port,… */
  readonly endpoints: string;
  /** Is the shard of this key one of several, and without a leader? */
  isLeaderless(key: Bytes): boolean;
  handle(frame: Uint8Array, from: Requester): void;
  /** Somebody who was not ready for answers may be now. */
  resume(): void;
  onLeaderChange(listener: (leader: ServedLeader, endpoints: string) => void): () => void;
  status(): ReplicaStatus;
  /** Further fields of the status, in the place of those before. */
  addToStatus(fields: () => object): void;
  clusterStatus(timeoutMs?: number): Promise<ClusterStatus>;
  /** The `replicas` of that status alone. */
  replicaStatuses(): Promise<readonly ReplicaStatus[]>;
  readonly snapshots: ServedSnapshots;
  /** The bytes of a backup with every write that was answered before. Must be read to its end, or returned. @param goOn - while there is no leader */
  backup(goOn: () => boolean): AsyncGenerator<Uint8Array, void, undefined>;
}

/** The part of ReplicaNode. */
export interface ServedReplica {
  readonly service: ServedService;
  metrics(): MetricsSnapshot;
}

export type { ClusterStatus, EraftError, MetricsSnapshot, ReplicaStatus, Requester };
