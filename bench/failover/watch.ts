import { EraftError } from '../../ts/base/errors.js';
import type { Seen } from './writes.js';

/** Tracks write availability as a client sees it: the longest time between completed writes, and the errors. */
export class Watch {
  #completed = 0;
  #errors: Record<string, number> = {};
  #longestMs = 0;
  #last = performance.now();

  recordSuccess(): void {
    this.#completed += 1;
    this.#look();
    this.#last = performance.now();
  }

  recordError(error: unknown): void {
    const code = EraftError.is(error) ? error.code : 'unknown';
    this.#errors[code] = (this.#errors[code] ?? 0) + 1;
  }

  /** Returns the statistics since the previous call, and resets them. */
  take(): Seen {
    this.#look();
    const seen = { completed: this.#completed, errors: this.#errors, longestMs: this.#longestMs };
    this.#completed = 0;
    this.#errors = {};
    this.#longestMs = 0;
    return seen;
  }

  #look(): void {
    this.#longestMs = Math.max(this.#longestMs, performance.now() - this.#last);
  }
}
