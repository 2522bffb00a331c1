import type { Clock, Random, Timer } from './clock.js';

/** Caps the exponent, so that the delay stays finite however many attempts fail. */
const DOUBLINGS_MAX = 30;

export interface BackoffOptions {
  /** The first delay, before jitter is applied. */
  readonly initialMs: number;
  /** The upper bound for any delay. */
  readonly maxMs: number;
}

/** Returns the delay after `attempt`, which counts from 0, without jitter. */
export function backoffMs({ initialMs, maxMs }: BackoffOptions, attempt: number): number {
  return Math.min(maxMs, initialMs * 2 ** Math.min(attempt, DOUBLINGS_MAX));
}

/**
 * Exponential backoff. Each delay is shortened by up to half at random, so that callers that failed together do not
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
   *
   * @returns The delay in milliseconds, or undefined if a wait was already in progress.
   */
  wait(callback: () => void): number | undefined {
    if (this.#timer !== undefined) return undefined;
    const delayMs = backoffMs(this.#options, this.#attempts++) * (1 - this.#random() / 2);
    this.#timer = this.#clock.after(delayMs, () => {
      this.#timer = undefined;
      callback();
    });
    return delayMs;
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
