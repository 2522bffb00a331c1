import type { LogStore } from '../../ts/storage/index.js';
import { readBatchIds, readEntryHeaders } from './disk-image.js';
import type { ReplicaTracker } from './replica-tracker.js';
import type { StorageObserver } from './storage-observer.js';

/** The offset of the Raft group id in the header of a record (an encoded log entry). */
const GROUP_OFFSET = 12;

/**
 * Wraps the write-ahead log (WAL) for the simulator. Reports each submission to the tracker, which models the disk's
 * contents. Also tells the observer when a call has queued work, so that it can schedule the simulated disk. `LogStore`
 * documents the methods.
 */
export class ObservedLog implements LogStore {
  readonly #inner: LogStore;
  readonly #tracker: ReplicaTracker;
  readonly #observer: StorageObserver;

  constructor(inner: LogStore, tracker: ReplicaTracker, observer: StorageObserver) {
    this.#inner = inner;
    this.#tracker = tracker;
    this.#observer = observer;
  }

  verifyBatch(bytes: Uint8Array, start: number, end: number): number {
    return this.#inner.verifyBatch(bytes, start, end);
  }

  sealRecord(...args: Parameters<LogStore['sealRecord']>): number {
    return this.#inner.sealRecord(...args);
  }

  inspectRecords(records: Uint8Array, start: number, end: number, out: Float64Array): number {
    return this.#inner.inspectRecords(records, start, end, out);
  }

  /**
   * Submits the encoded entries in `records[start..end)` and `hardStateCount` hard states. A hard state is four numbers
   * in `hardStates`: group, term, vote and commit index. Returns the submission's WAL sequence number. Assumes that a
   * submission concerns only one group, and so has at most one hard state.
   */
  submit(records: Uint8Array, start: number, end: number, hardStates: Float64Array, hardStateCount: number): number {
    const walSequence = this.#inner.submit(records, start, end, hardStates, hardStateCount);
    const [hardStateGroup = 0, term = 0, vote = 0, commit = 0] = hardStates;
    const group =
      hardStateCount > 0
        ? hardStateGroup
        : new DataView(records.buffer, records.byteOffset).getUint32(start + GROUP_OFFSET, true);
    this.#observer.onRecords(records, start, end);
    const hardState = hardStateCount === 0 ? null : { term, vote, commit };
    this.#tracker.onSubmit(group, {
      walSequence,
      hardState,
      headers: readEntryHeaders(records, start, end),
      // Identifies the client batches in the entries, by session and sequence number.
      batches: readBatchIds(records, start, end),
    });
    return walSequence;
  }

  startWrite(): void {
    this.#inner.startWrite();
    this.#observer.onWorkQueued();
  }

  saveConf(group: number, index: number, conf: Uint8Array): number {
    const walSequence = this.#inner.saveConf(group, index, conf);
    this.#tracker.onConfSaved(group, conf);
    this.#observer.onWorkQueued();
    return walSequence;
  }

  readTail(...args: Parameters<LogStore['readTail']>): number {
    return this.#inner.readTail(...args);
  }

  fetch(group: number, from: number, to: number, maxBytes: number, tag: number): void {
    this.#inner.fetch(group, from, to, maxBytes, tag);
    this.#observer.onWorkQueued();
  }

  compact(group: number, index: number): void {
    this.#inner.compact(group, index);
    this.#observer.onWorkQueued();
  }

  compactedIndex(group: number): number {
    return this.#inner.compactedIndex(group);
  }
}
