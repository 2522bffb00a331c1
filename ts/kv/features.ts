// The extension points of the key-value service. The service imports no feature: kv-node.ts passes them to it.
// Backups use `frameRules` and `createBackups`, and Redis uses the other members of `KvFeatures`.
import type { ReplicaHandle } from '../multiraft/replica-handle.js';
import type { SnapshotStreams } from '../multiraft/snapshot/streams.js';
import type { DecodedCommand } from '../proto/command-batch.js';
import type { BackupOptions, BackupStatus } from '../proto/continuous-backup.js';
import type { IncarnationStore } from '../storage/index.js';
import type { FrameRules } from './auth/frame-permissions.js';
import type { UserStore } from './auth/user-store.js';
import type { SnapshotInitiator } from './cross-shard-snapshot/initiator.js';
import type { InternalClient } from './internal-client.js';
import type { NodeDeps } from './node-deps.js';
import type { PendingRequest } from './pending-request.js';
import type { Forwarder } from './routing/forwarder.js';
import type { Router } from './routing/router.js';
import type { SplitRule } from './split/split-key.js';

export interface KvFeatures {
  readonly frameRules: FrameRules;
  readonly splitRule: SplitRule;
  /** Returns true if the command may run while the disks are full, because it is rolled back if it adds data. */
  readonly checksOwnGrowth: (command: DecodedCommand) => boolean;
  createControlTurnTask(parts: ServiceParts): ControlTurnTask;
  createBackups(parts: ServiceParts): BackupProvider;
}

/** The parts of the service from which a feature takes its dependencies. */
export interface ServiceParts
  extends NodeDeps<
    'cluster' | 'turns' | 'tags' | 'stateMachine' | 'network' | 'clock' | 'wallClocks' | 'random' | 'logger'
  > {
  /** A feature registers the handlers of its frames here. */
  readonly router: Pick<Router, 'register'>;
  readonly client: InternalClient;
  readonly forwarder: Forwarder;
  readonly incarnations: Pick<IncarnationStore, 'current' | 'has'>;
  readonly userStore: UserStore;
  readonly snapshots: SnapshotProvider;
  /** Opens cross-shard snapshots, whereas `snapshots` reads the state of one replica. */
  readonly initiator: SnapshotInitiator;
  /** Returns the local replica if it leads the request's group. Otherwise it has forwarded or rejected the request. */
  readonly leaderOrForward: (frame: Uint8Array, pending: PendingRequest) => ReplicaHandle | undefined;
}

/** The part of `MultiRaft` that backups and compaction requests use. */
export interface SnapshotProvider {
  /** Returns undefined if the group has no replica on this node. */
  snapshotsOf(group: number): { readonly streams: SnapshotStreams } | undefined;
  find(group: number): { readonly isQuarantined: boolean } | undefined;
  /** See `MultiRaft.compact`. */
  compact(): number;
}

/** Background work on the node's replicas. Requests do not pay for it (ts/multiraft/event-loop.ts). */
export interface ControlTurnTask {
  onControlTurn(replica: ReplicaHandle): void;
  /** Called when the replica is removed, or the node stops. */
  stop(replica: ReplicaHandle): void;
}

/** What the node's status, its replicated settings, its listeners and its shutdown need from backups. */
export interface BackupProvider {
  /** The state of continuous backup as this node knows it, or undefined if it is off. */
  readonly status: BackupStatus | undefined;
  /** Marks a new target as this cluster's, unless another cluster owns it. Returns the setting to propose. */
  claim(options: BackupOptions, clusterId: string): Promise<BackupOptions>;
  /** See `KvService.backup`. */
  stream(shouldRetry: () => boolean): AsyncGenerator<Uint8Array, void, undefined>;
  /** If continuous backup is on, waits at most `timeoutMs` for a restore point with all acknowledged writes. */
  writeLastRestorePoint(timeoutMs: number): Promise<void>;
  tick(now: number): void;
  close(): void;
}
