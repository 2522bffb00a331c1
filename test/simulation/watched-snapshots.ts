import type { SnapshotStore, StateMachine } from '../../ts/storage/index.js';
import type { Awaited } from './awaited.js';
import type { Holdings } from './holdings.js';
import type { StorageWatch } from './storage-watch.js';

/** Wraps the snapshot store to report installations to the replica tracker, and to wake the simulated disk. */
export class WatchedSnapshots implements SnapshotStore {
  /**
   * Set by a simulated crash. Later attempts to release streams and snapshots are ignored, as those no longer exist.
   */
  ended = false;
  readonly #inner: SnapshotStore;
  readonly #holdings: Holdings;
  readonly #awaited: Awaited;
  readonly #watch: StorageWatch;
  readonly #installing = new Map<number, number>(); // group id to snapshot index

  constructor(inner: SnapshotStore, holdings: Holdings, awaited: Awaited, watch: StorageWatch) {
    this.#inner = inner;
    this.#holdings = holdings;
    this.#awaited = awaited;
    this.#watch = watch;
  }

  /**
   * Detects finished installations. Apply pauses during one, so it is done when the applied index reaches the
   * snapshot's.
   */
  look(machine: StateMachine): void {
    if (this.#installing.size === 0) return;
    for (const [group, index] of this.#installing) {
      if (machine.appliedIndex(group) < index) continue;
      this.#installing.delete(group);
      this.#holdings.installed(group);
    }
  }

  create(group: number, tag: number): void {
    this.#inner.create(group, tag);
    this.#watch.busy();
  }

  openStream(group: number, cut: number, tag: number): void {
    this.#inner.openStream(group, cut, tag);
    this.#watch.busy();
  }

  readStream(stream: number, tag: number): void {
    this.#inner.readStream(stream, tag);
    this.#watch.busy();
  }

  closeStream(stream: number): void {
    if (!this.ended) this.#inner.closeStream(stream);
  }

  latest(group: number): ReturnType<SnapshotStore['latest']> {
    return this.#inner.latest(group);
  }

  retain(id: string): boolean {
    return this.#inner.retain(id);
  }

  release(id: string): void {
    if (!this.ended) this.#inner.release(id);
  }

  readChunk(id: string, chunk: number, tag: number): void {
    this.#inner.readChunk(id, chunk, tag);
    this.#watch.busy();
  }

  beginReceive(...args: Parameters<SnapshotStore['beginReceive']>): void {
    this.#inner.beginReceive(...args);
    this.#watch.busy();
  }

  receiveChunk(...args: Parameters<SnapshotStore['receiveChunk']>): void {
    this.#inner.receiveChunk(...args);
    this.#watch.busy();
  }

  install(...args: Parameters<SnapshotStore['install']>): void {
    const [group, index, term, tag] = args;
    this.#installing.set(group, index);
    this.#holdings.installing(group, index, term);
    this.#awaited.set(tag, (status) => {
      if (status !== 0 && this.#installing.delete(group)) this.#holdings.notInstalled(group);
    });
    this.#inner.install(...args);
    this.#watch.busy();
  }
}
