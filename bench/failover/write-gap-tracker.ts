import { EraftError } from '../../ts/base/errors.js';
import type { WriterStats } from './writer.js';

/** Tracks write availability as a client sees it: the longest time between completed writes, and the errors. */
export class WriteGapTracker {
  #completed = 0;
  #errors: Record<string, number> = {};
  #longestMs = 0;
  #lastCompletedAt = performance.now();

  recordSuccess(): void {
    this.#completed += 1;
    this.#updateLongestGap();
    this.#lastCompletedAt = performance.now();
  }

  recordError(error: unknown): void {
    const code = EraftError.is(error) ? error.code : 'unknown';
    this.#errors[code] = (this.#errors[code] ?? 0) + 1;
  }

  /** Returns the statistics since the previous call, and resets them. */
  takeStats(): WriterStats {
    this.#updateLongestGap();
    const stats = { completed: this.#completed, errors: this.#errors, longestMs: this.#longestMs };
    this.#completed = 0;
    this.#errors = {};
    this.#longestMs = 0;
    return stats;
  }

  #updateLongestGap(): void {
    this.#longestMs = Math.max(this.#longestMs, performance.now() - this.#lastCompletedAt);
  }
}
