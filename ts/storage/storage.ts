// The interface through which the higher layers use a data directory: the WAL, state machine and snapshots of all Raft
// groups on one node. native-storage.ts implements it with the Rust storage engine. The *store* is the RocksDB database
// that holds the state machine's data.
import type { EraftError } from '../base/errors.js';
import type { IncarnationStore } from './incarnation-store.js';
import type { LogStore } from './log-store.js';
import type {
  EngineDamage,
  EngineDigest,
  EngineDurable,
  EngineGroup,
  EngineIdentity,
  EngineSplitChild,
  EngineStats,
  EngineTombstone,
} from './native.js';
import type { SnapshotStore } from './snapshot-store.js';
import type { StateMachine } from './state-machine.js';

/**
 * The state of one group's log and store when the data directory was opened.
 *
 * If `damaged` is set, only a prefix of the log was recovered, and entries or a vote that this replica acknowledged may
 * be lost. `damaged.highestTerm` and `damaged.highestIndex` are the highest term and index of which the disk has any trace.
 * If `damaged.known` is false, even later ones may have been lost.
 *
 * The replica may vote and acknowledge again once a leader whose term is at least `highestTerm` has sent it all entries
 * up to `highestIndex`, and `setRepaired` was called.
 */
export type GroupRecovery = Readonly<EngineGroup>;
export type LogDamage = Readonly<EngineDamage>;
export type StorageIdentity = Readonly<EngineIdentity>;
/** The storage engine's counters and gauges. */
export type StorageStats = Readonly<EngineStats>;
/** A checksum of a group's applied state, for comparing replicas. */
export type StorageDigest = Readonly<EngineDigest>;
/** The part of a group's log that completed fsyncs guarantee to survive a crash. */
export type DurableLog = Readonly<EngineDurable>;

/**
 * A group that a shard split has created on this node. Its index, term and timestamp are those of the split entry in
 * the parent's log, and its own log starts after that index. The numbering of its commands continues from `revision`,
 * and `conf` is its encoded Raft membership.
 */
export type SplitChild = Readonly<EngineSplitChild>;
/** Marks a replica, and all replicas of its group with lower ids, as permanently removed from this node. */
export type ReplicaTombstone = Readonly<EngineTombstone>;

/** The storage engine's progress counters. Every `poll` reuses the same object, so do not retain it. */
export interface StorageProgress {
  /** All WAL submissions up to this sequence number, which `LogStore.submit` returns, are durable. */
  durableSeq: number;
  /**
   * The terms and votes up to this WAL sequence number are durable. It can exceed `durableSeq`, because they are
   * written ahead of queued log entries.
   */
  durableHardStateSeq: number;
  /**
   * The numeric code of the error with which the storage failed (see `errorCodeFromWire`), or zero if it has not
   * failed.
   */
  failureCode: number;
  /** While this is true, the caller must not accept new writes. */
  diskFull: boolean;
  /** The duration so far of the fsync in progress, or zero if there is none. */
  syncPendingMicros: number;
  /** The size of the command results that are queued for `StateMachine.takeResults`. */
  resultsBytes: number;
  /** The size of the responses to asynchronous operations that are queued for `Storage.takeResponses`. */
  responsesBytes: number;
  /** The sizes on disk. The store's size is refreshed only periodically. */
  logBytes: number;
  storeBytes: number;
  /** The bytes that are submitted but not yet durable. */
  queuedBytes: number;
  /** When this counter changes, a group's `StateMachine.appliedIndex` may have advanced. */
  applyCount: number;
  /** When this counter changes, a group's `StateMachine.flushedIndex` may have advanced. */
  flushCount: number;
  /** The number of groups that splits have created since startup. When it changes, call `takeSplitChildren`. */
  splitCount: number;
}

/** A fault that can be injected into an in-memory disk. With 'short', a write stores only half of its bytes. */
export type DiskFault = 'error' | 'full' | 'short' | 'power-loss';

/** One thread's handle on an open data directory. */
export interface Storage {
  readonly log: LogStore;
  readonly stateMachine: StateMachine;
  readonly snapshots: SnapshotStore;
  /** Records each start (incarnation) of this data directory, to detect that an older copy was put back. */
  readonly incarnations: IncarnationStore;
  readonly identity: StorageIdentity;
  /** Identifies this storage within the process, so that another thread can pass it to `attachStorage`. */
  readonly token: number;
  /** Returns the groups as they were recovered at startup. Empty for a new directory. */
  recoveredGroups(): readonly GroupRecovery[];
  /**
   * Returns the groups that splits have created since the last call. The WAL write that creates such a group's log may
   * not be durable yet, but later submissions for the group are ordered after it.
   */
  takeSplitChildren(): readonly SplitChild[];
  /**
   * Returns whether a split has created a group that `takeSplitChildren` has not returned yet. `StateMachine.keyRange`
   * may already show the parent's reduced range.
   */
  hasUnreportedSplitChild(): boolean;
  /**
   * Deletes the group's state, log and snapshots, and writes a tombstone for `replicaId` and all lower ids. Once that
   * is durable, `takeResponses` returns an empty response with `tag`, a request id that the caller chooses. The group
   * must not be used until then. It can later return to this node through a snapshot, with a higher replica id.
   */
  removeReplica(group: number, replicaId: number, tag: number): void;
  /** Returns the tombstones of all removed replicas. */
  tombstones(): readonly ReplicaTombstone[];
  /**
   * Reads the progress counters, and re-arms `StorageOptions.onProgress`, which fires at most once between polls. Call
   * it once per event-loop iteration.
   */
  poll(): StorageProgress;
  /** Returns the error with which the storage failed, or undefined if it has not failed. */
  failure(): EraftError | undefined;
  /**
   * Moves the queued responses of asynchronous operations, such as `fetch`, `read`, `scan` and snapshot calls, to
   * `out`. Each is { length u32, tag u32, status u32, zero u32, bytes, padding to 8 }. The tag is the request id that
   * the caller passed to the operation. A nonzero status is the numeric code of an error, and the bytes are its
   * message.
   *
   * @returns The number of bytes written, in whole responses. Zero if there are none, or -n if `out` needs n bytes.
   */
  takeResponses(out: Uint8Array, outStart: number): number;
  /**
   * Records that the node has started to take part in its cluster, and blocks until that is durable. Called once in a
   * node's life, before its first vote or acknowledgement.
   */
  markInitialized(): void;
  /**
   * Clears the group's `damaged` mark, after it has recovered everything that it may have acknowledged. Blocks until
   * that is durable.
   *
   * @throws {@link EraftError} `ERAFT_IO` or `ERAFT_DISK_FULL`, in which case the mark remains.
   */
  setRepaired(group: number): void;
  /** Returns statistics for metrics. Each call allocates. */
  stats(): StorageStats;
  /**
   * Returns the applied index and a 24-digit hex checksum of the group's data, its client sessions with the results
   * that they keep for retries, and its index, term and revision. All replicas have the same digest at the same index.
   * This reads the whole group on the calling thread, so it is meant for tests and tools.
   */
  digest(group: number): StorageDigest;
  /**
   * Returns the part of the group's log that is guaranteed to survive a crash. More may survive. Each call allocates.
   */
  durableLog(group: number): DurableLog;
  /**
   * On a handle from `openStorage`, closes the storage for all threads. On one from `attachStorage`, only detaches.
   * `onProgress` is not called afterwards. Idempotent.
   */
  close(): Promise<void>;
  /**
   * In stepped mode, which the simulator uses instead of background threads, performs one unit of work: a WAL write, a
   * store write, a read, a snapshot chunk or maintenance. Returns false if there was none.
   */
  step(): boolean;
  /** In stepped mode, sets the clock by which the RocksDB snapshots of abandoned scans expire, in milliseconds. */
  setNow(ms: number): void;
  /**
   * Simulates a power failure on an in-memory disk, and closes the storage. `seed` decides which unsynced writes are
   * lost or torn.
   */
  crash(seed: number): void;
  /** Injects `fault` into the n-th file operation from now on an in-memory disk, counting from 1. */
  failOperation(n: number, fault: DiskFault): void;
  /** Sets the capacity of an in-memory disk, like `setMemoryDiskCapacity`. */
  setCapacity(bytes: number): void;
}
