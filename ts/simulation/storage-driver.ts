import type { Storage } from '../storage/index.js';
import type { VirtualTime } from './virtual-clock.js';

const CLOCK_UPDATE_MS = 100;

export interface StorageDriverOptions {
  isOpen(): boolean;
  /** Returns true while the disk is stalled. Call `runPendingSteps` when the stall ends. */
  isStalled(): boolean;
  /** Returns the virtual duration of the next storage step. */
  stepDurationMs(): number;
  onProgress(): void;
}

/**
 * Drives a storage engine in stepped mode, in which it has no threads of its own, by running its steps in virtual time.
 */
export class StorageDriver {
  readonly #storage: Storage;
  readonly #time: VirtualTime;
  readonly #options: StorageDriverOptions;
  #isWorking = false;

  constructor(storage: Storage, time: VirtualTime, options: StorageDriverOptions) {
    this.#storage = storage;
    this.#time = time;
    this.#options = options;
    this.#updateClock();
  }

  /** Runs storage steps one after another until no work remains. */
  runPendingSteps(): void {
    const options = this.#options;
    if (this.#isWorking || !options.isOpen()) return;
    this.#isWorking = true;
    this.#time.at(this.#time.now() + options.stepDurationMs(), () => {
      this.#isWorking = false;
      if (!options.isOpen() || options.isStalled() || !this.#storage.step()) return;
      options.onProgress();
      this.runPendingSteps();
    });
  }

  /**
   * Periodically passes the virtual time to the storage engine, so that idle read snapshots expire and a full disk is
   * retried.
   */
  #updateClock(): void {
    if (!this.#options.isOpen()) return;
    this.#storage.setNow(Math.floor(this.#time.now()));
    this.runPendingSteps();
    this.#time.at(this.#time.now() + CLOCK_UPDATE_MS, () => this.#updateClock());
  }
}
