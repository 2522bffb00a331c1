import type { Clock, Timer } from '../base/clock.js';

/**
 * A timer that all replicas of a node share. Their delayed work runs in the same event-loop iteration, so it shares
 * disk writes and network frames.
 */
export class CoalescingTimer {
  /** The number of callbacks that ran when the timer last fired. */
  lastBatchSize = 0;
  readonly #clock: Clock;
  #callbacks = new Set<() => void>();
  #timer: Timer | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Schedules `callback` to run `ms` after the first pending callback was scheduled. It runs once, even if scheduled
   * repeatedly.
   */
  schedule(callback: () => void, ms: number): void {
    this.#callbacks.add(callback);
    this.#timer ??= this.#clock.after(ms, () => {
      this.#timer = null;
      const callbacks = this.#callbacks;
      this.#callbacks = new Set();
      this.lastBatchSize = callbacks.size;
      for (const due of callbacks) due();
    });
  }

  /** Cancels the timer, so that no callback runs and the process can exit. */
  stop(): void {
    this.#timer?.cancel();
  }

  cancel(callback: () => void): void {
    this.#callbacks.delete(callback);
  }
}
