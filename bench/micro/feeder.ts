// Drives the storage engine for one group without Raft: builds records, and appends and applies them in order.

import {
  openStorage,
  BATCH_HEADER_BYTES,
  RECORD_HEADER_BYTES,
  RECORD_KINDS,
  type Storage,
} from '../../ts/storage/index.js';
import { BenchError } from '../lib/errors.js';

export const GROUP = 1;
const NO_STATES = new Float64Array(0);
const TERM = 1;
const RESULTS_BYTES = 4 * 1024 * 1024;
const KEEP_ALIVE_MS = 60_000;

const padded = (bytes: number): number => Math.ceil(bytes / 8) * 8;

export class Feeder {
  readonly storage: Storage;
  /** The index of the last record that was built. */
  index = 0;
  #revision = 1;
  #wake: () => void = () => undefined;
  readonly #results = new Uint8Array(RESULTS_BYTES);
  // The onProgress callback does not keep the event loop alive.
  readonly #alive = setInterval(() => undefined, KEEP_ALIVE_MS);

  private constructor(storage: Storage) {
    this.storage = storage;
  }

  /** Opens a new data directory with a node's default storage settings. */
  static async open(dir: string): Promise<Feeder> {
    let feeder: Feeder | undefined;
    const onProgress = (): void => feeder?.progress();
    feeder = new Feeder(await openStorage({ dir, nodeId: 1, bootstrapId: '', onProgress }));
    return feeder;
  }

  /** Wakes the pending wait. Called from the storage engine's `onProgress` callback. */
  progress(): void {
    this.#wake();
  }

  /** Builds the next record from `batches`, including its header and checksum. */
  record(batches: readonly Uint8Array[]): Uint8Array {
    const { log } = this.storage;
    const payload = batches.reduce((sum, batch) => sum + BATCH_HEADER_BYTES + padded(batch.length), 0);
    const slab = new Uint8Array(RECORD_HEADER_BYTES + payload);
    const view = new DataView(slab.buffer);
    let at = RECORD_HEADER_BYTES;
    let count = 0;
    for (const batch of batches) {
      view.setUint32(at, batch.length, true);
      slab.set(batch, at + BATCH_HEADER_BYTES);
      const commands = log.verifyBatch(batch, 0, batch.length);
      if (commands <= 0) throw new BenchError(`the command batch failed verification with code ${commands}`);
      count += commands;
      at += BATCH_HEADER_BYTES + padded(batch.length);
    }
    this.index += 1;
    log.sealRecord(slab, 0, at, RECORD_KINDS.commands, GROUP, this.index, TERM, 0, this.#revision, count);
    this.#revision += count;
    return slab;
  }

  /** Submits a record to the WAL, and returns its WAL sequence number. */
  submit(batches: readonly Uint8Array[]): number {
    const record = this.record(batches);
    return this.storage.log.submit(record, 0, record.length, NO_STATES, 0);
  }

  durable(ticket: number): Promise<void> {
    return this.#until(() => this.storage.poll().durableSeq >= ticket);
  }

  /** Resolves when all entries up to `index` are applied to RocksDB. */
  async apply(index: number): Promise<void> {
    const { stateMachine } = this.storage;
    if (!stateMachine.apply(GROUP, index, true, true)) await this.#until(() => stateMachine.appliedIndex(GROUP) >= index);
  }

  /** Returns the pending command results. The buffer is reused, so it is valid only until the next call. */
  takeResults(): Uint8Array {
    const bytes = this.storage.stateMachine.takeResults(this.#results, 0);
    if (bytes < 0) throw new BenchError(`the results (${-bytes} bytes) do not fit into the result buffer`);
    return this.#results.subarray(0, bytes);
  }

  async write(batches: readonly Uint8Array[]): Promise<void> {
    const ticket = this.submit(batches);
    await this.durable(ticket);
    await this.apply(this.index);
  }

  /** Compacts the log up to the index that the store has flushed. */
  cut(): void {
    this.storage.log.compact(GROUP, this.storage.stateMachine.flushedIndex(GROUP));
  }

  close(): Promise<void> {
    clearInterval(this.#alive);
    return this.storage.close();
  }

  async #until(done: () => boolean): Promise<void> {
    for (;;) {
      const called = new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
      this.storage.poll();
      if (done()) return;
      await called;
    }
  }
}
