import type { Clock, Random, Timer } from '../base/clock.js';

export interface BackoffOptions {
  /** The first delay, before jitter is applied. */
  readonly firstMs: number;
  /** The upper bound for any delay. */
  readonly mostMs: number;
}

/**
 * Exponential backoff. Each delay is shortened by up to half at random, so that clients that failed together do not
 * retry together.
 */
export class Backoff {
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #options: BackoffOptions;
  #attempts = 0;
  #timer: Timer | undefined;

  constructor(clock: Clock, random: Random, options: BackoffOptions) {
    this.#clock = clock;
    this.#random = random;
    this.#options = options;
  }

  get waiting(): boolean {
    return this.#timer !== undefined;
  }

  /**
   * Calls `callback` after the next delay. Does nothing if a wait is already in progress, so simultaneous failures
   * count as one.
   */
  wait(run: () => void): void {
    if (this.#timer !== undefined) return;
    const full = Math.min(this.#options.mostMs, this.#options.firstMs * 2 ** Math.min(this.#attempts, 30));
    this.#attempts++;
    this.#timer = this.#clock.after(full * (1 - this.#random() / 2), () => {
      this.#timer = undefined;
      run();
    });
  }

  /** Resets the delay after a success. Cancels a wait in progress without calling its callback. */
  reset(): void {
    this.#attempts = 0;
    this.cancel();
  }

  cancel(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }
}
