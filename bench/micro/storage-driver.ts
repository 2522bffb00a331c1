// Drives the storage engine for one Raft group, without running Raft. It builds records, and appends and applies them
// in order.

import {
  BATCH_HEADER_BYTES,
  openStorage,
  RECORD_HEADER_BYTES,
  RECORD_KINDS,
  type Storage,
} from '../../ts/storage/index.js';
import { BenchError } from '../lib/errors.js';

export const GROUP = 1;
const NO_HARD_STATES = new Float64Array(0);
const TERM = 1;
const RESULTS_BYTES = 4 * 1024 * 1024;
const KEEP_ALIVE_MS = 60_000;

const padded = (bytes: number): number => Math.ceil(bytes / 8) * 8;

export class StorageDriver {
  readonly storage: Storage;
  /** The index of the last record that was built. */
  lastIndex = 0;
  #revision = 1;
  #wake: () => void = () => undefined;
  readonly #results = new Uint8Array(RESULTS_BYTES);
  // The onProgress callback does not keep the event loop alive.
  readonly #keepAliveTimer = setInterval(() => undefined, KEEP_ALIVE_MS);

  private constructor(storage: Storage) {
    this.storage = storage;
  }

  /** Opens a new data directory with a node's default storage settings. */
  static async open(dir: string): Promise<StorageDriver> {
    let driver: StorageDriver | undefined;
    const onProgress = (): void => driver?.notifyProgress();
    driver = new StorageDriver(await openStorage({ dir, nodeId: 1, onProgress }));
    return driver;
  }

  /** Wakes the pending wait. Called from the storage engine's `onProgress` callback. */
  notifyProgress(): void {
    this.#wake();
  }

  /** Builds the next record from `batches`, including its header and checksum. */
  buildRecord(batches: readonly Uint8Array[]): Uint8Array {
    const { log } = this.storage;
    const payloadBytes = batches.reduce((sum, batch) => sum + BATCH_HEADER_BYTES + padded(batch.length), 0);
    const buffer = new Uint8Array(RECORD_HEADER_BYTES + payloadBytes);
    const view = new DataView(buffer.buffer);
    let offset = RECORD_HEADER_BYTES;
    let count = 0;
    for (const batch of batches) {
      view.setUint32(offset, batch.length, true);
      buffer.set(batch, offset + BATCH_HEADER_BYTES);
      count += log.verifyBatch(batch, 0, batch.length).commandCount;
      offset += BATCH_HEADER_BYTES + padded(batch.length);
    }
    this.lastIndex += 1;
    log.sealRecord(buffer, 0, offset, RECORD_KINDS.commands, GROUP, this.lastIndex, TERM, 0, this.#revision, count);
    this.#revision += count;
    return buffer;
  }

  /** Submits a record to the WAL, and returns its WAL sequence number. */
  submit(batches: readonly Uint8Array[]): number {
    const recordBytes = this.buildRecord(batches);
    return this.storage.log.submit(recordBytes, 0, recordBytes.length, NO_HARD_STATES, 0);
  }

  waitDurable(walSequence: number): Promise<void> {
    return this.#waitUntil(() => this.storage.poll().durableSeq >= walSequence);
  }

  /**
   * Resolves when all entries up to `lastIndex` are applied to RocksDB. It requests their results, and marks the apply
   * as urgent.
   */
  async apply(lastIndex: number): Promise<void> {
    const { stateMachine } = this.storage;
    if (!stateMachine.apply(GROUP, lastIndex, true, true))
      await this.#waitUntil(() => stateMachine.appliedIndex(GROUP) >= lastIndex);
  }

  /** Returns the pending command results. The buffer is reused, so it is valid only until the next call. */
  takeResults(): Uint8Array {
    const output = this.storage.stateMachine.takeResults(this.#results, 0);
    if (output.kind === 'tooSmall')
      throw new BenchError(`the results (${output.bytesNeeded} bytes) do not fit into the result buffer`);
    return this.#results.subarray(0, output.bytes);
  }

  async write(batches: readonly Uint8Array[]): Promise<void> {
    const walSequence = this.submit(batches);
    await this.waitDurable(walSequence);
    await this.apply(this.lastIndex);
  }

  /** Compacts the log up to the index that the store has flushed. */
  compactLog(): void {
    this.storage.log.compact(GROUP, this.storage.stateMachine.flushedIndex(GROUP));
  }

  close(): Promise<void> {
    clearInterval(this.#keepAliveTimer);
    return this.storage.close();
  }

  async #waitUntil(condition: () => boolean): Promise<void> {
    for (;;) {
      const progressed = new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
      this.storage.poll();
      if (condition()) return;
      await progressed;
    }
  }
}
