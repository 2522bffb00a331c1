// What a data folder is to the rooms above.
import type { EraftError } from '../base/errors.js';
import type { LogStore } from './log-store.js';
import type {
  EngineBirth,
  EngineDamage,
  EngineDigest,
  EngineDurable,
  EngineGroup,
  EngineIdentity,
  EngineRemoved,
  EngineStats,
} from './native.js';
import type { OpeningStore } from './opening-store.js';
import type { SnapshotStore } from './snapshot-store.js';
import type { StateMachine } from './state-machine.js';

/**
 * What log and store held of one group when the folder was opened. With `damaged`, the log is the beginning of what it was, and
 * may lack entries and a vote that this replica has acknowledged. It may do so again when a leader has given it everything up to
 * `maybeIndex`, in a term that is not below `maybeTerm`, and it has called `setRepaired`. Unless `damaged.known`, more may
 * have been lost than these numbers show.
 */
export type GroupRecovery = Readonly<EngineGroup>;
export type LogDamage = Readonly<EngineDamage>;
export type StorageIdentity = Readonly<EngineIdentity>;
export type StorageStats = Readonly<EngineStats>;
/** A group's state as applied, to compare replicas by. */
export type StorageDigest = Readonly<EngineDigest>;
/** What a crash would leave of a group's log, as far as completed syncs tell. */
export type DurableLog = Readonly<EngineDurable>;

/**
 * A group that a split has made here, as of the split record (index, term, log time): its log begins behind it, its revisions go on
 * behind `revision`, and `conf` is its ConfState.
 */
export type GroupBirth = Readonly<EngineBirth>;
/** A replica that is gone from this node for ever, and with it all of the group with lower ids. */
export type RemovedReplica = Readonly<EngineRemoved>;

/** How far everything is. One object for all polls: read it, do not keep it. */
export interface Progress {
  /** Every ticket up to here is on disk. */
  durable: number;
  /** Terms and votes of every ticket up to here are: they overtake queued records. */
  durableVotes: number;
  /** The wire number of the error that ended the storage; 0 while it is well. */
  failed: number;
  /** The disk is full: take no new writes while it is. */
  diskFull: boolean;
  /** How long the sync that runs now has been running; 0 when none does. */
  syncPendingMicros: number;
  /** Waiting in `StateMachine.results`, and in `Storage.answers`. */
  resultsBytes: number;
  answersBytes: number;
  /** On disk. The store's is looked up now and then. */
  logBytes: number;
  storeBytes: number;
  /** Submitted and not yet on disk. */
  queuedBytes: number;
  /** Counters: when they have moved, `applied` and `flushed` may have. */
  applyRuns: number;
  flushRuns: number;
  /** Counts the groups that splits have made here since the opening: when it has moved, ask `births`. */
  births: number;
}

/** What may go wrong on an in-memory disk. */
export type DiskFault = 'error' | 'full' | 'short' | 'power-loss';

/** One data folder, as one thread holds it. */
export interface Storage {
  readonly log: LogStore;
  readonly machine: StateMachine;
  readonly snapshots: SnapshotStore;
  readonly openings: OpeningStore;
  readonly identity: StorageIdentity;
  /** Names this storage within the process, for `attachStorage` in another thread. */
  readonly token: number;
  /** As found at opening; empty for a new folder. */
  groups(): readonly GroupRecovery[];
  /**
   * Groups that were made since the opening, each told once. Whatever is submitted for them from now on stands behind the beginning of
   * their logs, which may still be on its way to the disk.
   */
  births(): readonly GroupBirth[];
  /** Has a split that `place` may have shown made a group that `births` has not told yet? */
  isBirthDue(): boolean;
  /**
   * This node's replica of the group is gone for ever, and all with lower ids: its state, its log and its snapshots. An answer without bytes
   * comes under `tag` when that is durable. Nothing else is to be asked of the group meanwhile. Then it may come back under a higher
   * id, by a snapshot.
   */
  remove(group: number, replica: number, tag: number): void;
  /** All that were ever removed. */
  removed(): readonly RemovedReplica[];
  /** Lets `onProgress` be called again, and reads the counters. Once per turn. */
  poll(): Progress;
  /** Why `Progress.failed` is not 0. */
  failure(): EraftError | undefined;
  /**
   * Takes answers of `fetch`, `read`, `scan` and `snapshots`: { length u32, tag u32, status u32, zero u32, bytes, padding to 8 }. A
   * status other than 0 is the wire number of an error, the bytes its message. Returns the bytes written, whole answers
   * only; 0: none; -n: n bytes of room are needed.
   */
  answers(out: Uint8Array, outStart: number): number;
  /**
   * Marks the folder as one that may have promised something. Durable on return, and blocks for it: once in a replica's
   * life, before its first vote or acknowledgement.
   */
  setMemberKnown(): void;
  /**
   * The group holds everything again that it may have acknowledged before its log was damaged: it is not reported as damaged any
   * more. Durable on return, and blocks for it.
   *
   * @throws EraftError ERAFT_IO, ERAFT_DISK_FULL: it still counts as damaged
   */
  setRepaired(group: number): void;
  /** For metrics; allocates. */
  stats(): StorageStats;
  /**
   * The applied index, and 24 hexadecimal digits over everything that the group has there: data, sessions, their results,
   * applied index, term and revision. Equal on all replicas at this index; another byte anywhere makes another digest.
   * Reads the whole group on this thread: for tests and tools.
   */
  digest(group: number): StorageDigest;
  /** What a crash now would leave of the group's log at least: it may leave what was not acknowledged as well. Allocates. */
  durable(group: number): DurableLog;
  /** What `openStorage` gave: closes for every thread. What `attachStorage` gave: lets go. No more calls of onProgress. Idempotent. */
  close(): Promise<void>;
  /** Stepped mode: one unit of work: a log frame, a burst of apply, a read, a chunk of a snapshot, upkeep. False: idle. */
  step(): boolean;
  /** Stepped mode: the time by which pinned views grow old, ms. */
  setNow(ms: number): void;
  /** In-memory disk: the power fails. What was not synced is lost or torn, as `seed` decides; this storage is closed. */
  crash(seed: number): void;
  /** In-memory disk: the n-th file operation from now (1 = the next) meets `fault`. */
  failOperation(n: number, fault: DiskFault): void;
  /** In-memory disk: as `limitMemory`. */
  setCapacity(bytes: number): void;
}
