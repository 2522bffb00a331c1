import type { Clock, Timer } from '../base/clock.js';

/** A timer that all replicas of a node share. Their deferred work runs in one turn, so it shares writes and frames. */
export class Tide {
  /** The number of callbacks that ran when the timer last fired. */
  crowd = 0;
  readonly #clock: Clock;
  #waiting = new Set<() => void>();
  #timer: Timer | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Schedules `callback` to run `ms` after the first pending callback was scheduled. It runs once, even if scheduled
   * repeatedly.
   */
  join(run: () => void, ms: number): void {
    this.#waiting.add(run);
    this.#timer ??= this.#clock.after(ms, () => {
      this.#timer = null;
      const waiting = this.#waiting;
      this.#waiting = new Set();
      this.crowd = waiting.size;
      for (const each of waiting) each();
    });
  }

  /** Cancels the timer, so that no callback runs and the process can exit. */
  stop(): void {
    this.#timer?.cancel();
  }

  leave(run: () => void): void {
    this.#waiting.delete(run);
  }
}
