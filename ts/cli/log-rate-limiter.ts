// Rate-limits repeated log messages, so that a flood of one message does not fill the log and bury its cause.
import type { Clock, Timer } from '../base/clock.js';
import type { LogFields, LogLevel } from '../base/logger.js';

export const WINDOW_MS = 10_000;
export const REPEATS_MAX = 100;
/**
 * The maximum number of message kinds (see `log`) that are tracked per window. Further kinds share one counter per
 * level. The bound is needed because messages may quote untrusted input.
 */
export const KINDS_MAX = 128;

export class LogRateLimiter {
  readonly #repeatsMax: number;
  readonly #clock: Clock;
  readonly #write: (level: LogLevel, message: string, fields: LogFields) => void;
  readonly #counts = new Map<string, number>();
  /**
   * For each kind that is over the limit, its most recent line, ordered by arrival. `endWindow` writes these lines, so
   * a line is counted in `#suppressed` only when a newer one replaces it here.
   */
  readonly #latestSuppressed = new Map<string, readonly [LogLevel, string, LogFields]>();
  #windowTimer: Timer | undefined;
  #suppressed = 0;

  /** @param repeatsMax - The number of lines of one kind that are written per window before suppression starts. */
  constructor(repeatsMax: number, clock: Clock, write: (level: LogLevel, message: string, fields: LogFields) => void) {
    this.#repeatsMax = repeatsMax;
    this.#clock = clock;
    this.#write = write;
  }

  /** The total number of suppressed lines. */
  get suppressed(): number {
    return this.#suppressed;
  }

  /**
   * Writes the line unless its kind is over the limit. Two lines are of the same kind if they have the same level and
   * the same message, ignoring numbers.
   */
  log(level: LogLevel, message: string, fields?: LogFields): void {
    this.#windowTimer ??= this.#clock.after(WINDOW_MS, () => this.endWindow());
    const messageKind = `${level} ${message.replaceAll(/\d+/g, '0')}`;
    const kind = this.#counts.has(messageKind) || this.#counts.size < KINDS_MAX ? messageKind : level;
    const count = (this.#counts.get(kind) ?? 0) + 1;
    this.#counts.set(kind, count);
    if (count <= this.#repeatsMax) {
      this.#write(level, message, fields);
      return;
    }
    if (this.#latestSuppressed.delete(kind)) this.#suppressed++;
    this.#latestSuppressed.set(kind, [level, message, { ...fields, suppressed: count - this.#repeatsMax - 1 }]);
  }

  /**
   * Ends the current window. For each kind that was over the limit, writes its most recent line, which shows the
   * current state.
   */
  endWindow(): void {
    this.#windowTimer?.cancel();
    this.#windowTimer = undefined;
    for (const line of this.#latestSuppressed.values()) this.#write(...line);
    this.#latestSuppressed.clear();
    this.#counts.clear();
  }
}
