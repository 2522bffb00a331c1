// The WAL, state machine and snapshots of one data directory, as a TypeScript interface to the Rust storage engine.
//
// Once per turn, the caller submits encoded records, indexes to apply, and reads. It gets back WAL sequence numbers and
// encoded results, and learns from `poll` how far writes are durable and applied. This layer does not decide which
// entries are committed (ts/raft, ts/host), and does not interpret commands, which Rust verifies and applies. It
// imports only ts/base, and loads the native addon only through native.ts.
//
// Start with storage.ts, then read log-store.ts, state-machine.ts and snapshot-store.ts.

export {
  type Inspected,
  type InspectedFolder,
  type InspectedLog,
  type InspectedLogGroup,
  type InspectedSnapshot,
  type InspectedStoreGroup,
  inspectFiles,
  recoverFolder,
  restoreFolder,
} from './files.js';
export {
  INSPECTED,
  INSPECTED_NUMBERS,
  type LogStore,
  RECORD_HEADER_BYTES,
  RECORD_KINDS,
} from './log-store.js';
export {
  copyMemory,
  failMemoryStore,
  forgetMemory,
  limitMemory,
  limitMemorySessions,
  memoryNotes,
  rotMemory,
} from './memory-disks.js';
export { loadScheduler } from './native.js';
export { attachStorage, openStorage } from './native-storage.js';
export type { OpeningStore } from './opening-store.js';
export { checkTuning, STORAGE_DEFAULTS, type StorageOptions, type StorageTuning } from './options.js';
export type { AnnouncedSnapshot, Snapshot, SnapshotStore } from './snapshot-store.js';
export {
  ANSWER_HEADER_BYTES,
  type GroupPlace,
  type OpenLoan,
  PART_HEADER_BYTES,
  PEEK,
  RESULT_RECORD_HEADER_BYTES,
  type StateMachine,
} from './state-machine.js';
export type {
  DiskFault,
  DurableLog,
  GroupBirth,
  GroupRecovery,
  LogDamage,
  Progress,
  RemovedReplica,
  Storage,
  StorageDigest,
  StorageIdentity,
  StorageStats,
} from './storage.js';
