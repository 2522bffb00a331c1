import type { Random } from '../base/clock.js';

const INITIAL_DELAY_MS = 50;
const DELAY_MS_MAX = 3_000;

/** Exponential backoff for redialling. Half of each delay is random, so that peers do not retry in lockstep. */
export class Backoff {
  readonly #random: Random;
  #delayMs = INITIAL_DELAY_MS;

  constructor(random: Random) {
    this.#random = random;
  }

  next(): number {
    const ms = this.#delayMs;
    this.#delayMs = Math.min(2 * ms, DELAY_MS_MAX);
    return ms / 2 + (ms / 2) * this.#random();
  }

  /** Returns to the shortest delay, after a connection has proved stable. */
  reset(): void {
    this.#delayMs = INITIAL_DELAY_MS;
  }
}
