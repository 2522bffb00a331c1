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

  now(): number {
    return this.#clock.now();
  }

  /**
   * Schedules `callback` to run when the timer fires. If the timer is not running, starts it with a delay of `ms`;
   * otherwise `ms` is ignored. A callback runs once, even if it was scheduled repeatedly.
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
