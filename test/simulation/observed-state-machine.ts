import type { GroupRange, KvStateMachine, Lookup, Output, TransactionLockInfo } from '../../ts/storage/index.js';
import type { StorageObserver } from './storage-observer.js';

/**
 * Wraps the storage engine's state machine for the simulator. There the engine has no threads, and its background work
 * runs only when the simulated disk is told about it. Each call that may queue such work therefore calls
 * `onWorkQueued`. All calls are passed through unchanged, and `KvStateMachine` documents them. A `tag` matches an
 * asynchronous call to its response.
 */
export class ObservedStateMachine implements KvStateMachine {
  readonly #inner: KvStateMachine;
  readonly #observer: StorageObserver;

  constructor(inner: KvStateMachine, observer: StorageObserver) {
    this.#inner = inner;
    this.#observer = observer;
  }

  clusterId(group: number): string | undefined {
    return this.#inner.clusterId(group);
  }

  keyRange(group: number): GroupRange | null {
    return this.#inner.keyRange(group);
  }

  /** Computes the results of the entries up to index `to` in memory. Returns false if the work was queued. */
  execute(group: number, to: number): boolean {
    const done = this.#inner.execute(group, to);
    if (!done) this.#observer.onWorkQueued();
    return done;
  }

  startDeferredApply(): void {
    // Starts the work that a non-urgent `apply` has queued. That call has already called `onWorkQueued`.
    this.#inner.startDeferredApply();
  }

  /** Writes the entries up to index `to` to RocksDB. Returns false if the work was queued. */
  apply(group: number, to: number, wantResults: boolean, isUrgent: boolean): boolean {
    const done = this.#inner.apply(group, to, wantResults, isUrgent);
    if (!done) this.#observer.onWorkQueued();
    return done;
  }

  takeResults(out: Uint8Array, outStart: number): Output {
    return this.#inner.takeResults(out, outStart);
  }

  read(...args: Parameters<KvStateMachine['read']>): Output {
    const output = this.#inner.read(...args);
    this.#observer.onWorkQueued();
    return output;
  }

  scan(group: number, tag: number, request: Uint8Array, start: number, end: number): void {
    this.#inner.scan(group, tag, request, start, end);
    this.#observer.onWorkQueued();
  }

  readChanges(group: number, tag: number, request: Uint8Array): void {
    this.#inner.readChanges(group, tag, request);
    this.#observer.onWorkQueued();
  }

  findExpired(group: number, tag: number, keysWanted: number): void {
    this.#inner.findExpired(group, tag, keysWanted);
    this.#observer.onWorkQueued();
  }

  transactionLocks(group: number): TransactionLockInfo[] {
    return this.#inner.transactionLocks(group);
  }

  measureSize(group: number, tag: number, startKey: Uint8Array, bytes: number): void {
    this.#inner.measureSize(group, tag, startKey, bytes);
    this.#observer.onWorkQueued();
  }

  mayHavePages(group: number): boolean {
    return this.#inner.mayHavePages(group);
  }

  findUnreferencedPages(group: number, tag: number, cursor: Uint8Array): void {
    this.#inner.findUnreferencedPages(group, tag, cursor);
    this.#observer.onWorkQueued();
  }

  nextExpiry(group: number): number {
    return this.#inner.nextExpiry(group);
  }

  pinCrossShardSnapshot(snapshotId: number, group: number): TransactionLockInfo[] {
    return this.#inner.pinCrossShardSnapshot(snapshotId, group);
  }

  pinnedWriteSet(...args: Parameters<KvStateMachine['pinnedWriteSet']>): Uint8Array {
    return this.#inner.pinnedWriteSet(...args);
  }

  resolvePinnedLock(snapshotId: number, group: number, chunk: Uint8Array): void {
    this.#inner.resolvePinnedLock(snapshotId, group, chunk);
  }

  closeCrossShardSnapshot(snapshotId: number): void {
    this.#inner.closeCrossShardSnapshot(snapshotId);
  }

  closeReadSnapshot(readSnapshot: number): void {
    this.#inner.closeReadSnapshot(readSnapshot);
  }

  getCached(group: number, key: Uint8Array, out: Uint8Array, dueCutoff?: number): Lookup {
    return this.#inner.getCached(group, key, out, dueCutoff);
  }

  readAcknowledged(...args: Parameters<KvStateMachine['readAcknowledged']>): Output {
    this.#observer.updateClock();
    return this.#inner.readAcknowledged(...args);
  }

  readDirect(...args: Parameters<KvStateMachine['readDirect']>): Output {
    this.#observer.updateClock();
    return this.#inner.readDirect(...args);
  }

  getLeased(group: number, key: Uint8Array, out: Uint8Array): Lookup {
    this.#observer.updateClock();
    return this.#inner.getLeased(group, key, out);
  }

  executedIndex(group: number): number {
    return this.#inner.executedIndex(group);
  }

  appliedIndex(group: number): number {
    return this.#inner.appliedIndex(group);
  }

  revision(group: number): number {
    return this.#inner.revision(group);
  }

  flushedIndex(group: number): number {
    return this.#inner.flushedIndex(group);
  }

  flush(): void {
    this.#inner.flush();
    this.#observer.onWorkQueued();
  }
}
