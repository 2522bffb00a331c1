/**
 * A replicated, linearizable key-value store that is embedded in your process. To connect to a store in another
 * process, import `eraft/client`.
 *
 * @module eraft
 */

export { ERRORS } from './base/errors.js';
export type { NodeLabels } from './base/labels.js';
export { LIMITS } from './base/limits.js';
export type { Logger } from './base/logger.js';
export type { PoolUsage } from './base/pool.js';
export type { TracedCall, TracedRequest } from './base/tracing.js';
export * from './client/exports.js';
export { type MemoryStore, type MemoryStoreOptions, openMemoryStore } from './embed/memory-store.js';
export type { NodeOptions } from './embed/options.js';
export type { RecoverOptions } from './embed/recovery.js';
export type {
  RecoveryDirectory,
  RecoveryPeer,
  RecoveryPlan,
  RecoveryRange,
  RecoverySource,
} from './embed/recovery-plan.js';
export type { ServeOptions, ServerHandle } from './embed/serve.js';
export { Store, type StoreEvents, type StoreOptions } from './embed/store.js';
export type { Tuning } from './embed/tuning.js';
export type { HistogramSnapshot, MetricsSnapshot, PeerMetrics } from './kv/status/metrics.js';
export type { StopSafety } from './proto/replication.js';
export type {
  ConsistencyStatus,
  DamageStatus,
  Mismatch,
  ReplicaFault,
  ShardStatus,
  SnapshotReadError,
} from './proto/status.js';
export type { FollowerLag, ShardUsage, Vitals } from './proto/vitals.js';
export type { BackendChoice } from './server/server.js';
export type { ReplicatedStateMachineOptions } from './state-machine/options.js';
export {
  type ClusterMembership,
  ReplicatedStateMachine,
  type ReplicatedStateMachineEvents,
} from './state-machine/replicated-state-machine.js';
export type { ProposeOptions, QueryOptions, StateMachine } from './state-machine/state-machine.js';
export type { StateMachineMetrics, StateMachineNodeStatus, StateMachineStatus } from './state-machine/status.js';
export type { StorageStats } from './storage/index.js';
export type { ClientCerts, Pem, TlsOptions } from './tls/options.js';
