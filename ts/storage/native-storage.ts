// Implements `Storage` by binding the native addon's methods to the interfaces that document them (see storage.ts).
//
// The addon queues two kinds of output: the *results* of committed commands, and the *responses* to asynchronous
// operations such as disk reads. A response carries its operation's *tag*, a request id that the caller chose.

import { EraftError, type ErrorExplanation, errorCodeFromWire } from '../base/errors.js';
import type { IncarnationStore } from './incarnation-store.js';
import type { LeaseStore } from './lease-store.js';
import type { LogStore } from './log-store.js';
import { callNative, type Engine, loadAddon, toEraftError } from './native.js';
import { type StorageOptions, toEngineOptions } from './options.js';
import type { SnapshotStore } from './snapshot-store.js';
import type { StateMachine } from './state-machine.js';
import type { Storage, StorageProgress } from './storage.js';

/** An empty Raft configuration tells the storage engine to keep the one that the snapshot contains. */
const NO_CONF = new Uint8Array(0);

/** The number of values that the addon's `poll` writes. `bindPoll` shows their order. */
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
    return bindStorage(await loadAddon().Engine.open(toEngineOptions(options), callback.invoke), callback);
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
  return callNative(() => bindStorage(loadAddon().Engine.attach(token, callback.invoke), callback));
}

/** Deletes an in-memory disk (`StorageOptions.memoryDisk`) that is no longer in use. */
export function deleteMemoryDisk(name: string): void {
  loadAddon().Engine.deleteMemoryDisk(name);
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

/** Binds a method of the addon that can fail with an eraft error code, so that it throws an `EraftError`. */
function bind<A extends unknown[], R>(engine: Engine, method: (...args: A) => R): (...args: A) => R {
  return (...args) => {
    try {
      return method.apply(engine, args);
    } catch (error) {
      throw toEraftError(error);
    }
  };
}

function bindStorage(engine: Engine, callback: ProgressCallback): Storage {
  let closing: Promise<void> | undefined;
  const storage = {
    log: bindLog(engine),
    stateMachine: bindStateMachine(engine),
    snapshots: bindSnapshots(engine),
    leases: bindLeases(engine),
    incarnations: bindIncarnations(engine),
    token: engine.token,
    identity: engine.identity(),
    poll: bindPoll(engine),
    recoveredGroups: engine.groups.bind(engine),
    takeSplitChildren: bind(engine, engine.takeSplitChildren),
    hasUnreportedSplitChild: bind(engine, engine.hasUnreportedSplitChild),
    removeReplica: bind(engine, engine.removeGroup),
    tombstones: bind(engine, engine.tombstones),
    takeResponses: engine.takeResponses.bind(engine),
    setRepaired: bind(engine, engine.setRepaired),
    stats: bind(engine, engine.stats),
    digest: bind(engine, engine.digest),
    alterValue: bind(engine, engine.alterValue),
    durableLog: bind(engine, engine.durable),
    step: bind(engine, engine.step),
    setNow: engine.setNow.bind(engine),
    crash: bind(engine, engine.crash),
    failOperation: bind(engine, engine.failOperation),
    setCapacity: bind(engine, engine.setCapacity),
    failure(): EraftError | undefined {
      const json = engine.failure();
      if (json === null) return undefined;
      const code = errorCodeFromWire(storage.poll().failureCode) ?? 'ERAFT_FAILED';
      // Writes that were in progress at the failure may or may not be durable.
      return new EraftError(code, JSON.parse(json) as ErrorExplanation, { outcome: 'unknown' });
    },
    markInitialized(): void {
      callNative(() => engine.markInitialized());
      storage.identity = engine.identity();
    },
    close(): Promise<void> {
      callback.disable();
      closing ??= engine.close();
      return closing;
    },
  };
  return storage;
}

function bindPoll(engine: Engine): Storage['poll'] {
  const values = new Float64Array(PROGRESS_FIELD_COUNT);
  const progress: StorageProgress = {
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
  return () => {
    engine.poll(values);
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
  };
}

function bindLog(engine: Engine): LogStore {
  const submit = bind(engine, engine.submit);
  const startWrite = bind(engine, engine.startWrite);
  // These are static, because checking the receiver is about half the cost of a native call.
  const { verifyBatch, sealRecord, inspectRecords } = loadAddon().Engine;
  let hasUnstartedWrite = false;
  return {
    verifyBatch,
    sealRecord,
    inspectRecords: bind(engine, inspectRecords),
    saveConf: bind(engine, engine.saveConf),
    readTail: bind(engine, engine.readTail),
    fetch: bind(engine, engine.readFromDisk),
    compact: bind(engine, engine.allowCompaction),
    compactedIndex: bind(engine, engine.compacted),
    submit(buffer, start, end, hardStates, hardStateCount) {
      hasUnstartedWrite = true;
      return submit(buffer, start, end, hardStates, hardStateCount);
    },
    startWrite() {
      if (!hasUnstartedWrite) return;
      hasUnstartedWrite = false;
      startWrite();
    },
  };
}

function bindStateMachine(engine: Engine): StateMachine {
  const apply = bind(engine, engine.apply);
  const startDeferredApply = bind(engine, engine.startDeferredApply);
  let hasDeferredApply = false;
  return {
    execute: bind(engine, engine.execute),
    takeResults: engine.takeResults.bind(engine),
    read: bind(engine, engine.read),
    scan: bind(engine, engine.scan),
    readChanges: bind(engine, engine.readChanges),
    measureSize: bind(engine, engine.measureSize),
    findExpired: bind(engine, engine.findExpired),
    nextExpiry: bind(engine, engine.nextExpiry),
    mayHavePages: bind(engine, engine.mayHavePages),
    findUnreferencedPages: bind(engine, engine.findUnreferencedPages),
    pinCrossShardSnapshot: bind(engine, engine.pinCrossShardSnapshot),
    pinnedWriteSet: bind(engine, engine.pinnedWriteSet),
    resolvePinnedLock: bind(engine, engine.resolvePinnedLock),
    closeReadSnapshot: bind(engine, engine.closeReadSnapshot),
    getCached: bind(engine, engine.getCached),
    getLeased: bindGetLeased(engine),
    executedIndex: bind(engine, engine.executed),
    appliedIndex: bind(engine, engine.applied),
    revision: bind(engine, engine.revision),
    clusterId: bind(engine, engine.clusterId),
    keyRange: bind(engine, engine.descriptor),
    transactionLocks: bind(engine, engine.transactionLocks),
    flushedIndex: bind(engine, engine.flushed),
    flush: bind(engine, engine.flush),
    apply(group, to, wantResults, isUrgent) {
      const done = apply(group, to, wantResults, isUrgent);
      if (!done) hasDeferredApply = true;
      return done;
    },
    startDeferredApply() {
      if (!hasDeferredApply) return;
      hasDeferredApply = false;
      startDeferredApply();
    },
    closeCrossShardSnapshot(snapshotId) {
      try {
        engine.closeCrossShardSnapshot(snapshotId);
      } catch {
        // The storage is closed, which has already released its snapshots.
      }
    },
  };
}

function bindGetLeased(engine: Engine): StateMachine['getLeased'] {
  const { getLeased } = loadAddon().Engine;
  let readerId: number | undefined;
  return (group, key, out) => {
    try {
      // This reference also keeps `engine` reachable, which the id requires.
      readerId ??= engine.registerReader();
      return getLeased(readerId, group, key, out);
    } catch (error) {
      throw toEraftError(error);
    }
  };
}

function bindLeases(engine: Engine): LeaseStore {
  return {
    now: bind(engine, engine.leaseNow),
    start: bind(engine, engine.startLease),
    end: engine.endLease.bind(engine),
    takeWasRead: engine.takeLeaseWasRead.bind(engine),
    isUsable: engine.isLeaseUsable.bind(engine),
    checkRead: engine.checkLeasedRead.bind(engine),
    readCount: engine.leaseReadCount.bind(engine),
  };
}

function bindSnapshots(engine: Engine): SnapshotStore {
  return {
    create: bind(engine, engine.createSnapshot),
    archive: bind(engine, engine.archiveState),
    startDigest: bind(engine, engine.startDigest),
    advanceDigest: bind(engine, engine.advanceDigest),
    stopDigest: bind(engine, engine.stopDigest),
    openStream: bind(engine, engine.openStream),
    readStream: bind(engine, engine.readStream),
    closeStream: bind(engine, engine.closeStream),
    latest: bind(engine, engine.latestSnapshot),
    retain: bind(engine, engine.holdSnapshot),
    release: bind(engine, engine.releaseSnapshot),
    readChunk: bind(engine, engine.readSnapshot),
    receiveChunk: bind(engine, engine.receiveChunk),
    beginReceive: (group, { id, index, term, chunks, bytes }, tag) =>
      callNative(() => engine.receiveSnapshot(group, index, term, id, chunks, bytes, tag)),
    install: (group, index, term, tag, conf) =>
      callNative(() => engine.installSnapshot(group, index, term, conf?.index ?? 0, conf?.bytes ?? NO_CONF, tag)),
  };
}

function bindIncarnations(engine: Engine): IncarnationStore {
  return {
    current: engine.incarnation(),
    followsCrash: engine.followsCrash(),
    has: engine.hasIncarnation.bind(engine),
    membershipRecord: engine.membershipRecord.bind(engine),
    setMembershipRecord: bind(engine, engine.setMembershipRecord),
    setRollbackSuspected: bind(engine, engine.setRollbackSuspected),
  };
}
