import { type Engine, type EngineLoan, type EnginePlace, eraftError, translated } from './native.js';

/**
 * The header of each record that `takeResults` writes: index u64, term u64, batches u32, bytes u32, group u32, zero
 * u32.
 */
export const RESULT_RECORD_HEADER_BYTES = 32;
/**
 * The header of each batch in `takeResults` and `read`: length u32, tag u32 (zero in results). Batches are padded to 8
 * bytes.
 */
export const PART_HEADER_BYTES = 8;
/** The header of each response: length u32, tag u32, status u32, zero u32. Responses are padded to 8 bytes. */
export const ANSWER_HEADER_BYTES = 16;

/** The codes that `getCached` returns instead of a length. */
export const PEEK = { absent: -1, notInMemory: -2, needsRoom: -3 } as const;

/**
 * A group's key range [start, end), in which an empty bound means unbounded. `system` is true if the group holds system
 * keys instead of user keys. `bytes` is its approximate size on disk.
 */
export type GroupPlace = Readonly<EnginePlace>;

/** The keys of a transaction lock, from `first` to `last` inclusive, and the group that coordinates the transaction. */
export type OpenLoan = Readonly<EngineLoan>;

/**
 * The key-value state machine of all groups. Calls process a whole turn's work, not single commands.
 *
 * Data, sessions and the applied index are written atomically. Entries that were executed but not applied before a
 * crash are executed again, with the same results.
 */
export interface StateMachine {
  /**
   * Executes the committed entries up to `to` in memory, once each and in log order. The results are queued for this
   * thread's `takeResults`. Reads do not see the changes until `apply`.
   *
   * @returns True if the work is complete. False if it was queued, in which case `onProgress` signals completion.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if `to` is not durable locally, `ERAFT_FAILED` or `ERAFT_CLOSED`.
   */
  evaluate(group: number, to: number): boolean;
  /**
   * Writes the committed entries up to `to` to the store, first executing any that are not executed yet.
   *
   * @param wantResults - Whether the entries that this call executes queue results, as with `execute`.
   * @param isUrgent - If false, queued work starts only with `startDeferredApply`, together with that of other groups.
   * @returns True if the work is complete. False if it was queued, in which case `appliedIndex` shows its progress.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if `to` is not durable locally, `ERAFT_FAILED` or `ERAFT_CLOSED`.
   */
  apply(group: number, to: number, wantResults: boolean, isUrgent: boolean): boolean;
  /**
   * Starts the queued non-urgent applies. This is separate from `apply`, so that one thread wake-up serves all groups.
   */
  write(): void;
  /**
   * Moves queued results to `out` in log order, as whole records. Each record is a header of
   * RESULT_RECORD_HEADER_BYTES, whose `bytes` is the size of the rest, followed by batches: { length u32, zero u32,
   * ResultBatch, padding to 8 }.
   *
   * @returns The number of bytes written, which is zero if there are no results, or -n if `out` needs n bytes.
   */
  results(out: Uint8Array, outStart: number): number;
  /**
   * Serves the ReadBatches in buffer[start..end) in order from one read snapshot, as many as fit into `out`. The input
   * is a sequence of { length u32, tag u32, ReadBatch, padding to 8 }, and the output has the same framing with
   * ReadResults.
   *
   * A result of length zero means that the batch missed the caches or is malformed. Its response, from the same
   * snapshot, or its error arrives through `Storage.takeResponses`.
   *
   * @returns The number of bytes written, or -n if the first result needs n bytes and nothing was done.
   */
  read(group: number, slab: Uint8Array, start: number, end: number, out: Uint8Array, outStart: number): number;
  /**
   * Reads one page for the ScanRequest in buffer[start..end). The ScanPage arrives through `Storage.takeResponses`,
   * under `tag`.
   */
  scan(group: number, tag: number, slab: Uint8Array, start: number, end: number): void;
  /**
   * Reads one page of the change log for a ChangeRequest. The ChangePage arrives through `Storage.takeResponses`, under
   * `tag`.
   */
  changes(group: number, tag: number, request: Uint8Array): void;
  /**
   * Scans from `startKey` until the keys and values total `bytes`, or for a few milliseconds. The response under `tag`
   * is the total as a u32, followed by the last key. It is empty if there are no keys from `startKey` on.
   */
  weigh(group: number, tag: number, first: Uint8Array, bytes: number): void;
  /** Searches for expired keys. The response under `tag` is a CommandBatch that deletes some of them, or is empty. */
  expired(group: number, tag: number): void;
  /**
   * Returns a lower bound on the log time of the next expiry in the executed state, or Infinity if no key has a TTL.
   */
  dueAt(group: number): number;
  /** Releases a scan's read snapshot. Unknown ids are ignored. */
  closeView(view: number): void;
  /**
   * Pins the group's applied state as part of a cross-shard snapshot. Reads, scans and streams that specify
   * `snapshotId` see that state until `closeCrossShardSnapshot`.
   */
  pinCut(cut: number, group: number): void;
  /** Releases a cross-shard snapshot. Does nothing if the id is unknown or the storage is closed. */
  closeCut(cut: number): void;
  /**
   * Copies a key's current value to `out` without disk I/O. Returns the value's length, `CACHED_READ.absent`,
   * `CACHED_READ.notInMemory`, or `CACHED_READ.bufferTooSmall - n` if `out` needs n bytes.
   */
  peek(group: number, key: Uint8Array, out: Uint8Array): number;
  /** Returns the last executed index. Its results are queued or were already taken. */
  evaluated(group: number): number;
  /** Returns the last index that was written to the store. */
  applied(group: number): number;
  /** Returns the last applied revision. */
  revision(group: number): number;
  /** Returns the cluster id in the applied state, as 32 hex digits, or '' if there is none yet. Allocates. */
  cluster(group: number): string;
  /** Returns the group's key range, or null if the group has no local state or has applied nothing yet. Allocates. */
  place(group: number): GroupPlace | null;
  /**
   * Returns the transaction locks in the applied state for which the group is a participant or the coordinator.
   * Allocates.
   */
  loans(group: number): OpenLoan[];
  /** Returns the last applied index that is durable in the store, which is the limit for `LogStore.compact`. */
  flushed(group: number): number;
  /** Starts a background flush. `StorageProgress.flushCount` increases when it completes. */
  flush(): void;
}

export class NativeStateMachine implements StateMachine {
  readonly #engine: Engine;
  #queued = false;

  constructor(engine: Engine) {
    this.#engine = engine;
  }

  evaluate(group: number, to: number): boolean {
    return translated(() => this.#engine.evaluate(group, to));
  }

  apply(group: number, to: number, wantResults: boolean, isUrgent: boolean): boolean {
    try {
      const done = this.#engine.apply(group, to, wantResults, isUrgent);
      if (!done) this.#queued = true;
      return done;
    } catch (thrown) {
      throw eraftError(thrown);
    }
  }

  write(): void {
    if (!this.#queued) return;
    this.#queued = false;
    translated(() => this.#engine.writeLate());
  }

  results(out: Uint8Array, outStart: number): number {
    return this.#engine.results(out, outStart);
  }

  read(group: number, slab: Uint8Array, start: number, end: number, out: Uint8Array, outStart: number): number {
    return translated(() => this.#engine.read(group, slab, start, end, out, outStart));
  }

  scan(group: number, tag: number, slab: Uint8Array, start: number, end: number): void {
    translated(() => this.#engine.scan(group, tag, slab, start, end));
  }

  changes(group: number, tag: number, request: Uint8Array): void {
    translated(() => this.#engine.changes(group, tag, request));
  }

  weigh(group: number, tag: number, first: Uint8Array, bytes: number): void {
    translated(() => this.#engine.weigh(group, tag, first, bytes));
  }

  expired(group: number, tag: number): void {
    translated(() => this.#engine.expired(group, tag));
  }

  dueAt(group: number): number {
    return translated(() => this.#engine.dueAt(group));
  }

  pinCut(cut: number, group: number): void {
    translated(() => this.#engine.pinCut(cut, group));
  }

  closeCut(cut: number): void {
    try {
      this.#engine.closeCut(cut);
    } catch {
      // The storage is closed, which has already released its snapshots.
    }
  }

  closeView(view: number): void {
    translated(() => this.#engine.closeView(view));
  }

  peek(group: number, key: Uint8Array, out: Uint8Array): number {
    return translated(() => this.#engine.peek(group, key, out));
  }

  evaluated(group: number): number {
    return translated(() => this.#engine.evaluated(group));
  }

  applied(group: number): number {
    return translated(() => this.#engine.applied(group));
  }

  revision(group: number): number {
    return translated(() => this.#engine.revision(group));
  }

  cluster(group: number): string {
    return translated(() => this.#engine.cluster(group));
  }

  place(group: number): GroupPlace | null {
    return translated(() => this.#engine.place(group));
  }

  loans(group: number): OpenLoan[] {
    return translated(() => this.#engine.loans(group));
  }

  flushed(group: number): number {
    return translated(() => this.#engine.flushed(group));
  }

  flush(): void {
    translated(() => this.#engine.flush());
  }
}
