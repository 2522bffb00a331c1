// Implements `Storage` with the native addon. The methods are documented in storage.ts.
//
// The addon queues two kinds of output: the *results* of committed commands, and the *responses* to asynchronous
// operations such as disk reads. A response carries its operation's *tag*, a request id that the caller chose.

import { EraftError, errorCodeFromWire } from '../base/errors.js';
import { type IncarnationStore, NativeIncarnationStore } from './incarnation-store.js';
import { type LogStore, NativeLogStore } from './log-store.js';
import { callNative, type Engine, loadAddon, toEraftError } from './native.js';
import { type StorageOptions, toEngineOptions } from './options.js';
import { NativeSnapshotStore, type SnapshotStore } from './snapshot-store.js';
import { NativeStateMachine, type StateMachine } from './state-machine.js';
import type {
  DiskFault,
  DurableLog,
  GroupRecovery,
  ReplicaTombstone,
  SplitChild,
  Storage,
  StorageDigest,
  StorageIdentity,
  StorageProgress,
  StorageStats,
} from './storage.js';

/** The number of values that the addon's `poll` writes. `NativeStorage.poll` shows their order. */
const PROGRESS_FIELD_COUNT = 13;

/**
 * Opens a data directory, or initializes it if it is empty. Reads the WAL and opens RocksDB on background threads.
 *
 * @throws {@link EraftError} `ERAFT_DATA_LOCKED`, `ERAFT_DATA_MISMATCH`, `ERAFT_DATA_DAMAGED`, `ERAFT_DATA_VERSION`,
 *   `ERAFT_IO` or `ERAFT_CONFIG`.
 */
export async function openStorage(options: StorageOptions): Promise<Storage> {
  const callback = new ProgressCallback(options.onProgress);
  try {
    return new NativeStorage(await loadAddon().Engine.open(toEngineOptions(options), callback.invoke), callback);
  } catch (error) {
    throw toEraftError(error);
  }
}

/**
 * Returns a `Storage` through which this thread uses a data directory that another thread has opened. Each `Storage`
 * receives only the results and responses of its own calls.
 *
 * @param token - The `Storage.token` of the open storage.
 * @throws {@link EraftError} `ERAFT_CLOSED` if no open storage has this token.
 */
export function attachStorage(token: number, onProgress: () => void): Storage {
  const callback = new ProgressCallback(onProgress);
  return callNative(() => new NativeStorage(loadAddon().Engine.attach(token, callback.invoke), callback));
}

/**
 * Wraps `onProgress`, which the addon calls when background work has advanced. The wrapper can be disabled, because a
 * call from another thread may arrive after `close`.
 */
class ProgressCallback {
  #onProgress: (() => void) | undefined;
  readonly invoke = (): void => this.#onProgress?.();

  constructor(onProgress: () => void) {
    this.#onProgress = onProgress;
  }

  disable(): void {
    this.#onProgress = undefined;
  }
}

class NativeStorage implements Storage {
  readonly log: LogStore;
  readonly stateMachine: StateMachine;
  readonly snapshots: SnapshotStore;
  /** Records each start (incarnation) of this data directory, to detect that an older copy was put back. */
  readonly incarnations: IncarnationStore;
  /** Identifies this storage within the process, for `attachStorage`. */
  readonly token: number;
  readonly #engine: Engine;
  readonly #callback: ProgressCallback;
  readonly #pollBuffer = new Float64Array(PROGRESS_FIELD_COUNT);
  /** Reused by each `poll`. `StorageProgress` in storage.ts describes the fields. */
  readonly #progress: StorageProgress = {
    durableSeq: 0,
    durableHardStateSeq: 0,
    failureCode: 0,
    diskFull: false,
    syncPendingMicros: 0,
    resultsBytes: 0,
    responsesBytes: 0,
    logBytes: 0,
    storeBytes: 0,
    queuedBytes: 0,
    applyCount: 0,
    flushCount: 0,
    splitCount: 0,
  };
  #identity: StorageIdentity;
  #closing: Promise<void> | undefined;

  constructor(engine: Engine, callback: ProgressCallback) {
    this.#engine = engine;
    this.#callback = callback;
    this.log = new NativeLogStore(engine);
    this.stateMachine = new NativeStateMachine(engine);
    this.snapshots = new NativeSnapshotStore(engine);
    this.incarnations = new NativeIncarnationStore(engine);
    this.token = engine.token;
    this.#identity = engine.identity();
  }

  get identity(): StorageIdentity {
    return this.#identity;
  }

  recoveredGroups(): readonly GroupRecovery[] {
    return this.#engine.groups();
  }

  /** Returns the Raft groups that shard splits have created since the last call. */
  takeSplitChildren(): readonly SplitChild[] {
    return callNative(() => this.#engine.takeSplitChildren());
  }

  /** Returns whether `takeSplitChildren` has a group to return. */
  hasUnreportedSplitChild(): boolean {
    return callNative(() => this.#engine.hasUnreportedSplitChild());
  }

  removeReplica(group: number, replicaId: number, tag: number): void {
    callNative(() => this.#engine.removeGroup(group, replicaId, tag));
  }

  /** Returns the durable marks of the replicas that were removed from this node. */
  tombstones(): readonly ReplicaTombstone[] {
    return callNative(() => this.#engine.tombstones());
  }

  poll(): StorageProgress {
    const values = this.#pollBuffer;
    this.#engine.poll(values);
    const progress = this.#progress;
    progress.durableSeq = values[0] as number;
    progress.failureCode = values[1] as number;
    progress.diskFull = values[2] !== 0;
    progress.syncPendingMicros = values[3] as number;
    progress.resultsBytes = values[4] as number;
    progress.responsesBytes = values[5] as number;
    progress.logBytes = values[6] as number;
    progress.storeBytes = values[7] as number;
    progress.queuedBytes = values[8] as number;
    progress.applyCount = values[9] as number;
    progress.flushCount = values[10] as number;
    progress.durableHardStateSeq = values[11] as number;
    progress.splitCount = values[12] as number;
    return progress;
  }

  failure(): EraftError | undefined {
    const message = this.#engine.failure();
    if (message === null) return undefined;
    const code = errorCodeFromWire(this.poll().failureCode) ?? 'ERAFT_FAILED';
    // Writes that were in progress at the failure may or may not be durable.
    return new EraftError(code, message, { outcome: 'unknown' });
  }

  /** Copies queued responses into `out`. Returns the number of bytes written, or -n if `out` needs n bytes. */
  takeResponses(out: Uint8Array, outStart: number): number {
    return this.#engine.takeResponses(out, outStart);
  }

  /** Records durably that the node is about to vote or acknowledge entries for the first time. */
  markInitialized(): void {
    try {
      this.#engine.markInitialized();
      this.#identity = this.#engine.identity();
    } catch (error) {
      throw toEraftError(error);
    }
  }

  /**
   * Records that the group's log is whole again: the entries lost to disk damage have been fetched from other replicas.
   */
  setRepaired(group: number): void {
    callNative(() => this.#engine.setRepaired(group));
  }

  stats(): StorageStats {
    return callNative(() => this.#engine.stats());
  }

  /** Returns a checksum of the group's state, for comparing replicas. */
  digest(group: number): StorageDigest {
    return callNative(() => this.#engine.digest(group));
  }

  alterValue(group: number, key: string): boolean {
    return callNative(() => this.#engine.alterValue(group, key));
  }

  durableLog(group: number): DurableLog {
    return callNative(() => this.#engine.durable(group));
  }

  close(): Promise<void> {
    this.#callback.disable();
    this.#closing ??= this.#engine.close();
    return this.#closing;
  }

  // This method and the following ones are for the simulator, which uses in-memory disks and no background threads.
  // `step` performs one unit of the background work, and returns false if there was none.
  step(): boolean {
    return callNative(() => this.#engine.step());
  }

  setNow(ms: number): void {
    this.#engine.setNow(ms);
  }

  crash(seed: number): void {
    callNative(() => this.#engine.crash(seed));
  }

  /** Injects `fault` into the n-th file operation from now. */
  failOperation(n: number, fault: DiskFault): void {
    callNative(() => this.#engine.failOperation(n, fault));
  }

  setCapacity(bytes: number): void {
    callNative(() => this.#engine.setCapacity(bytes));
  }
}
