import type { Random } from '../base/clock.js';

const FIRST_MS = 50;
const MAX_MS = 3_000;

/** Exponential backoff for redialling. Half of each delay is random, so that peers do not retry in lockstep. */
export class Backoff {
  readonly #random: Random;
  #ms = FIRST_MS;

  constructor(random: Random) {
    this.#random = random;
  }

  next(): number {
    const ms = this.#ms;
    this.#ms = Math.min(2 * ms, MAX_MS);
    return ms / 2 + (ms / 2) * this.#random();
  }

  /** Returns to the shortest delay, after a connection has proved stable. */
  reset(): void {
    this.#ms = FIRST_MS;
  }
}
