// The WAL, state machine and snapshots of one data directory, as a TypeScript interface to the Rust storage engine.
//
// Once per turn, the caller submits encoded records, indexes to apply, and reads. It gets back WAL sequence numbers and
// encoded results, and learns from `poll` how far writes are durable and applied. This layer does not decide which
// entries are committed (ts/raft, ts/host), and does not interpret commands, which Rust verifies and applies. It
// imports only ts/base, and loads the native addon only through native.ts.
//
// Start with storage.ts, then read log-store.ts, state-machine.ts and snapshot-store.ts.

export {
  type InspectionResult,
  type InspectedDataDir,
  type InspectedLog,
  type InspectedLogGroup,
  type InspectedSnapshot,
  type InspectedStoreGroup,
  inspectFiles,
  recoverDataDir,
  restoreDataDir,
} from './offline-tools.js';
export {
  RECORD_INFO,
  RECORD_INFO_LENGTH,
  type LogStore,
  RECORD_HEADER_BYTES,
  RECORD_KINDS,
} from './log-store.js';
export {
  copyMemoryDisk,
  injectStoreFailures,
  deleteMemoryDisk,
  setMemoryDiskCapacity,
  setMemoryDiskSessionLimit,
  readMemoryDiskMembership,
  corruptMemoryDisk,
} from './memory-disks.js';
export { loadOsScheduler } from './native.js';
export { attachStorage, openStorage } from './native-storage.js';
export type { IncarnationStore } from './incarnation-store.js';
export { validateTuning, STORAGE_DEFAULTS, type StorageOptions, type StorageTuning } from './options.js';
export type { SnapshotAnnouncement, Snapshot, SnapshotStore } from './snapshot-store.js';
export {
  RESPONSE_HEADER_BYTES,
  type GroupRange,
  type TransactionLockInfo,
  BATCH_HEADER_BYTES,
  CACHED_READ,
  RESULT_RECORD_HEADER_BYTES,
  type StateMachine,
} from './state-machine.js';
export type {
  DiskFault,
  DurableLog,
  SplitChild,
  GroupRecovery,
  LogDamage,
  StorageProgress,
  ReplicaTombstone,
  Storage,
  StorageDigest,
  StorageIdentity,
  StorageStats,
} from './storage.js';
