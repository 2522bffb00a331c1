import type { Clock, Timer } from '../base/clock.js';

/** One timer for all groups of a node: what they do together costs little more than what one does alone. */
export class Tide {
  /** How many were called the last time. */
  crowd = 0;
  readonly #clock: Clock;
  #waiting = new Set<() => void>();
  #timer: Timer | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Calls `run` with all others that wait, `ms` after the first of them has joined. Once, however often it joins meanwhile. */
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

  /** Nobody is called any more, and no timer keeps the process running. */
  stop(): void {
    this.#timer?.cancel();
  }

  leave(run: () => void): void {
    this.#waiting.delete(run);
  }
}
