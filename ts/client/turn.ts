// The client's view of a turn: one iteration of the event loop.
import type { Clock } from '../base/clock.js';

/** Runs callbacks at the end of a turn, so that all calls made during the turn are sent together. */
export class Turn {
  readonly #clock: Clock;
  readonly #listeners: (() => void)[] = [];
  /** The cached time, or NaN if the clock has not been read since `scheduleEnd`. */
  #now = Number.NaN;
  #scheduled = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Adds a listener. Listeners run in order, once at the end of every turn in which `scheduleEnd` was called. */
  onEnd(listener: () => void): void {
    this.#listeners.push(listener);
  }

  /**
   * Returns the current time. Between `scheduleEnd` and the end of the turn, the first reading is reused, which saves
   * reading the clock for every call of a batch.
   */
  now(): number {
    if (!this.#scheduled) return this.#clock.now();
    if (Number.isNaN(this.#now)) this.#now = this.#clock.now();
    return this.#now;
  }

  /** Schedules the listeners for the end of this turn. Idempotent within a turn. */
  scheduleEnd(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    this.#now = Number.NaN;
    this.#clock.endOfTurn(() => {
      this.#scheduled = false;
      for (const listener of this.#listeners) listener();
    });
  }
}
