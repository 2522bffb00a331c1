import type { Storage } from '../storage/index.js';
import type { VirtualTime } from './virtual-clock.js';

const TELL_TIME_MS = 100;

export interface DriveOptions {
  isOpen(): boolean;
  /** Returns true while the disk is stalled. Call `work` when the stall ends. */
  isStalled(): boolean;
  /** Returns the virtual duration of the next storage step. */
  unitMs(): number;
  onProgress(): void;
}

/**
 * Drives a storage engine in stepped mode, in which it has no threads of its own, by running its steps in virtual time.
 */
export class Drive {
  readonly #storage: Storage;
  readonly #time: VirtualTime;
  readonly #o: DriveOptions;
  #isWorking = false;

  constructor(storage: Storage, time: VirtualTime, options: DriveOptions) {
    this.#storage = storage;
    this.#time = time;
    this.#o = options;
    this.#tellTime();
  }

  /** Runs storage steps one after another until no work remains. */
  work(): void {
    const o = this.#o;
    if (this.#isWorking || !o.isOpen()) return;
    this.#isWorking = true;
    this.#time.at(this.#time.now() + o.unitMs(), () => {
      this.#isWorking = false;
      if (!o.isOpen() || o.isStalled() || !this.#storage.step()) return;
      o.onProgress();
      this.work();
    });
  }

  /**
   * Periodically passes the virtual time to the storage engine, so that idle read snapshots expire and a full disk is
   * retried.
   */
  #tellTime(): void {
    if (!this.#o.isOpen()) return;
    this.#storage.setNow(Math.floor(this.#time.now()));
    this.work();
    this.#time.at(this.#time.now() + TELL_TIME_MS, () => this.#tellTime());
  }
}
