import type { Storage } from '../storage/index.js';
import type { VirtualTime } from './virtual-clock.js';

const TELL_TIME_MS = 100;

export interface DriveOptions {
  isOpen(): boolean;
  /** It does nothing meanwhile. Call `work` when that is over. */
  isStalled(): boolean;
  /** How long the next unit of work takes. */
  unitMs(): number;
  onProgress(): void;
}

/** Does the work of a stepped storage in virtual time. */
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

  /** One unit of work after the other, as long as there is any. */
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

  /** Views grow old by it; and a disk that had no space may have some. */
  #tellTime(): void {
    if (!this.#o.isOpen()) return;
    this.#storage.setNow(Math.floor(this.#time.now()));
    this.work();
    this.#time.at(this.#time.now() + TELL_TIME_MS, () => this.#tellTime());
  }
}
