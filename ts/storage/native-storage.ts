// Implements `Storage` with the native addon.

import { EraftError, errorCodeOf } from '../base/errors.js';
import { type LogStore, NativeLogStore } from './log-store.js';
import { type Engine, eraftError, loadAddon, translated } from './native.js';
import { NativeOpeningStore, type OpeningStore } from './opening-store.js';
import { engineOptions, type StorageOptions } from './options.js';
import { NativeSnapshotStore, type SnapshotStore } from './snapshot-store.js';
import { NativeStateMachine, type StateMachine } from './state-machine.js';
import type {
  DiskFault,
  DurableLog,
  GroupBirth,
  GroupRecovery,
  Progress,
  RemovedReplica,
  Storage,
  StorageDigest,
  StorageIdentity,
  StorageStats,
} from './storage.js';

const PROGRESS_NUMBERS = 13;

/**
 * Opens a data directory, or initializes it if it is empty. Reads the WAL and opens RocksDB on background threads.
 *
 * @throws {@link EraftError} `ERAFT_DATA_LOCKED`, `ERAFT_DATA_MISMATCH`, `ERAFT_DATA_DAMAGED`, `ERAFT_DATA_VERSION`,
 *   `ERAFT_IO` or `ERAFT_CONFIG`.
 */
export async function openStorage(options: StorageOptions): Promise<Storage> {
  const gate = new Gate(options.onProgress);
  try {
    return new NativeStorage(await loadAddon().Engine.open(engineOptions(options), gate.call), gate);
  } catch (thrown) {
    throw eraftError(thrown);
  }
}

/**
 * Returns this thread's handle on a storage that another thread has opened. Results and responses are delivered to the
 * handle that requested them.
 *
 * @throws {@link EraftError} `ERAFT_CLOSED` if no open storage has this token.
 */
export function attachStorage(token: number, onProgress: () => void): Storage {
  const gate = new Gate(onProgress);
  return translated(() => new NativeStorage(loadAddon().Engine.attach(token, gate.call), gate));
}

/** Forwards calls to `onProgress` until it is disabled, because a call from another thread may arrive after `close`. */
class Gate {
  #onProgress: (() => void) | undefined;
  readonly call = (): void => this.#onProgress?.();

  constructor(onProgress: () => void) {
    this.#onProgress = onProgress;
  }

  shut(): void {
    this.#onProgress = undefined;
  }
}

class NativeStorage implements Storage {
  readonly log: LogStore;
  readonly machine: StateMachine;
  readonly snapshots: SnapshotStore;
  readonly openings: OpeningStore;
  readonly token: number;
  readonly #engine: Engine;
  readonly #gate: Gate;
  readonly #numbers = new Float64Array(PROGRESS_NUMBERS);
  readonly #progress: Progress = {
    durable: 0,
    durableVotes: 0,
    failed: 0,
    diskFull: false,
    syncPendingMicros: 0,
    resultsBytes: 0,
    answersBytes: 0,
    logBytes: 0,
    storeBytes: 0,
    queuedBytes: 0,
    applyRuns: 0,
    flushRuns: 0,
    births: 0,
  };
  #identity: StorageIdentity;
  #closing: Promise<void> | undefined;

  constructor(engine: Engine, gate: Gate) {
    this.#engine = engine;
    this.#gate = gate;
    this.log = new NativeLogStore(engine);
    this.machine = new NativeStateMachine(engine);
    this.snapshots = new NativeSnapshotStore(engine);
    this.openings = new NativeOpeningStore(engine);
    this.token = engine.token;
    this.#identity = engine.identity();
  }

  get identity(): StorageIdentity {
    return this.#identity;
  }

  groups(): readonly GroupRecovery[] {
    return this.#engine.groups();
  }

  births(): readonly GroupBirth[] {
    return translated(() => this.#engine.births());
  }

  isBirthDue(): boolean {
    return translated(() => this.#engine.isBirthDue());
  }

  remove(group: number, replica: number, tag: number): void {
    translated(() => this.#engine.removeGroup(group, replica, tag));
  }

  removed(): readonly RemovedReplica[] {
    return translated(() => this.#engine.removedGroups());
  }

  poll(): Progress {
    const n = this.#numbers;
    this.#engine.poll(n);
    const p = this.#progress;
    p.durable = n[0] as number;
    p.failed = n[1] as number;
    p.diskFull = n[2] !== 0;
    p.syncPendingMicros = n[3] as number;
    p.resultsBytes = n[4] as number;
    p.answersBytes = n[5] as number;
    p.logBytes = n[6] as number;
    p.storeBytes = n[7] as number;
    p.queuedBytes = n[8] as number;
    p.applyRuns = n[9] as number;
    p.flushRuns = n[10] as number;
    p.durableVotes = n[11] as number;
    p.births = n[12] as number;
    return p;
  }

  failure(): EraftError | undefined {
    const message = this.#engine.failure();
    if (message === null) return undefined;
    const code = errorCodeOf(this.poll().failed) ?? 'ERAFT_FAILED';
    return new EraftError(code, message, { outcome: 'unknown' });
  }

  answers(out: Uint8Array, outStart: number): number {
    return this.#engine.answers(out, outStart);
  }

  setMemberKnown(): void {
    try {
      this.#engine.setMemberKnown();
      this.#identity = this.#engine.identity();
    } catch (thrown) {
      throw eraftError(thrown);
    }
  }

  setRepaired(group: number): void {
    translated(() => this.#engine.setRepaired(group));
  }

  stats(): StorageStats {
    return translated(() => this.#engine.stats());
  }

  digest(group: number): StorageDigest {
    return translated(() => this.#engine.digest(group));
  }

  durable(group: number): DurableLog {
    return translated(() => this.#engine.durable(group));
  }

  close(): Promise<void> {
    this.#gate.shut();
    this.#closing ??= this.#engine.close();
    return this.#closing;
  }

  step(): boolean {
    return translated(() => this.#engine.step());
  }

  setNow(ms: number): void {
    this.#engine.setNow(ms);
  }

  crash(seed: number): void {
    translated(() => this.#engine.crash(seed));
  }

  failOperation(n: number, fault: DiskFault): void {
    translated(() => this.#engine.failOperation(n, fault));
  }

  setCapacity(bytes: number): void {
    translated(() => this.#engine.setCapacity(bytes));
  }
}
