// Wraps a node's storage engine, so that the simulator sees every write and can step the engine at a simulated disk's
// pace.

import type { EraftError } from '../../ts/base/errors.js';
import type {
  DiskFault,
  DurableLog,
  GroupBirth,
  GroupRecovery,
  LogStore,
  OpeningStore,
  Progress,
  RemovedReplica,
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
  readonly machine: StateMachine;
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
    this.machine = new WatchedMachine(inner.machine, watch);
    this.snapshots = new WatchedSnapshots(inner.snapshots, holdings, this.#awaited, watch);
  }

  get identity(): StorageIdentity {
    return this.#inner.identity;
  }

  get token(): number {
    return this.#inner.token;
  }

  groups(): readonly GroupRecovery[] {
    return this.#inner.groups();
  }

  births(): readonly GroupBirth[] {
    const births = this.#inner.births();
    for (const birth of births) this.#holdings.born(birth);
    return births;
  }

  isBirthDue(): boolean {
    return this.#inner.isBirthDue();
  }

  remove(group: number, replica: number, tag: number): void {
    this.#holdings.leaving(group);
    this.#awaited.set(tag, (status) => {
      if (status === 0) this.#holdings.left(group);
    });
    this.#inner.remove(group, replica, tag);
    this.#watch.busy();
  }

  removed(): readonly RemovedReplica[] {
    return this.#inner.removed();
  }

  poll(): Progress {
    const progress = this.#inner.poll();
    this.#holdings.durable(progress.durable, progress.durableVotes);
    this.snapshots.look(this.#inner.machine);
    return progress;
  }

  failure(): EraftError | undefined {
    return this.#inner.failure();
  }

  answers(out: Uint8Array, outStart: number): number {
    const bytes = this.#inner.answers(out, outStart);
    if (bytes > 0) this.#awaited.hear(new DataView(out.buffer, out.byteOffset + outStart, bytes));
    return bytes;
  }

  get openings(): OpeningStore {
    return this.#inner.openings;
  }

  setMemberKnown(): void {
    this.#inner.setMemberKnown();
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

  durable(group: number): DurableLog {
    return this.#inner.durable(group);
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
