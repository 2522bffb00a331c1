import type { Clock } from '../base/clock.js';

/** Counts the requests or connections that a shutdown waits for. */
export class DrainCounter {
  value = 0;
  #onZero: (() => void) | undefined;

  add(delta: number): void {
    this.value += delta;
    if (this.value === 0) this.#onZero?.();
  }

  /** Resolves when the count is zero, or after `timeoutMs`. Supports one waiter at a time. */
  drained(clock: Clock, timeoutMs: number): Promise<void> {
    if (this.value === 0) return Promise.resolve();
    return new Promise((resolve) => {
      const timer = clock.after(timeoutMs, resolve);
      this.#onZero = () => {
        timer.cancel();
        resolve();
      };
    });
  }
}
