import type { Clock, Random, Timer } from '../base/clock.js';

/** Caps the exponent, so that the delay stays finite however many attempts fail. */
const DOUBLINGS_MAX = 30;

export interface BackoffOptions {
  /** The first delay, before jitter is applied. */
  readonly initialMs: number;
  /** The upper bound for any delay. */
  readonly maxMs: number;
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

  get isWaiting(): boolean {
    return this.#timer !== undefined;
  }

  /**
   * Calls `callback` after the next delay. Does nothing if a wait is already in progress, so simultaneous failures
   * count as one.
   */
  wait(callback: () => void): void {
    if (this.#timer !== undefined) return;
    const delayMs = Math.min(
      this.#options.maxMs,
      this.#options.initialMs * 2 ** Math.min(this.#attempts, DOUBLINGS_MAX),
    );
    this.#attempts++;
    this.#timer = this.#clock.after(delayMs * (1 - this.#random() / 2), () => {
      this.#timer = undefined;
      callback();
    });
  }

  /** Resets the delay after a success. Cancels a wait in progress without calling its callback. */
  reset(): void {
    this.#attempts = 0;
    this.cancel();
  }

  /** Like `reset`, but keeps the current delay. */
  cancel(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }
}
