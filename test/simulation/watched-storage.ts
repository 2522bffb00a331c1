// Wraps a node's storage engine, so that the simulator sees every write and can step the engine at a simulated disk's
// pace.

import type { EraftError } from '../../ts/base/errors.js';
import type {
  DiskFault,
  DurableLog,
  SplitChild,
  GroupRecovery,
  LogStore,
  IncarnationStore,
  StorageProgress,
  ReplicaTombstone,
  StateMachine,
  Storage,
  StorageDigest,
  StorageIdentity,
  StorageStats,
} from '../../ts/storage/index.js';
import { Awaited } from './awaited.js';
import type { Holdings } from './holdings.js';
import type { StorageWatch } from './storage-watch.js';
import { WatchedLog } from './watched-log.js';
import { WatchedMachine } from './watched-machine.js';
import { WatchedSnapshots } from './watched-snapshots.js';

export class WatchedStorage implements Storage {
  readonly log: LogStore;
  readonly stateMachine: StateMachine;
  readonly snapshots: WatchedSnapshots;
  readonly #inner: Storage;
  readonly #holdings: Holdings;
  readonly #watch: StorageWatch;
  readonly #awaited = new Awaited();

  constructor(inner: Storage, holdings: Holdings, watch: StorageWatch) {
    this.#inner = inner;
    this.#holdings = holdings;
    this.#watch = watch;
    this.log = new WatchedLog(inner.log, holdings, watch);
    this.stateMachine = new WatchedMachine(inner.stateMachine, watch);
    this.snapshots = new WatchedSnapshots(inner.snapshots, holdings, this.#awaited, watch);
  }

  get identity(): StorageIdentity {
    return this.#inner.identity;
  }

  get token(): number {
    return this.#inner.token;
  }

  recoveredGroups(): readonly GroupRecovery[] {
    return this.#inner.recoveredGroups();
  }

  takeSplitChildren(): readonly SplitChild[] {
    const births = this.#inner.takeSplitChildren();
    for (const birth of births) this.#holdings.born(birth);
    return births;
  }

  hasUnreportedSplitChild(): boolean {
    return this.#inner.hasUnreportedSplitChild();
  }

  removeReplica(group: number, replica: number, tag: number): void {
    this.#holdings.leaving(group);
    this.#awaited.set(tag, (status) => {
      if (status === 0) this.#holdings.left(group);
    });
    this.#inner.removeReplica(group, replica, tag);
    this.#watch.busy();
  }

  tombstones(): readonly ReplicaTombstone[] {
    return this.#inner.tombstones();
  }

  poll(): StorageProgress {
    const progress = this.#inner.poll();
    this.#holdings.durable(progress.durableSeq, progress.durableHardStateSeq);
    this.snapshots.look(this.#inner.stateMachine);
    return progress;
  }

  failure(): EraftError | undefined {
    return this.#inner.failure();
  }

  takeResponses(out: Uint8Array, outStart: number): number {
    const bytes = this.#inner.takeResponses(out, outStart);
    if (bytes > 0) this.#awaited.hear(new DataView(out.buffer, out.byteOffset + outStart, bytes));
    return bytes;
  }

  get incarnations(): IncarnationStore {
    return this.#inner.incarnations;
  }

  markInitialized(): void {
    this.#inner.markInitialized();
  }

  setRepaired(group: number): void {
    this.#inner.setRepaired(group);
  }

  stats(): StorageStats {
    return this.#inner.stats();
  }

  digest(group: number): StorageDigest {
    return this.#inner.digest(group);
  }

  durableLog(group: number): DurableLog {
    return this.#inner.durableLog(group);
  }

  close(): Promise<void> {
    return this.#inner.close();
  }

  step(): boolean {
    return this.#inner.step();
  }

  setNow(ms: number): void {
    this.#inner.setNow(ms);
  }

  crash(seed: number): void {
    this.snapshots.ended = true;
    this.#inner.crash(seed);
  }

  failOperation(n: number, fault: DiskFault): void {
    this.#inner.failOperation(n, fault);
  }

  setCapacity(bytes: number): void {
    this.#inner.setCapacity(bytes);
    this.#watch.busy();
  }
}
