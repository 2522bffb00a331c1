import type { KvStateMachine, SnapshotStore } from '../../ts/storage/index.js';
import type { DelayedResponses } from './delayed-responses.js';
import type { ReplicaTracker } from './replica-tracker.js';
import type { ResponseCallbacks } from './response-callbacks.js';
import type { StorageObserver } from './storage-observer.js';

/**
 * Wraps a node's store of Raft snapshots for the simulator. Reports each snapshot installation to the `ReplicaTracker`,
 * which models the disk's contents. Calls `onWorkQueued` after each call that queues disk work, so that the simulator
 * schedules that work. Such calls are asynchronous: their response carries the same `tag`, and status 0 on success.
 */
export class ObservedSnapshots implements SnapshotStore {
  /** Set by a simulated crash, which destroys all streams and transfers. Closing one then does nothing. */
  crashed = false;
  readonly #inner: SnapshotStore;
  readonly #tracker: ReplicaTracker;
  readonly #callbacks: ResponseCallbacks;
  readonly #delayed: DelayedResponses;
  readonly #observer: StorageObserver;
  // For each group that is installing a snapshot, that snapshot's index.
  readonly #installing = new Map<number, number>();

  constructor(
    inner: SnapshotStore,
    tracker: ReplicaTracker,
    callbacks: ResponseCallbacks,
    delayed: DelayedResponses,
    observer: StorageObserver,
  ) {
    this.#inner = inner;
    this.#tracker = tracker;
    this.#callbacks = callbacks;
    this.#delayed = delayed;
    this.#observer = observer;
  }

  isInstalling(group: number): boolean {
    return this.#installing.has(group);
  }

  /**
   * Detects finished installations. No entries are applied during an installation, so it is done when the applied index
   * reaches the snapshot's index.
   */
  pollInstalls(stateMachine: KvStateMachine): void {
    if (this.#installing.size === 0) return;
    for (const [group, index] of this.#installing) {
      if (stateMachine.appliedIndex(group) < index) continue;
      this.#installing.delete(group);
      this.#tracker.onInstallFinished(group);
      this.#observer.onSnapshot({ kind: 'installed', group });
    }
  }

  openSnapshot(group: number, tag: number): void {
    this.#observer.onSnapshot({ kind: 'opened', group });
    this.#inner.openSnapshot(group, tag);
    this.#observer.onWorkQueued();
  }

  archive(group: number, tag: number): void {
    this.#inner.archive(group, tag);
    this.#observer.onWorkQueued();
  }

  startDigest(group: number): number | null {
    return this.#inner.startDigest(group);
  }

  advanceDigest(group: number, tag: number): void {
    this.#inner.advanceDigest(group, tag);
    this.#observer.onWorkQueued();
  }

  stopDigest(group: number): void {
    if (!this.crashed) this.#inner.stopDigest(group);
  }

  openStream(group: number, snapshotId: number | undefined, tag: number, content: Uint8Array): void {
    this.#inner.openStream(group, snapshotId, tag, content);
    this.#observer.onWorkQueued();
  }

  readStream(stream: number, tag: number): void {
    this.#inner.readStream(stream, tag);
    this.#delayed.onBulkOperation(tag);
    this.#observer.onWorkQueued();
  }

  closeStream(stream: number): void {
    if (this.crashed) return;
    this.#inner.closeStream(stream);
    this.#observer.onWorkQueued();
  }

  cancelReceive(group: number): void {
    if (this.crashed) return;
    this.#inner.cancelReceive(group);
    this.#observer.onWorkQueued();
  }

  beginReceive(...args: Parameters<SnapshotStore['beginReceive']>): void {
    this.#observer.onSnapshot({ kind: 'announced', group: args[0] });
    this.#inner.beginReceive(...args);
    this.#observer.onWorkQueued();
  }

  receiveChunk(...args: Parameters<SnapshotStore['receiveChunk']>): void {
    this.#observer.onSnapshot({ kind: 'chunk', group: args[0], bytes: args[1] });
    this.#inner.receiveChunk(...args);
    this.#observer.onWorkQueued();
  }

  install(...args: Parameters<SnapshotStore['install']>): void {
    const [group, index, term, tag] = args;
    this.#installing.set(group, index);
    this.#tracker.onInstallStarted(group, index, term);
    this.#observer.onSnapshot({ kind: 'installing', group });
    this.#callbacks.set(tag, (status) => {
      if (status !== 0 && this.#installing.delete(group)) this.#tracker.onInstallFailed(group);
    });
    this.#inner.install(...args);
    this.#delayed.onBulkOperation(tag);
    this.#observer.onWorkQueued();
  }
}
