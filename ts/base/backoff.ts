import type { Clock, Random, Timer } from './clock.js';

/** Caps the exponent, so that the delay stays finite however many attempts fail. */
const DOUBLINGS_MAX = 30;
const TIMEOUT_FACTOR_MAX = 8;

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

/** Scales the timeouts of a step that each retry repeats from its start, so that a slow step eventually succeeds. */
export class TimeoutScale {
  /** The caller multiplies its timeout by this. */
  factor = 1;

  onTimeout(): void {
    this.factor = Math.min(TIMEOUT_FACTOR_MAX, 2 * this.factor);
  }

  /** A step that has needed the additional time keeps it, or else every other attempt would fail. */
  onSuccess(elapsedMs: number, unscaledTimeoutMs: number): void {
    if (elapsedMs <= unscaledTimeoutMs) this.factor = 1;
  }
}

/** One `TimeoutScale` for each kind of step, so that a quick kind does not reset the timeout of a slow kind. */
export class TimeoutScales<Kind> {
  readonly #byKind = new Map<Kind, TimeoutScale>();

  of(kind: Kind): TimeoutScale {
    const scale = this.#byKind.get(kind) ?? new TimeoutScale();
    this.#byKind.set(kind, scale);
    return scale;
  }
}
