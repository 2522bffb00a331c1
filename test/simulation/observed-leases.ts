import type { LeaseStore } from '../../ts/storage/index.js';
import type { StorageObserver } from './storage-observer.js';

/** Wraps the storage engine's leases. Keeps the engine's clock current, and tells the invariants which leases exist. */
export class ObservedLeases implements LeaseStore {
  readonly #inner: LeaseStore;
  readonly #observer: StorageObserver;
  readonly #expiryByGroup = new Map<number, number>();

  constructor(inner: LeaseStore, observer: StorageObserver) {
    this.#inner = inner;
    this.#observer = observer;
  }

  /** Returns the end of the group's lease on the lease clock. Unlike `tryUse`, this does not affect the run. */
  expiryOf(group: number): number | undefined {
    return this.#expiryByGroup.get(group);
  }

  now(): number {
    this.#observer.updateClock();
    return this.#inner.now();
  }

  start(group: number, expiresAtMs: number, logTimeHorizon: number, logTime?: number): void {
    this.#expiryByGroup.set(group, expiresAtMs);
    this.#inner.start(group, expiresAtMs, logTimeHorizon, logTime);
  }

  logTime(group: number): number | undefined {
    this.#observer.updateClock();
    return this.#inner.logTime(group);
  }

  end(group: number): void {
    this.#expiryByGroup.delete(group);
    this.#inner.end(group);
  }

  takeWasRead(group: number): boolean {
    return this.#inner.takeWasRead(group);
  }

  tryUse(group: number): boolean {
    this.#observer.updateClock();
    return this.#inner.tryUse(group);
  }

  checkRead(group: number, batch: Uint8Array): ReturnType<LeaseStore['checkRead']> {
    this.#observer.updateClock();
    return this.#inner.checkRead(group, batch);
  }

  readCount(): number {
    return this.#inner.readCount();
  }
}
