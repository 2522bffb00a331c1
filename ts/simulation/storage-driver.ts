import type { Storage } from '../storage/index.js';
import type { VirtualTime } from './virtual-clock.js';

const CLOCK_UPDATE_INTERVAL_MS = 100;

export interface StorageDriverOptions {
  /** Returns false once the storage engine is closed. */
  isOpen(): boolean;
  /** Returns true while the disk is stalled. Call `runPendingSteps` when the stall ends. */
  isStalled(): boolean;
  /** Returns the virtual duration of the next storage step. */
  stepDurationMs(): number;
  /** Called after each step that did work. */
  onProgress(): void;
}

/**
 * Drives a storage engine that is in stepped mode. Such an engine has no threads, and does one unit of work, such as a
 * disk write, per call of `step`. The driver makes those calls in virtual time.
 */
export class StorageDriver {
  readonly #storage: Storage;
  readonly #time: VirtualTime;
  readonly #options: StorageDriverOptions;
  #isStepScheduled = false;

  constructor(storage: Storage, time: VirtualTime, options: StorageDriverOptions) {
    this.#storage = storage;
    this.#time = time;
    this.#options = options;
    this.#updateClock();
  }

  /** Runs storage steps one after another until no work remains. */
  runPendingSteps(): void {
    const options = this.#options;
    if (this.#isStepScheduled || !options.isOpen()) return;
    this.#isStepScheduled = true;
    this.#time.at(this.#time.now() + options.stepDurationMs(), () => {
      this.#isStepScheduled = false;
      if (!options.isOpen() || options.isStalled() || !this.#storage.step()) return;
      options.onProgress();
      this.runPendingSteps();
    });
  }

  /**
   * Periodically passes the virtual time to the storage engine, which uses it to expire idle RocksDB snapshots and to
   * retry writes after a full disk.
   */
  #updateClock(): void {
    if (!this.#options.isOpen()) return;
    this.#storage.setNow(Math.floor(this.#time.now()));
    this.runPendingSteps();
    this.#time.at(this.#time.now() + CLOCK_UPDATE_INTERVAL_MS, () => this.#updateClock());
  }
}
