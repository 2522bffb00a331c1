// Wraps a node's storage engine for the simulator. Reports every write to the `tracker`, which models the disk's
// contents. Tells the `observer` when a call queues background work, so that the simulator runs that work. A `tag`
// matches an asynchronous call to its response, in which status 0 means success. `Storage` documents the methods.

import type { EraftError } from '../../ts/base/errors.js';
import type {
  DamageStore,
  DiskFault,
  DurableLog,
  GroupRecovery,
  IncarnationStore,
  KvStateMachine,
  LogStore,
  Output,
  ReplicaTombstone,
  SplitChild,
  Storage,
  StorageDigest,
  StorageIdentity,
  StorageProgress,
  StorageStats,
} from '../../ts/storage/index.js';
import { DelayedResponses } from './delayed-responses.js';
import { ObservedLeases } from './observed-leases.js';
import { ObservedLog } from './observed-log.js';
import { ObservedSnapshots } from './observed-snapshots.js';
import { ObservedStateMachine } from './observed-state-machine.js';
import type { ReplicaTracker } from './replica-tracker.js';
import { ResponseCallbacks } from './response-callbacks.js';
import type { StorageObserver } from './storage-observer.js';

export class ObservedStorage implements Storage {
  readonly log: LogStore;
  readonly stateMachine: KvStateMachine;
  readonly snapshots: ObservedSnapshots;
  readonly leases: ObservedLeases;
  readonly damage: DamageStore;
  readonly incarnations: IncarnationStore;
  readonly #inner: Storage;
  readonly #tracker: ReplicaTracker;
  readonly #observer: StorageObserver;
  readonly #callbacks = new ResponseCallbacks();
  readonly #delayed: DelayedResponses;

  constructor(inner: Storage, tracker: ReplicaTracker, observer: StorageObserver) {
    this.#inner = inner;
    this.#tracker = tracker;
    this.#observer = observer;
    this.#delayed = new DelayedResponses(observer);
    this.leases = new ObservedLeases(inner.leases, observer);
    const queuesWork =
      <A extends unknown[]>(call: (...args: A) => void) =>
      (...args: A): void => {
        call(...args);
        observer.onWorkQueued();
      };
    this.damage = {
      record: inner.damage.record,
      recordConflict: queuesWork(inner.damage.recordConflict),
      scrub: queuesWork((group, tag) => {
        inner.damage.scrub(group, tag);
        this.#delayed.onBulkOperation(tag);
      }),
      discardStore: queuesWork((tag) => {
        observer.onDiscardStarted();
        this.#callbacks.set(tag, () => observer.onDiscardEnded());
        inner.damage.discardStore(tag);
        this.#delayed.onBulkOperation(tag);
      }),
    };
    this.incarnations = {
      ...inner.incarnations,
      recordRollback: (reason) => {
        observer.onRollbackDetected(reason);
        return inner.incarnations.recordRollback(reason);
      },
    };
    this.log = new ObservedLog(inner.log, tracker, observer);
    this.stateMachine = new ObservedStateMachine(inner.stateMachine, observer);
    this.snapshots = new ObservedSnapshots(inner.snapshots, tracker, this.#callbacks, this.#delayed, observer);
  }

  get identity(): StorageIdentity {
    return this.#inner.identity;
  }

  /** A number that identifies this storage engine within the process. */
  get token(): number {
    return this.#inner.token;
  }

  recoveredGroups(): readonly GroupRecovery[] {
    return this.#inner.recoveredGroups();
  }

  /** Returns the Raft groups that shard splits have created since the last call. */
  takeSplitChildren(): readonly SplitChild[] {
    const children = this.#inner.takeSplitChildren();
    for (const child of children) this.#tracker.onSplit(child);
    return children;
  }

  /** Returns whether `takeSplitChildren` would return any group. */
  hasUnreportedSplitChild(): boolean {
    return this.#inner.hasUnreportedSplitChild();
  }

  removeReplica(group: number, replica: number, tag: number): void {
    this.#tracker.onRemovalStarted(group);
    this.#callbacks.set(tag, (status) => {
      if (status === 0) this.#tracker.onRemovalDurable(group);
    });
    this.#inner.removeReplica(group, replica, tag);
    this.#observer.onWorkQueued();
  }

  tombstones(): readonly ReplicaTombstone[] {
    return this.#inner.tombstones();
  }

  poll(): StorageProgress {
    const progress = this.#inner.poll();
    // The sequence numbers of the last durable WAL write, and of the last write whose term and vote are durable.
    this.#tracker.onDurable(progress.durableSeq, progress.durableHardStateSeq);
    // Detects snapshot installations that have finished.
    this.snapshots.pollInstalls(this.#inner.stateMachine);
    progress.responsesBytes += this.#delayed.dueBytes;
    return Object.assign(progress, this.#observer.diskSpace());
  }

  failure(): EraftError | undefined {
    return this.#inner.failure();
  }

  takeResponses(out: Uint8Array, outStart: number): Output {
    const output = this.#delayed.take(out.subarray(outStart), () => this.#inner.takeResponses(out, outStart));
    if (output.kind === 'written') this.#callbacks.dispatch(out.subarray(outStart, outStart + output.bytes));
    return output;
  }

  get usersFile(): Storage['usersFile'] {
    return this.#inner.usersFile;
  }

  /** Records durably that the node is about to vote or acknowledge entries for the first time. */
  markInitialized(): void {
    this.#inner.markInitialized();
  }

  stats(): StorageStats {
    return this.#inner.stats();
  }

  digest(group: number): StorageDigest | null {
    return this.#inner.digest(group);
  }

  alterValue(group: number, key: string): boolean {
    return this.#inner.alterValue(group, key);
  }

  durableLog(group: number): DurableLog {
    return this.#inner.durableLog(group);
  }

  close(): Promise<void> {
    return this.#inner.close();
  }

  /** Performs one unit of the engine's background work. Returns false if there was none. */
  step(): boolean {
    return this.#inner.step();
  }

  /** Ignores the caller's time, because the engine follows the node's drifting clock. */
  setNow(): void {
    this.#observer.updateClock();
  }

  /** Simulates a power failure. `seed` selects the unsynced writes that survive. */
  crash(seed: number): void {
    this.snapshots.crashed = true;
    this.#inner.crash(seed);
  }

  /** Injects `fault` into the n-th file operation from now. */
  failOperation(n: number, fault: DiskFault): void {
    this.#inner.failOperation(n, fault);
  }
}
